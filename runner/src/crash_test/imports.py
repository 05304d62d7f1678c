"""Prints where this interpreter is, and which modules the given scripts import, without running them."""

from __future__ import annotations

import ast
import importlib.metadata
import importlib.util
import json
import os
import sys
import sysconfig
from pathlib import Path


def imports(source: Path) -> set[str]:
    try:
        nodes = list(ast.walk(ast.parse(source.read_bytes())))
    except (OSError, SyntaxError, ValueError):
        return set()
    names = {alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names}
    absolute = [node for node in nodes if isinstance(node, ast.ImportFrom) and not node.level]
    names |= {node.module for node in absolute if node.module}
    return {name.split(".")[0] for name in names}


def locations(name: str) -> list[Path]:
    try:
        spec = importlib.util.find_spec(name)
    except (ImportError, ValueError):
        return []
    if spec is None:
        return []
    found = list(spec.submodule_search_locations or [spec.origin or ""])
    return [Path(path) for path in found if os.path.isabs(path)]


def distributions(names: set[str]) -> list[str]:
    # Python 3.10 added this function.
    owners: dict[str, list[str]] = getattr(importlib.metadata, "packages_distributions", dict)()
    return sorted({distribution for name in names for distribution in owners.get(name, [])})


def metadata(distribution: str) -> set[Path]:
    """The directory from which a package reads its own version and entry points."""
    files = importlib.metadata.files(distribution) or []
    return {Path(file.locate()).parent for file in files if file.name in ("METADATA", "PKG-INFO")}


def main() -> None:
    sources = [Path(path) for path in sys.argv[1:]]
    sys.path[:1] = [str(source.parent) for source in sources]
    library = Path(sysconfig.get_path("stdlib"))
    extensions = [path for path in sys.path if path.endswith("lib-dynload")]
    direct = {name for source in sources for name in imports(source)}
    seen: set[str] = set()
    modules: set[Path] = set()
    while sources:
        for name in sorted(imports(sources.pop()) - seen):
            seen.add(name)
            for path in locations(name):
                if path.parent != library and str(path.parent) not in extensions:
                    modules.add(path)
                    sources += path.rglob("*.py") if path.is_dir() else [path]
    modules.update(path for name in distributions(seen) for path in metadata(name))
    found = {
        "executable": os.path.realpath(sys.executable),
        "library": [str(library), *extensions],
        "versions": [f"{name} {importlib.metadata.version(name)}" for name in distributions(direct)],
        "modules": sorted(map(str, modules)),
        "path": [path for path in sys.path if any(str(module.parent) == path for module in modules)],
    }
    print(json.dumps(found))


main()

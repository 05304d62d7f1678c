"""Nothing that a program could use in a release is gone: Rust items, options, JSON fields, error codes."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .common import RELEASES, WORK, current, output, release, require, run, sources

# The crates that all releases agree on. The others changed after the first.
SDK = ["chaosrun-sdk"]

# The modules that a release had in one crate, by the crate that has them today.
MOVED_MODULES = {
    "chaosrun": {
        "chaosrun-simulator": "allocator crash_report executor guest_exec host_memory replay run".split()
    },
    "chaosrun-simulator": {"chaosrun": ["explore"]},
    "chaosrun-judge": {"chaosrun-checkers": ["property"], "chaosrun-outcome": ["outcome"]},
}
FOREIGN_ALIASES = {
    "run": ["report"],
    "defect": ["Running"],
    "assertions": ["Assertions"],
    "ground": ["Source", "Trouble"],
    "search": ["Shown"],
    "explore_search": ["Shown"],
    "trials": ["Trial", "Trials", "Tried"],
}
# A `CheckResult` is a property's entry in the report, before it is given its place there.
MIRRORS = r" in \S*runner/(language/src/(plan|scenario)/|\w+/src/(outcome/|property/check_result\.rs))"
GROWTH = ("constructible_struct_adds_field:", "enum_variant_added:", "enum_struct_variant_field_added:")

# Differences from a544e72 that docs/COMPATIBILITY.md explains, as patterns.
KNOWN = {
    "a544e72": r"report\.schema\.json: .*\.exploration\."
    r"|plan\.schema\.json: .*\.(explore\.coverage|content\.art.fact)"
    r"|code: chaosrun::(list::unreadable|run::explore_unsupported)"
}


def options(program: Path, command: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    """The command line of each subcommand and option that `--help` lists."""
    text = output(program, *command, "--help")
    for short, long in re.findall(r"^ +(?:(-\w), )?(--[\w-]+)", text, re.MULTILINE):
        yield from ((*command, name) for name in (short, long) if name)
    before_options = re.split(r"^(?:Arguments|Options):$", text.partition("Usage:")[2], flags=re.MULTILINE)[0]
    for name in re.findall(r"^  (\w[\w-]*)", before_options, re.MULTILINE):
        if name != "help":
            yield (*command, name)
            yield from options(program, (*command, name))


def accepts(program: Path, words: tuple[str, ...]) -> bool:
    """Whether the parser knows these words. Help is no proof, because it hides some options."""
    ended = subprocess.run([program, *words, "--help"], capture_output=True, text=True)
    if re.search("unexpected argument|unrecognized subcommand", ended.stderr):
        return False
    # An unknown first word is taken for a file, and then the help is that of `run`. An alias has the help of
    # its replacement.
    return words[-1].startswith("-") or ("Usage: chaosrun run " in ended.stdout) == (words == ("run",))


def fields(schema: Any, node: Any, path: str, within: frozenset[str]) -> Iterator[str]:
    """The paths and the constant values that a JSON Schema describes."""
    if not isinstance(node, dict):
        return
    reference = node.get("$ref")
    if isinstance(reference, str) and reference not in within:
        yield from fields(schema, schema["$defs"].get(reference.split("/")[-1]), path, within | {reference})
    for value in node.get("enum", []) + ([node["const"]] if "const" in node else []):
        yield f"{path} = {value}"
    for name, inner in node.get("properties", {}).items():
        yield f"{path}.{name}"
        yield from fields(schema, inner, f"{path}.{name}", within)
    yield from fields(schema, node.get("additionalProperties"), f"{path}.*", within)
    for inner in [node.get("items"), *node.get("anyOf", []), *node.get("oneOf", []), *node.get("allOf", [])]:
        yield from fields(schema, inner, path, within)


def surface(commit: str) -> set[str]:
    found: set[str] = set()
    for name in output("git", "ls-tree", "--name-only", f"{commit}:schemas").split():
        if name.endswith(".json"):
            schema = json.loads(output("git", "show", f"{commit}:schemas/{name}"))
            found.update(fields(schema, schema, f"{name}: ", frozenset()))
    pattern = r'(code\(|")chaosrun::[a-z_]+::[a-z_0-9]+[")]'
    codes = output("git", "grep", "-ohE", pattern, commit, "--", "runner/*src/*.rs", ":!*test*", ":!*sample*")
    return found | {f"code: {code}" for code in re.findall(r"chaosrun::[\w:]+", codes)}


def libraries() -> list[str]:
    packages = json.loads(output("cargo", "metadata", "--no-deps", "--format-version", "1"))["packages"]
    public = [package for package in packages if package["publish"] != []]
    return [package["name"] for package in public if any("lib" in t["kind"] for t in package["targets"])]


def semver_checks() -> Path:
    installed = shutil.which("cargo-semver-checks")
    program = Path(installed) if installed else WORK / "tools" / "bin" / "cargo-semver-checks"
    if not program.exists():
        # Its own profile optimizes 400 dependencies, which takes longer than all checks.
        quick = ["--debug", "--config", 'profile.dev.package."*".opt-level=0']
        run("cargo", "install", "--locked", *quick, "--root", WORK / "tools", "cargo-semver-checks@0.51.0")
    return program


def rustdoc(folder: Path, packages: list[str]) -> dict[str, Any]:
    """The rustdoc JSON of libraries. One command documents all, so that dependencies are checked once."""
    target = WORK / "rustdoc"
    flags = "-Zunstable-options --output-format=json --document-private-items --document-hidden-items"
    environment = {"RUSTC_BOOTSTRAP": "1", "RUSTDOCFLAGS": f"{flags} --cap-lints=allow"}
    cargo = ["cargo", "doc", "--locked", "--lib", "--no-deps", f"--target-dir={target}"]
    # Otherwise cargo would take the JSON of another checkout for that of this one.
    shutil.rmtree(target / "doc", ignore_errors=True)
    run(*cargo, *(f"--package={package}" for package in packages), cwd=folder, env=environment)
    files = {package: target / "doc" / f"{package.replace('-', '_')}.json" for package in packages}
    return {package: json.loads(file.read_text()) for package, file in files.items()}


def castable_enums(crate: Any) -> set[str]:
    """The enums without fields. No program can observe the discriminants of the others."""
    index = crate["index"]

    def has_fields(variant: int) -> bool:
        return bool(index[str(variant)]["inner"]["variant"]["kind"] != "plain")

    enums = (item for item in index.values() if "enum" in item["inner"])
    return {item["name"] for item in enums if not any(map(has_fields, item["inner"]["enum"]["variants"]))}


def is_allowed(failure: str, baseline: Any) -> bool:
    """Whether a lint lists only growth of types that mirror the language or reports, or what nobody sees."""
    places = failure.partition("Failed in:")[2].strip().splitlines()
    if failure.startswith("enum_no_repr_variant_discriminant_changed:"):
        names = set(re.findall(r"variant (\w+)::", "\n".join(places)))
        return bool(names) and not names & castable_enums(baseline)
    return failure.startswith(GROWTH) and bool(places) and all(re.search(MIRRORS, place) for place in places)


def is_compatible(baseline: Any, today: Any) -> bool:
    then, now = WORK / "baseline.json", WORK / "current.json"
    then.write_text(json.dumps(baseline))
    now.write_text(json.dumps(today))
    files = [f"--baseline-rustdoc={then}", f"--current-rustdoc={now}"]
    command = [str(semver_checks()), "semver-checks", "--release-type=minor", "--color=never", *files]
    ended = subprocess.run(command, stdout=subprocess.PIPE, text=True)
    failures = ended.stdout.split("--- failure ")[1:]
    breaks = [failure for failure in failures if not is_allowed(failure, baseline)]
    print(*breaks, sep="\n", flush=True)
    return ended.returncode == 0 or (bool(failures) and not breaks)


def split(package: str, baseline: Any) -> Iterator[tuple[str, Any]]:
    """Divides a crate of a release among the crates that have its modules today.

    cargo-semver-checks does not follow re-exports of other crates. Each result is valid until the next.
    """
    index = baseline["index"]

    def children(module: Any) -> Any:
        return module["inner"]["module"]["items"]

    def take(module: Any, names: list[str]) -> list[int]:
        taken = [child for child in children(module) if index[str(child)]["name"] in names]
        children(module)[:] = [child for child in children(module) if child not in taken]
        return taken

    # runner/tests/cli/released_api.rs checks these aliases, which `chaosrun` adds to other crates' items.
    has_aliases = package in ("chaosrun", "chaosrun-simulator")
    for item in index.values():
        if has_aliases and "module" in item["inner"] and item["name"] in FOREIGN_ALIASES:
            items = ((child, index[str(child)]) for child in children(item))
            names = ((child, it["name"] or it["inner"].get("use", {}).get("name")) for child, it in items)
            children(item)[:] = [child for child, name in names if name not in FOREIGN_ALIASES[item["name"]]]

    root = index[str(baseline["root"])]
    artifact = take(root, ["artifact"]) if package == "chaosrun" else []
    moved = {crate: take(root, names) for crate, names in MOVED_MODULES.get(package, {}).items()}
    yield package, baseline

    for crate, modules in moved.items():
        if modules:
            root["name"] = crate.replace("-", "_")
            children(root)[:] = modules
            yield crate, baseline

    for module in artifact:
        baseline["root"] = module
        index[str(module)]["name"] = "chaosrun_artifact"
        index[str(module)]["inner"]["module"]["is_crate"] = True
        yield "chaosrun-artifact", baseline


def check_crates(commits: list[str]) -> None:
    # The checkout's files are older than the last run's results, which cargo would take for theirs.
    now = rustdoc(sources("HEAD", WORK / "sources" / "HEAD"), libraries())
    broken = []
    for commit in commits:
        manifests = output("git", "grep", "-h", "^name = ", commit, "--", "*Cargo.toml")
        crates = SDK if commit == RELEASES[0] else [name for name in now if f'"{name}"' in manifests]
        for package, whole in rustdoc(sources(commit, WORK / "sources" / commit), crates).items():
            for name, part in split(package, whole):
                print(f"=== {name} against {commit}", flush=True)
                if not is_compatible(part, now[name]):
                    broken.append(f"{name} against {commit}")
    require(not broken, ", ".join(broken))


def check() -> None:
    program, now = current(), surface("HEAD")
    for commit in RELEASES:
        then, lines = surface(commit), list(options(release(commit)))
        require(("run", "--seed") in lines, f"the options of {commit} were found")
        for kind in ["code:", "report.schema.json:"]:
            require(any(item.startswith(kind) for item in then), f"{commit} has any {kind}")
        gone = sorted(item for item in then - now if not re.match(KNOWN.get(commit, "$^"), item))
        gone += [f"option: {' '.join(words)}" for words in lines if not accepts(program, words)]
        require(not gone, f"nothing is gone since {commit}, but:\n" + "\n".join(gone))
    check_crates(RELEASES)

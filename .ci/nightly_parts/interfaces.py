"""Nothing that a program could use in a release is gone: Rust items, options, JSON fields, error codes."""

import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .common import RELEASES, WORK, current, output, release, require, run

# The crates that both releases agree on. The others changed between them, so 678e370 is their baseline.
SDK = ["chaosrun-sdk"]

# Differences from a544e72 that docs/COMPATIBILITY.md explains, as patterns.
KNOWN = {
    "a544e72": r"report\.schema\.json: .*\.exploration\."
    r"|plan\.schema\.json: .*\.(explore\.coverage|content\.art.fact)"
    r"|code: chaosrun::(list::unreadable|run::explore_unsupported)"
}


def options(program: Path) -> Iterator[str]:
    """All subcommands and options that the program accepts. Unlike `--help`, the completions hide none."""
    script = output(program, "completions", "bash")
    for path, words in re.findall(r'^ +chaosrun(\w*)\)\n +opts="(.*)"', script, re.MULTILINE):
        command = path.split("__subcmd__")[1:]
        yield from (" ".join(["option:", *command, word]) for word in words.split() if word[0] not in "<[")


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


def surface(commit: str, program: Path) -> set[str]:
    found = set(options(program))
    for name in output("git", "ls-tree", "--name-only", f"{commit}:schemas").split():
        if name.endswith(".json"):
            schema = json.loads(output("git", "show", f"{commit}:schemas/{name}"))
            found.update(fields(schema, schema, f"{name}: ", frozenset()))
    pattern = r'(code\(|")chaosrun::[a-z_]+::[a-z_0-9]+[")]'
    codes = output("git", "grep", "-ohE", pattern, commit, "--", "runner/*src/*.rs", ":!*test*", ":!*sample*")
    return found | {f"code: {code}" for code in re.findall(r"chaosrun::[\w:]+", codes)}


def libraries() -> list[str]:
    packages = json.loads(output("cargo", "metadata", "--no-deps", "--format-version", "1"))["packages"]
    return [package["name"] for package in packages if any("lib" in t["kind"] for t in package["targets"])]


def semver_checks() -> Path:
    installed = shutil.which("cargo-semver-checks")
    program = Path(installed) if installed else WORK / "tools" / "bin" / "cargo-semver-checks"
    if not program.exists():
        run("cargo", "install", "--locked", "--debug", "--root", WORK / "tools", "cargo-semver-checks@0.51.0")
    return program


def check() -> None:
    now = surface("HEAD", current())
    for commit in RELEASES:
        then = surface(commit, release(commit))
        for kind in ["option:", "code:", "report.schema.json:"]:
            require(any(item.startswith(kind) for item in then), f"{commit} has any {kind}")
        gone = sorted(item for item in then - now if not re.match(KNOWN.get(commit, "$^"), item))
        require(not gone, f"nothing is gone since {commit}, but:\n" + "\n".join(gone))
    for commit in RELEASES:
        crates = SDK if commit == RELEASES[0] else libraries()
        chosen = [f"--package={name}" for name in crates]
        run(semver_checks(), "semver-checks", "--release-type=minor", f"--baseline-rev={commit}", *chosen)

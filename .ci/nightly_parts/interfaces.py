"""Nothing that a program could use in a release is gone: Rust items, options, JSON fields, error codes."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .common import RELEASES, ROOT, WORK, current, output, release, require, run, sources

# The crates that all releases agree on. The others changed after the first.
SDK = ["chaosrun-sdk"]

SIMULATOR_MODULES = "allocator crash_report executor explore guest_exec host_memory replay run".split()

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
    # An unknown first word is taken for a file, and then the help is that of `run`.
    return words[-1].startswith("-") or f"Usage: chaosrun {' '.join(words)}" in ended.stdout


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


def rustdoc(folder: Path, package: str) -> Any:
    """The rustdoc JSON of a library, as cargo-semver-checks would generate it."""
    target = WORK / "rustdoc"
    flags = "-Zunstable-options --output-format=json --document-private-items --document-hidden-items"
    environment = {"RUSTC_BOOTSTRAP": "1", "RUSTDOCFLAGS": f"{flags} --cap-lints=allow"}
    cargo = ["cargo", "doc", "--locked", "--lib", "--no-deps", f"--target-dir={target}"]
    run(*cargo, f"--package={package}", cwd=folder, env=environment)
    return json.loads((target / "doc" / f"{package.replace('-', '_')}.json").read_text())


def compare(package: str, baseline: Any) -> None:
    then, now = WORK / "baseline.json", WORK / "current.json"
    then.write_text(json.dumps(baseline))
    now.write_text(json.dumps(rustdoc(ROOT, package)))
    files = [f"--baseline-rustdoc={then}", f"--current-rustdoc={now}"]
    run(semver_checks(), "semver-checks", "--release-type=minor", *files)


def check_split_crate(commit: str) -> None:
    """Checks `chaosrun` against a release in which some of today's re-exported crates were its modules.

    cargo-semver-checks does not follow re-exports of other crates. So each group of the release's modules is
    compared with the crate that has it today.
    """
    baseline = rustdoc(sources(commit, WORK / "sources" / commit), "chaosrun")
    index = baseline["index"]

    def children(module: Any) -> Any:
        return module["inner"]["module"]["items"]

    def take(module: Any, names: list[str]) -> list[int]:
        taken = [child for child in children(module) if index[str(child)]["name"] in names]
        children(module)[:] = [child for child in children(module) if child not in taken]
        return taken

    root = index[str(baseline["root"])]
    artifact, simulator = take(root, ["artifact"]), take(root, SIMULATOR_MODULES)
    compare("chaosrun", baseline)

    # `run::report` is an alias that `chaosrun` adds. runner/tests/cli/released_api.rs checks it.
    for module in simulator:
        if index[str(module)]["name"] == "run":
            take(index[str(module)], ["report"])
    root["name"], children(root)[:] = "chaosrun_simulator", simulator
    compare("chaosrun-simulator", baseline)

    for module in artifact:
        baseline["root"] = module
        index[str(module)]["name"] = "chaosrun_artifact"
        index[str(module)]["inner"]["module"]["is_crate"] = True
        compare("chaosrun-artifact", baseline)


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
    for commit in RELEASES:
        manifests = output("git", "grep", "-h", "^name = ", commit, "--", "*Cargo.toml")
        crates = [name for name in libraries() if f'"{name}"' in manifests and name != "chaosrun"]
        if commit == RELEASES[0]:
            crates = SDK
        else:
            check_split_crate(commit)
        chosen = [f"--package={name}" for name in crates]
        run(semver_checks(), "semver-checks", "--release-type=minor", f"--baseline-rev={commit}", *chosen)

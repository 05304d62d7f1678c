"""Generates mutants of the example guests, and keeps those that the guests' own tests show to be bugs."""

import hashlib
import json
import os
import shutil
import subprocess
from pathlib import Path

from .subject import ROOT, Subject

# For each guest: its scenario, its crate root and the files to mutate.
GUESTS = {
    "raft": (
        "scenarios/raft.kdl",
        "lib.rs",
        [f"protocol/{name}.rs" for name in ["election", "log", "node", "replication", "service", "snapshot"]],
    ),
    "pagestore": ("scenarios/benchmark/pagestore.kdl", "main.rs", ["engine.rs"]),
}
GUARD = """
fn is_mutant(number: usize) -> bool {
    static ACTIVE: std::sync::LazyLock<Option<usize>> =
        std::sync::LazyLock::new(|| std::env::var("MUTANT").ok()?.parse().ok());
    *ACTIVE == Some(number)
}
"""
TEST_FAILED = 101


def output(directory: Path, *command: str) -> str:
    return subprocess.run(command, cwd=directory, check=True, stdout=subprocess.PIPE, text=True).stdout


def run_test(executable: str, name: str, mutant: str) -> int | None:
    """The test's exit code, or None if the mutant does not terminate."""
    limited = ["prlimit", "--as=2000000000", "--cpu=10", "--core=0", executable, "--include-ignored", name]
    code = subprocess.run(limited, env={**os.environ, "MUTANT": mutant}, capture_output=True).returncode
    return code if code >= 0 else None


def generate(tree: Path, guest: str) -> list[list[str]]:
    """Mutates a guest in a copy of the sources. Returns the mutants that fail with faults, and only then."""
    _, root, files = GUESTS[guest]
    source = tree / "guests" / guest / "src"
    shutil.copytree(ROOT / "guests" / guest / "src", source, dirs_exist_ok=True)
    listing = output(source, "cargo", "run", "--quiet", "-p", "chaosrun-mutator", "--", *files)
    (source / root).write_text(f"#![allow(warnings)]\n{(source / root).read_text()}{GUARD}")
    target = "--lib" if root == "lib.rs" else "--bins"
    options = ["--quiet", "--profile=chaosrun", "--no-run", "--message-format=json-render-diagnostics"]
    messages = map(json.loads, output(source, "cargo", "test", target, *options).splitlines())
    (tests,) = [message["executable"] for message in messages if message.get("executable")]
    if run_test(tests, "_faults", "0") != 0:
        raise SystemExit(f"the tests of {guest} fail without a mutation")
    mutants = [line.split("\t") for line in listing.splitlines()]
    kept = [
        mutant
        for mutant in mutants
        if run_test(tests, "without_faults", mutant[0]) == 0
        and run_test(tests, "safety_holds_under_faults", mutant[0]) == TEST_FAILED
    ]
    print(f"{guest}: kept {len(kept)} of {len(mutants)} mutants", flush=True)
    return kept


def subjects(work: Path, guest: str) -> list[Subject]:
    """The guest's mutants, split in half by a hash of their code, and its control."""
    tree, listing, scenario = work / "tree", work / f"{guest}.json", work / f"{guest}.kdl"
    if not tree.exists():
        copy = work / "tree.partial"
        for name in output(ROOT, "git", "ls-files").splitlines():
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, copy / name)
        copy.rename(tree)
    if not listing.exists():
        listing.write_text(json.dumps(generate(tree, guest), indent=1))
    mutants: list[list[str]] = json.loads(listing.read_text())
    mutants.sort(key=lambda mutant: hashlib.sha256(" ".join(mutant[2:]).encode()).digest())
    numbers = ["0", *(mutant[0] for mutant in mutants)]
    variants = "".join(f'variant "m{n:0>4}" {{ guest "{guest}" {{ env MUTANT="{n}" }} }}\n' for n in numbers)
    include = f'include "tree/{GUESTS[guest][0]}"'
    scenario.write_text(f'scenario "mutants" schema=1 {{\n{include}\nmatrix {{\n{variants}}}\n}}\n')
    found = [Subject(guest, f"{guest} control", scenario, "m0000", is_control=True)]
    for index, (number, position, operator, _) in enumerate(reversed(mutants)):
        group = guest if index % 2 else f"{guest}-tuning"
        name = f"{number:0>3} {Path(position).name.rpartition(':')[0]} {operator}"
        found.append(Subject(group, name, scenario, f"m{number:0>4}"))
    return found

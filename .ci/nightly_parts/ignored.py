"""Every ignored test of the workspace is a part, so that none can be forgotten."""

import json
import os
import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path

from .common import install, output, run, skip

BUILD = ["cargo", "test", "--workspace", "--release"]

# Targets whose ignored tests run elsewhere: in .ci/run, and as the child processes of other tests.
ELSEWHERE = ["outside", "nats", "lines"]

# Tests that read a test suite of another project, by the variable that names its folder.
SUITES = {"kdl_agrees": "CHAOSRUN_KDL_SUITE", "toml_agrees": "CHAOSRUN_TOML_SUITE"}

# Tests that need programs, by a part of their name; each program with its Debian package.
PROGRAMS = {
    "test/nix/": {"nix": "nix-bin", "cpio": "cpio"},
    "chaosrun_distributed": {"nats-server": "nats-server"},
    "bugs_and_puzzles": {"go": "golang-go"},
    "chaosrun_registry": {name: name for name in ["docker-registry", "buildah", "skopeo", "umoci"]},
}

# Tests whose servers come from conda-forge.
CONDA = ["/conda::", "services_are_the_same"]


def test(part: str, selection: list[str], name: str) -> None:
    for key, variable in SUITES.items():
        if key in part and variable not in os.environ:
            skip(f"{variable} is not set")
    if any(key in part for key in CONDA) and not shutil.which("micromamba"):
        skip("micromamba is not installed")
    if "as_in_docker_compose" in part and not shutil.which("docker-compose"):
        skip("docker-compose from conda-forge is not installed")
    for key, programs in PROGRAMS.items():
        for program, package in programs.items() if key in part else []:
            install(program, package)
    hunt = {"CHAOSRUN_HUNT_SECONDS": os.environ.get("CHAOSRUN_HUNT_SECONDS", "1800")}
    run(*BUILD, *selection, "--", "--ignored", "--exact", name, env=hunt)


def parts() -> dict[str, Callable[[], None]]:
    found: dict[str, Callable[[], None]] = {}
    for line in output(*BUILD, "--no-run", "--message-format=json").splitlines():
        message = json.loads(line)
        if not message.get("executable") or not message["profile"]["test"]:
            continue
        target, (kind, *_) = message["target"]["name"], message["target"]["kind"]
        if target in ELSEWHERE:
            continue
        selection = ["--lib"] if kind == "lib" else [f"--{kind}", target]
        for row in output(Path(message["executable"]), "--list", "--ignored", "--format=terse").splitlines():
            name = row.removesuffix(": test")
            part = f"test/{target}/{name}"
            found[part] = partial(test, part, selection, name)
    return dict(sorted(found.items()))

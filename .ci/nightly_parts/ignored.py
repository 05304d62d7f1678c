"""Every test of the nightly tier is a part, so that none can be forgotten."""

import os
import shutil
import tempfile
from collections.abc import Callable
from functools import partial

from .common import install, run, skip
from .tiers import CARGO_TEST, CARGO_TEST_SYSTEM, IgnoredTest, ignored_tests

# Tests that read a test suite of another project, by the variable that names its folder.
SUITES = {"kdl_agrees": "CHAOSRUN_KDL_SUITE", "toml_agrees": "CHAOSRUN_TOML_SUITE"}

HASHICORP_RAFT = {"go": "golang-go"} | {
    f"/usr/share/gocode/src/github.com/hashicorp/{name}": f"golang-github-hashicorp-{name}-dev"
    for name in ["raft", "raft-boltdb"]
}

BROWSER = {"chromium": "chromium", "/usr/share/fonts/truetype": "fonts-dejavu-core"}

# Tests that need programs, by a part of their name; each program with its Debian package.
PROGRAMS = {
    "test/nix/": {"nix": "nix-bin", "cpio": "cpio"},
    "test/outside/compose": {name: name for name in ["docker-registry", "skopeo", "umoci"]},
    "test/outside/dashboard": BROWSER,
    "test/outside/pages": BROWSER,
    "same_under_podman": {name: name for name in ["podman", "runc", "iptables"]}
    | {"ip": "iproute2"}
    | {f"/usr/lib/podman/{name}": name for name in ["netavark", "aardvark-dns"]},
    "fresh_boots::puzzles": {"go": "golang-go"},
    "::skiff": {"protoc": "protobuf-compiler"},
    "templates_of_adapters": {"go": "golang-go"},
    "runs/promises::": {"go": "golang-go"},
    "programs_of_other_runtimes": {"javac": "default-jdk-headless", "ruby": "ruby"},
    "sqlite_and_lmdb": {"/usr/include/sqlite3.h": "libsqlite3-dev", "/usr/include/lmdb.h": "liblmdb-dev"},
    "hashicorp_raft": HASHICORP_RAFT,
    "published_bugs_notice": HASHICORP_RAFT,
    "chaosrun_registry": {name: name for name in ["docker-registry", "buildah", "skopeo", "umoci"]},
}

# Tests whose servers come from conda-forge.
CONDA = ["/conda::", "::garage", "::mongodb", "::seaweedfs", "::tansu", "published_bugs_notice"]


def check(part: str, test: IgnoredTest) -> None:
    for key, variable in SUITES.items():
        if key in part and variable not in os.environ:
            skip(f"{variable} is not set")
    if any(key in part for key in CONDA) and not shutil.which("micromamba"):
        skip("micromamba is not installed")
    if "as_in_docker_compose" in part and not shutil.which("docker-compose"):
        skip("docker-compose from conda-forge is not installed")
    if "same_under_podman" in part and (os.geteuid() != 0 or not shutil.which("podman-compose")):
        skip("it needs root, and podman-compose 1.6 from PyPI")
    for key, programs in PROGRAMS.items():
        for program, package in programs.items() if key in part else []:
            install(program, package)
    # The nightly budget limits these tests.
    limits = {"CHAOSRUN_HUNT_SECONDS": "1800", "CHAOSRUN_TEST_SECONDS": "86400"}
    environment = {name: os.environ.get(name, value) for name, value in limits.items()}
    with tempfile.NamedTemporaryFile("r") as unchecked:
        environment["CHAOSRUN_NOT_CHECKED_LOG"] = unchecked.name
        run(*test.command, *test.selection, "--", "--ignored", "--exact", test.name, env=environment)
        if reasons := unchecked.read().strip():
            skip(reasons)


def parts() -> dict[str, Callable[[], None]]:
    # The modules of the `integration` target are named like targets.
    tests = {
        f"test/{test.target}::{test.name}".replace("/integration::", "/").replace("::", "/", 1): test
        for command in [CARGO_TEST, CARGO_TEST_SYSTEM]
        for test in ignored_tests(command)
        if test.tier == "nightly"
    }
    return {part: partial(check, part, tests[part]) for part in sorted(tests)}

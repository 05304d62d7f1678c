"""Builds the systems of the blind benchmark, each with one of its bugs or with none."""

import fcntl
import hashlib
import os
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO

from .subject import ROOT, Subject

SOURCES = ROOT / "scenarios/benchmark/blind"
TARGET = "x86_64-unknown-linux-gnu"


def apply_patch(bug: Path, tree: Path, log: TextIO | None = None) -> None:
    # Within a checkout, git would take the patch's paths from its root.
    outside = {**os.environ, "GIT_CEILING_DIRECTORIES": str(tree.parent)}
    subprocess.run(["git", "apply", bug / "bug.patch"], cwd=tree, env=outside, stderr=log, check=True)


@dataclass(frozen=True)
class Build:
    """A system, and the directory of the bug that it gets."""

    system: str
    bug: Path | None = None

    @property
    def name(self) -> str:
        return f"{self.system}-{self.bug.name if self.bug else 'control'}"

    def program(self, work: Path) -> Path:
        """Builds the program, unless these sources were built before."""
        inputs = [SOURCES / "Cargo.toml", SOURCES / "Cargo.lock"]
        inputs += sorted(path for name in ["kit", self.system] for path in (SOURCES / name).rglob("*.rs"))
        inputs += [self.bug / "bug.patch"] if self.bug else []
        digest = hashlib.sha256(b"".join(path.read_bytes() for path in inputs)).hexdigest()
        program = work / "programs" / f"{self.name}-{digest[:12]}"
        program.parent.mkdir(parents=True, exist_ok=True)
        # All builds use one copy of the sources, whose path is a part of the program.
        with (work / "programs/lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not program.exists():
                shutil.copy(self.compile(work / "blind"), program)
        return program

    def compile(self, tree: Path) -> Path:
        shutil.rmtree(tree, ignore_errors=True)
        ignored = shutil.ignore_patterns("target", "open", "sealed")
        shutil.copytree(SOURCES, tree, ignore=ignored, copy_function=shutil.copy)
        if self.bug:
            apply_patch(self.bug, tree)
        target = tree.with_name("blind-target")
        options = ["--release", "--locked", "--target", TARGET, "--target-dir", str(target)]
        flags = f"-C target-feature=+crt-static -A warnings --remap-path-prefix={tree}="
        build = ["cargo", "build", "--quiet", "--package", self.system, *options]
        subprocess.run(build, cwd=tree, env={**os.environ, "RUSTFLAGS": flags}, check=True)
        return target / TARGET / "release" / self.system

    def scenario(self, work: Path, original: Path) -> Path:
        """Writes a scenario that is `original` with this program."""
        names = re.findall(r'^\s*guest "([\w-]+)" crate=', self.file("cluster.kdl").read_text(), re.MULTILINE)
        program = self.program(work)
        guests = "".join(f'    guest "{name}" binary="{program}"\n' for name in names)
        path = work / "scenarios" / f"{self.name}-{original.parent.name}-{original.name}"
        path.parent.mkdir(exist_ok=True)
        path.write_text(f'scenario "{self.system}" schema=1 {{\n    include "{original}"\n{guests}}}\n')
        return path

    def file(self, name: str) -> Path:
        return SOURCES / self.system / name


def bugs(half: str) -> list[Build]:
    """The bugs that are `open` or `sealed`."""
    return [Build(path.parts[-4], path.parent) for path in sorted(SOURCES.glob(f"*/{half}/*/bug.patch"))]


def subjects(work: Path, group: str, pattern: str) -> list[Subject]:
    """The open bugs and the controls, or the sealed bugs. Only those that match are built."""
    controls = [Build(path.parent.name) for path in sorted(SOURCES.glob("*/promises.kdl"))]
    builds = bugs(group) + (controls if group == "open" else [])
    return [
        Subject(group, build.name, build.scenario(work, build.file("promises.kdl")), "", not build.bug)
        for build in builds
        if re.search(pattern, build.name)
    ]

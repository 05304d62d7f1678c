"""Copies the Compose stacks of the benchmark, each with one bug or with none, and runs their trials."""

import json
import os
import shutil
import subprocess
from dataclasses import dataclass, replace
from pathlib import Path

from .blind import apply_patch
from .registry import environment
from .subject import ROOT, Subject
from .trial import PASSED, PROPERTY_FAILED, Result, seed_of, watch

SOURCES = ROOT / "scenarios/benchmark/applications"
GROUPS = ["applications-open", "applications-sealed"]
# The bugs, and what runs in the checkout leave behind. A lock would pin the images of another registry.
NOT_COPIED = shutil.ignore_patterns(
    "open", "sealed", "chaosrun.lock", "chaosrun-out", "__pycache__", ".*_cache"
)
GO = {"CGO_ENABLED": "0", "GO111MODULE": "off", "GOPATH": "/usr/share/gocode"}


@dataclass(frozen=True)
class Application:
    """The directory of a stack, and that of the bug that it gets."""

    stack: Path
    bug: Path | None = None

    @property
    def name(self) -> str:
        return "-".join([self.stack.name, *(self.bug.parts[-2:] if self.bug else ["control"])])

    def copy(self, directory: Path) -> Path | None:
        """Empties the directory, and returns a copy of the stack in it that is ready to run.

        If that fails, only build.log says why, because the message may quote a sealed bug.
        """
        shutil.rmtree(directory, ignore_errors=True)
        # Guests see the directory's name as that of the Compose project.
        copy = shutil.copytree(self.stack, directory / self.stack.name, ignore=NOT_COPIED)
        with (directory / "build.log").open("w") as log:
            try:
                if self.bug:
                    apply_patch(self.bug, copy, log)
                if (copy / "main.go").exists():
                    # With a list of files and these options, the program does not depend on the copy's path.
                    files = sorted(path.name for path in copy.glob("*.go"))
                    build = ["go", "build", "-trimpath", "-ldflags=-buildid=", "-o", "app", *files]
                    subprocess.run(build, cwd=copy, env=os.environ | GO, stderr=log, check=True)
            except subprocess.CalledProcessError:
                return None
        return copy


def bugs(half: str) -> list[Application]:
    """The bugs that are `open` or `sealed`."""
    return [
        Application(path.parents[2], path.parent) for path in sorted(SOURCES.glob(f"*/{half}/*/bug.patch"))
    ]


def members(group: str) -> dict[str, Application]:
    """The open bugs and the controls, or the sealed bugs, by name."""
    half = group.removeprefix("applications-")
    controls = [Application(path.parent) for path in sorted(SOURCES.glob("*/compose.yaml"))]
    return {it.name: it for it in bugs(half) + (controls if half == "open" else [])}


def subjects(group: str) -> list[Subject]:
    return [
        Subject(group, name, it.stack / "compose.yaml", "", not it.bug) for name, it in members(group).items()
    ]


def failed_property(out: Path) -> str | None:
    path = out / "report.json"
    reports = json.loads(path.read_text())["reports"] if path.exists() else []
    failed = (it["name"] for report in reports for it in report["properties"] if it["verdict"] == "fail")
    return next(failed, None)


def conclude(result: Result, code: int, failed: str | None) -> Result:
    """The exit code decides, whatever the search has seen. `failed` is the property that the report names."""
    if code == PROPERTY_FAILED:
        return replace(result, failed=failed or "unknown", technique=result.technique or "outside the search")
    error = None if code == PASSED else f"exit code {code}" if code > 0 else f"signal {-code}"
    return replace(result, failed=None, technique=None, error=error)


def measure(binary: Path, subject: Subject, method: str, number: int, work: Path, address: str) -> Result:
    """Runs the README's command to its end. The costs are those of its search, as in the other groups."""
    result = Result(subject.name, method, number)
    directory = work / "applications" / subject.name / f"{method}-{number}"
    if not (copy := members(subject.group)[subject.name].copy(directory)):
        return replace(result, error="a failed build")
    # The reports stay outside the copy, which services may mount.
    out = directory / "out"
    command = [str(binary), "compose.yaml", "--jobs", "1", "--seed", seed_of(number), "--out", str(out)]
    with (directory / "run.log").open("w") as log:
        process = subprocess.Popen(
            command, cwd=copy, env=environment(address), stdin=subprocess.DEVNULL, stdout=log, stderr=log
        )
    try:
        *_, result = watch(process.pid, out / "checkpoint.json", result)
    finally:
        process.kill()
        code = process.wait()
    result = conclude(result, code, failed_property(out) if code == PROPERTY_FAILED else None)
    # Snapshots and recordings are large, so only surprises keep them.
    if not (result.error or (result.failed and subject.is_control)):
        shutil.rmtree(out)
        shutil.rmtree(copy)
    return result

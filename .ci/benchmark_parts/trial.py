"""Runs a search until its first failure, and measures its guest instructions and CPU time."""

import json
import os
import re
import shlex
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from .subject import Subject

TECHNIQUES = (
    "corpus environment sequences call-sites crash-states edges first-start calm dense trials"
).split()
METHODS = ["seeds", "baseline", "explore", *TECHNIQUES]
# Trials use disjoint ranges of seeds, so that they are independent.
SEEDS_PER_TRIAL = 10_000
PASSED, PROPERTY_FAILED = 0, 1


@dataclass(frozen=True)
class Result:
    subject: str
    method: str
    number: int
    # In billions: up to the first failure, or to the cap or the end of the search.
    instructions: float = 0
    seconds: float = 0
    # The property that failed, if one did.
    failed: str | None = None
    # The technique that found it.
    technique: str | None = None
    # Why the trial has neither found nor missed its bug.
    error: str | None = None


def seed_of(number: int) -> str:
    return str(number * SEEDS_PER_TRIAL + 1)


def arguments(subject: Subject, method: str, number: int) -> list[str]:
    seed = seed_of(number)
    only = ["--techniques", method] if method in TECHNIQUES else ["--mode", "random"] * (method == "seeds")
    limits = ["--jobs", "1", "--for", "1000h", "--stop-after", "1"]
    return ["explore", *subject.selection(), "--seed", seed, "--search-seed", seed, *limits, *only]


def cpu_seconds(pid: int) -> float:
    """User and system time of a process that has not been reaped, without that of its children."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def has_exited(pid: int) -> bool:
    """Leaves the process unreaped, so that its CPU time can still be read."""
    return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None


def progress(search: dict[str, Any], result: Result, seconds: float) -> Result:
    instructions = sum(it["instructions"] for it in [*search["rounds"], search["round"]]) / 1e9
    result = replace(result, instructions=instructions, seconds=seconds)
    if not search["found"]:
        return result
    techniques = search["portfolio"]["stats"]
    technique = next((name for name, stats in techniques.items() if stats["failed"]), "corpus")
    return replace(result, failed=next(iter(search["found"])), technique=technique)


def watch(pid: int, checkpoint: Path, result: Result) -> Iterator[Result]:
    """Yields the result so far until the process has exited, and leaves it unreaped.

    A search saves its state when it starts, between rounds, and before it minimizes a failure.
    """
    saved, start, exited = 0, 0.0, False
    while not exited:
        time.sleep(0.05)
        exited = has_exited(pid)
        if checkpoint.exists() and saved != (saved := checkpoint.stat().st_mtime_ns):
            seconds = cpu_seconds(pid)
            if search := json.loads(checkpoint.read_text())["state"]["search"]:
                start = start or seconds
                result = progress(search, result, seconds - start)
        yield result


def with_settings(binary: Path, subject: Subject, number: int) -> Subject:
    """Trials take the combinations of a scenario's drawn settings in turn."""
    listing = subprocess.run([binary, "list", *subject.selection()], capture_output=True, text=True).stdout
    variants = re.findall(r"\[(\S+=\S+)\]  ", listing)
    return replace(subject, variant=variants[number % len(variants)]) if variants else subject


def measure(binary: Path, subject: Subject, method: str, number: int, cap: float) -> Result:
    subject = with_settings(binary, subject, number)
    with tempfile.TemporaryDirectory() as directory:
        checkpoint, log = Path(directory) / "out/checkpoint.json", Path(directory) / "log"
        command = [str(binary), *arguments(subject, method, number), "--out", str(checkpoint.parent)]
        with log.open("w") as file:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        try:
            for result in watch(process.pid, checkpoint, Result(subject.name, method, number)):
                if result.failed or result.instructions >= cap:
                    break
            else:
                if not result.instructions and process.wait() == PROPERTY_FAILED:
                    # The cluster has failed while it started, so there was no search.
                    return replace(result, failed="start-up", technique="start-up")
                raise SystemExit(f"`{shlex.join(command)}` ended without a failure:\n{log.read_text()}")
        finally:
            process.kill()
            process.wait()
    # A control must not fail beyond the cap either.
    if result.failed and (result.instructions <= cap or subject.is_control):
        return result
    return Result(subject.name, method, number, cap, result.seconds * cap / result.instructions)

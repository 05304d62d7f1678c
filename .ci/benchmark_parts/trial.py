"""Runs chaosrun until its first failure, and measures the CPU time."""

import functools
import json
import os
import re
import shlex
import subprocess
import tempfile
import time
from dataclasses import dataclass, replace
from pathlib import Path

from .subject import Subject

TECHNIQUES = (
    "corpus environment sequences call-sites crash-states transitions edges first-start calm dense"
).split()
METHODS = ["seeds", "baseline", "explore", *TECHNIQUES]
# Trials use disjoint ranges of seeds, so that they are independent.
SEEDS_PER_TRIAL = 10_000
PROPERTY_FAILED = 1


@dataclass(frozen=True)
class Result:
    subject: str
    method: str
    number: int
    seconds: float
    # The property that failed, or None if the trial was stopped after `seconds`.
    failed: str | None
    # The technique of a search that found it.
    technique: str | None = None
    # The number of runs that plain seeds finished.
    runs: int = 0


@functools.cache
def single_runs(binary: Path) -> list[str]:
    """The options for one thread, and for running each seed once. A baseline may predate their names."""
    text = subprocess.run([binary, "run", "--help"], capture_output=True, text=True, check=True).stdout
    return ["--jobs", "1", "--check-determinism" if "--check-determinism" in text else "--replay", "none"]


def arguments(binary: Path, subject: Subject, method: str, number: int) -> list[str]:
    seed = number * SEEDS_PER_TRIAL + 1
    common = [*subject.selection(), *single_runs(binary)]
    if method == "seeds":
        return ["run", *common, "--seeds", f"{seed}..{seed + SEEDS_PER_TRIAL - 1}", "--fail-fast"]
    only = ["--techniques", method] if method in TECHNIQUES else []
    limits = ["--for", "1000h", "--stop-after", "1"]
    return ["explore", *common, "--seed", str(seed), "--search-seed", str(seed), *limits, *only]


def cpu_seconds(pid: int) -> float:
    """User and system time of a process that has not been reaped, without that of its children."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def has_exited(pid: int) -> bool:
    """Leaves the process unreaped, so that its CPU time can still be read."""
    return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None


def failed_property(out: Path, log: Path) -> str | None:
    # A search writes a finding's scenario before it confirms and minimizes it.
    findings = "".join(path.read_text() for path in out.glob("findings/001/scenario.kdl"))
    found = re.search("`(.*?)` fails here", findings) or re.search(r"✗ (.+?)(  |\n)", log.read_text())
    return found[1] if found else None


def failed_technique(out: Path) -> str | None:
    """A search saves its state before it writes the finding that stops it."""
    for path in out.glob("checkpoint.json"):
        techniques = json.loads(path.read_text())["state"]["search"]["portfolio"]["stats"]
        return next((name for name, stats in techniques.items() if stats["failed"]), "corpus")
    return None


def with_settings(binary: Path, subject: Subject, number: int) -> Subject:
    """Trials take the combinations of a scenario's drawn settings in turn."""
    listing = subprocess.run([binary, "list", *subject.selection()], capture_output=True, text=True).stdout
    variants = re.findall(r"\[(\S+=\S+)\]  ", listing)
    return replace(subject, variant=variants[number % len(variants)]) if variants else subject


def measure(binary: Path, subject: Subject, method: str, number: int, cap: float) -> Result:
    subject = with_settings(binary, subject, number)
    with tempfile.TemporaryDirectory() as directory:
        out, log = Path(directory) / "out", Path(directory) / "log"
        command = [str(binary), *arguments(binary, subject, method, number), "--out", str(out)]
        with log.open("w") as file:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        try:
            while True:
                time.sleep(0.05)
                exited, failed = has_exited(process.pid), failed_property(out, log)
                seconds = cpu_seconds(process.pid)
                if failed or seconds > cap:
                    break
                if exited:
                    raise SystemExit(f"`{shlex.join(command)}` ended without a failure:\n{log.read_text()}")
        finally:
            process.kill()
            process.wait()
        runs = len(re.findall(r" seed \d+ finished", log.read_text())) if method == "seeds" else 0
        if not failed or seconds > cap:
            return Result(subject.name, method, number, cap, None, runs=runs)
        return Result(subject.name, method, number, seconds, failed, failed_technique(out), runs)


def warm_up(binary: Path, subject: Subject) -> None:
    """Builds the guests and caches their boots, so that no trial pays for them."""
    with tempfile.TemporaryDirectory() as out:
        command = [str(binary), "run", *subject.selection(), *single_runs(binary), "--out", out]
        ended = subprocess.run(command, capture_output=True, text=True)
    if ended.returncode not in (0, PROPERTY_FAILED):
        raise SystemExit(f"`{shlex.join(command)}` failed:\n{ended.stdout}{ended.stderr}")

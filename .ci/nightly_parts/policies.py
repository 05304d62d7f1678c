"""Recordings, snapshots and searches of the checkout work in a build whose policies differ."""

import json
import os
import shutil
import tempfile
from pathlib import Path

from .common import ROOT, WORK, build, current, output, require, sources
from .releases import Chaosrun

FIXTURES = ROOT / "runner/tests/released"

# Each entry is a file, a text in it, and its replacement.
CHANGES = [
    # Every draw of every policy.
    (
        "runner/faults/src/resolver/streams.rs",
        "self.tape.stream(&fault_stream(name))",
        'self.tape.stream(&fault_stream(&format!("{name}/changed")))',
    ),
    # The pace of dense timelines.
    ("runner/policies/src/released/dense.rs", "TICK_NS: u64 = 10 * MS;", "TICK_NS: u64 = 20 * MS;"),
    # The call that a trigger waits for, which is how a minimized finding names its fault.
    ("runner/policies/src/schedule/calls.rs", "call.nth.saturating_sub(1)", "call.nth"),
]

CRASH_TEST = [
    *("crash-test", "--packages", "busybox", "--filesystem", "ext4", "--faults", "power-loss"),
    *("--setup", "echo 0 > counter", "--run", "echo 1 > new && sync new && mv new counter && echo saved"),
    *("--check", "if grep -q saved; then grep 1 counter; else grep . counter; fi"),
]


def changed() -> Path:
    folder = sources("HEAD", WORK / "sources" / "policies")
    for name, old, new in CHANGES:
        text = (folder / name).read_text()
        require(text.count(old) == 1, f"{name} has {old!r} once; update CHANGES")
        (folder / name).write_text(text.replace(old, new))
    return build(folder, "policies")


def store(old: Chaosrun) -> None:
    """Writes a recording of each kind, a snapshot, and two searches."""
    for name in ["scenario.kdl", "cluster.kdl", "compose.yaml", "355ac5a7/guest.elf"]:
        shutil.copy(FIXTURES / name, old.folder)
    output("bash", FIXTURES / "busybox-image.sh", cwd=old.folder)
    os.environ |= {"PATH": f"{old.folder}:{os.environ['PATH']}", "CHAOSRUN_CONTAINER_ENGINE": "docker"}
    old("scenario.kdl", "--out", "plain", code=1)
    old("snapshot", "take", "scenario.kdl", "--at", "100ms", "-o", "run.snap")
    search = ["explore", "scenario.kdl", "--rounds", "2", "--branches", "2", "--stop-after", "0"]
    old(*search, "--islands", "2", "--epoch-instructions", "1", "--out", "islands", code=1)
    old("explore", "cluster.kdl", "--techniques", "dense", "--out", "dense", code=1)
    old("compose.yaml", "--out", "stack", code=1)
    old(*CRASH_TEST, "--out", "crash", code=1)


def chain(chaosrun: Chaosrun, recording: str) -> object:
    return json.loads(output(chaosrun.program, "info", "--json", recording, cwd=chaosrun.folder))["chain"]


def use(new: Chaosrun) -> None:
    for recording in ["plain", "dense/findings/001", "stack/findings/001", "crash/findings/001"]:
        # This compares every state hash.
        new("reproduce", recording)
        new("debug", recording, "-c", "goto failure")

    new("scenario.kdl", "--out", "again", code=1)
    require(chain(new, "again") != chain(new, "plain"), "the changed policies choose other faults")

    new("whatif", "plain", "--without-fault", "3", "--record", "without.crr")
    new("reproduce", "without.crr")
    new("causes", "plain", "--runs", "2")
    new("run", "--snapshot", "run.snap", "--out", "continued", code=1)
    new("reproduce", "continued")
    new("minimize", "dense/findings/001", "--out", "minimal", code=1)

    for search in ["dense", "islands"]:
        found = chain(new, f"{search}/findings/001")
        rounds = len(new.read(f"{search}/checkpoint.json")["state"]["search"]["rounds"])
        for more in [1, 2]:
            new("resume", search, "--rounds", str(rounds + more), code=1)
            require(chain(new, f"{search}/findings/001") == found, "the search keeps its finding")


def check() -> None:
    with tempfile.TemporaryDirectory() as temporary:
        project, cache = Path(temporary), WORK / "policies-cache"
        store(Chaosrun(current(), project, cache))
        use(Chaosrun(changed(), project, cache))

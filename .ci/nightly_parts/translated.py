"""Under `qemu-x86_64`, a host that translates x86, the JIT works and gives the native state hash."""

import json
from pathlib import Path

from .common import WORK, current, empty, install, output, require, run

QEMU = "qemu-x86_64"


def state_hash(folder: Path, *program: str | Path) -> str:
    run(*program, "scenarios/raft.kdl", "--out", folder)
    found = json.loads((folder / "report.json").read_text())["reports"][0]["run"]["state_hash"]
    require(bool(found), "the run has a state hash")
    return str(found)


def check() -> None:
    install(QEMU, "qemu-user")
    program, folder = current(), empty(WORK / "translated")
    exact = json.loads(output(QEMU, program, "doctor", "--json"))["exact"]
    print(exact, flush=True)
    require(exact["code_mappings"] > 0, "the JIT is available")
    same = state_hash(folder / "native", program) == state_hash(folder / "translated", QEMU, program)
    require(same, "the state hashes are equal")

"""Linux runs on the kvm engine, under emulated AMD-V. docs/KVM.md lists what this shows."""

import re
from pathlib import Path

from . import emulated_host
from .common import ROOT, WORK, current, empty, require, run

PAIR = ROOT / "runner/tests/machines/kvm_pair.kdl"
RAFT = ROOT / "scenarios/raft.kdl"
# The emulated host is slow, so its guests need longer to reach an exit.
PATIENCE = "--patience 120000"
BOOT = "boot --engine kvm --cmdline 'console=ttyS0 quiet panic=-1"
SLEEP_NS = 10_000_000_000
TSC_PER_NS = 3


def prepare() -> tuple[Path, Path]:
    """Builds natively what the emulated host needs. Returns chaosrun and a folder with the initrd `root`."""
    program, folder = current(), empty(WORK / "kvm")
    emulated_host.prepare()
    run("gcc", "-static", "-O1", "-o", empty(folder / "root") / "init", ROOT / "guests/software/clocks.c")
    for scenario in PAIR, RAFT:
        run(program, scenario, "--engine", "exact", "--check-determinism", "none", "--out", folder / "exact")
    return program, folder


def check_clocks(log: Path, hides_counter: bool) -> None:
    text = log.read_text()
    (start, start_tsc), (end, end_tsc) = (map(int, it) for it in re.findall(r"clocks: (\d+) (\d+)", text))
    virtual_ns = float(re.findall(r"virtual time ([\d.]+) s", text)[0]) * 1e9
    print(f"{log.name}: slept {end - start} ns in a run of {virtual_ns:.0f} ns", flush=True)
    require(SLEEP_NS <= end - start <= virtual_ns <= SLEEP_NS * 1.01, "the guest's clock is virtual time")
    if hides_counter:
        require(abs((end_tsc - start_tsc) / TSC_PER_NS - (end - start)) < 1e6, "RDTSC reads virtual time")


def single_machines() -> None:
    program, folder = prepare()
    script = f"""
        {program} {BOOT}' {PATIENCE} debian root 2>&1 | tee debian.log
        for name in a b; do
            {program} kvm-trace live --no-children --out $name.jsonl -- \\
                {program} {BOOT}' {PATIENCE} tiny-kvm root 2>&1 | tee $name.log
        done
        {program} kvm-trace diff a.jsonl b.jsonl --ignore-host-exits
        {program} {BOOT} -- spin' tiny-kvm root 2>&1 | tee spin.log || test $? = 6
    """
    emulated_host.execute(folder, script, shift=None)
    check_clocks(folder / "debian.log", hides_counter=False)
    check_clocks(folder / "a.log", hides_counter=True)
    require("stopped at 0x40" in (folder / "spin.log").read_text(), "a program that spins is reported")


def repetition() -> None:
    program, folder = prepare()
    hashes = []
    for shift, options in (None, "--runs 2 --restore"), (0, "--runs 4"), (2, "--runs 4"):
        script = f"{program} check-determinism {PAIR} {options} {PATIENCE} 2>&1 | tee verify.log"
        emulated_host.execute(folder, script, shift)
        hashes += re.findall(r"run \d+: (\w+) after", (folder / "verify.log").read_text())
    require(len(hashes) == 10 and len(set(hashes)) == 1, f"ten runs have one state hash: {hashes}")


def raft() -> None:
    program, folder = prepare()
    # Under emulation, the run takes about as long as the default limit allows.
    slow = f'scenario "raft" schema=1 {{ include "{RAFT}"; run wall-limit="1h"; }}'
    (folder / "raft.kdl").write_text(slow)
    emulated_host.execute(folder, f"{program} raft.kdl --engine kvm {PATIENCE} --out raft", shift=None)

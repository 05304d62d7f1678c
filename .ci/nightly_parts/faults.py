"""Kills and partitions the processes of a distributed search, whose result must not change.

Run it alone, as root, with `PYTHONPATH=.ci python3 -m nightly_parts.faults`. A seed fixes a trial's faults
and their triggers, but not the host's timing. A failed trial keeps its directory, with all logs.
"""

import argparse
import json
import random
import re
import shlex
import shutil
import signal
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from .common import WORK, current, install, require, run
from .hosts import Host, Process, require_namespaces
from .search import JOBS, differences, project

SERVER = "nats://192.0.2.1:4222"
EXPLORE = ["explore", "search.kdl", "--out", "out"]
# Runs a command with the trial's directory privately mounted at the reference's path.
AS_REFERENCE = ["unshare", "-m", "sh", "-ec", 'mount --bind . ../reference; cd ../reference; exec "$@"', "sh"]
PROPERTY_FAILED, UNAVAILABLE = 1, 69
TIMEOUT_SECONDS = 240
# `wipe` is a kill that also deletes the server's store.
KINDS = [(action, role) for action in ["kill", "partition"] for role in ["worker", "coordinator", "server"]]
KINDS += [("wipe", "server")]
ANNOUNCED = re.compile(r"`([^`]+)` fails in round")
# The start of a minimization, its end, and the start of a finding's final run.
LATE_STEP = re.compile(r"minimizing the faults of `.*?`|the failure of `.*?`|finding-\d+ seed \d+ started")
FIRST_CONNECTION = "chaosrun::distributed::unreachable"


class TrialFailed(Exception):
    pass


@dataclass
class Fault:
    action: str
    role: str
    target: str
    # The fault hits `delay` seconds after the search has made this many steps.
    step: int
    delay: float
    duration: float
    due: float | None = None


@dataclass
class Member:
    """The server, the coordinator or a worker."""

    host: Host
    log: Path
    process: Process | None = None
    start_at: float = 0
    heal_at: float | None = None
    # Whether a fault has kept the current process from the server.
    was_cut_off: bool = False
    log_start: int = 0

    def output(self, start: int = 0) -> str:
        return self.log.read_bytes()[start:].decode(errors="replace") if self.log.exists() else ""


class Trial:
    def __init__(self, binary: Path, folder: Path, seed: int, stack: ExitStack) -> None:
        self.binary, self.folder = binary, folder
        self.started = time.monotonic()
        self.hits: Counter[tuple[str, str]] = Counter()
        self.island_files: set[str] = set()
        rng = random.Random(seed)
        self.lease = rng.choice([1, 2])
        workers = [f"worker{number}" for number in range(rng.randint(2, 3))]
        self.pending = [self.draw(rng, workers, late=index % 3 == 2) for index in range(rng.randint(4, 6))]
        self.switch = Host(stack)
        self.switch.ip("link add name lan up type bridge")
        self.members: dict[str, Member] = {}
        for number, name in enumerate(["server", "coordinator", *workers], 1):
            host = Host(stack)
            self.switch.ip(f"link add name {name} up master lan type veth peer name eth0 netns {host.pid}")
            host.ip(f"address add 192.0.2.{number}/24 dev eth0", "link set eth0 up")
            self.members[name] = Member(host, folder / f"{name}.log")

    def draw(self, rng: random.Random, workers: list[str], late: bool) -> Fault:
        action, role = rng.choice(KINDS)
        target = rng.choice(workers) if role == "worker" else role
        # Late step 4 starts the longer of the two minimizations.
        step = JOBS + rng.choice([1, 2, 3, 4, 4, 4, 5]) if late else rng.randrange(JOBS)
        duration = self.lease * rng.uniform(1.2, 3) if action == "partition" else rng.uniform(0, 1.5)
        return Fault(action, role, target, step, rng.uniform(0, 0.1), duration)

    def note(self, text: str) -> None:
        with (self.folder / "faults.log").open("a") as log:
            print(f"{time.monotonic() - self.started:7.2f} {text}", file=log)

    def steps(self) -> int:
        """The search's progress: -1 before it starts, then its jobs, then the steps of minimizing."""
        if late := set(LATE_STEP.findall(self.members["coordinator"].output())):
            return JOBS + len(late)
        self.island_files |= {file.stem for file in self.folder.glob("out/islands/*")}
        return min(len(self.island_files), JOBS) if (self.folder / "out/checkpoint.json").exists() else -1

    def start(self, name: str, member: Member) -> None:
        command: list[str | Path]
        env = {}
        if name == "server":
            command = ["nats-server", "--jetstream", "--store_dir=store"]
        elif name == "coordinator":
            search = ["resume", "out"] if (self.folder / "out/checkpoint.json").exists() else EXPLORE
            command = [*AS_REFERENCE, self.binary, *search, "--on", SERVER, "--lease", f"{self.lease}s"]
        else:
            command = [self.binary, "worker", SERVER, "--jobs", "1", "--name", name]
            env = {"XDG_CACHE_HOME": str(self.folder / name)}
        self.note(f"start {name}: {shlex.join(map(str, command))}")
        member.log_start = member.log.stat().st_size if member.log.exists() else 0
        member.was_cut_off = False
        member.process = member.host.start(member.log, *command, env=env)

    def reaches_server(self, member: Member) -> bool:
        server = self.members["server"]
        ready = server.process is not None and "Server is ready" in server.output(server.log_start)
        return ready and server.heal_at is None and member.heal_at is None

    def supervise(self, name: str, member: Member) -> int | None:
        """Heals and restarts a member when that is due. Returns the code of an exit that no fault caused."""
        member.was_cut_off |= not self.reaches_server(member)
        if member.heal_at is not None and time.monotonic() >= member.heal_at:
            self.switch.ip(f"link set {name} master lan")
            self.note(f"heal {name}")
            member.heal_at = None
        if member.process is None:
            if time.monotonic() >= member.start_at and (name == "server" or self.reaches_server(member)):
                self.start(name, member)
            return None
        code = member.process.poll()
        # Only a process's first connection is allowed to fail.
        if code == UNAVAILABLE and member.was_cut_off and FIRST_CONNECTION in member.output(member.log_start):
            self.note(f"{name} was cut off before its first connection")
            member.process = None
            return None
        return code

    def inject(self, fault: Fault) -> bool:
        """Returns whether the fault hit a running process."""
        member = self.members[fault.target]
        if member.process is None or (fault.action == "partition" and member.heal_at is not None):
            return False
        if fault.action == "partition":
            # The link stays up, so packets vanish and no connection is reset.
            self.switch.ip(f"link set {fault.target} nomaster")
            member.heal_at = time.monotonic() + fault.duration
        else:
            member.process.kill()
            if member.process.wait() != -signal.SIGKILL:
                return False
            member.process, member.start_at = None, time.monotonic() + fault.duration
            if fault.action == "wipe" and (self.folder / "store").exists():
                shutil.rmtree(self.folder / "store")
        return True

    def search(self) -> None:
        while time.monotonic() < self.started + TIMEOUT_SECONDS:
            for name, member in self.members.items():
                code = self.supervise(name, member)
                if (name, code) == ("coordinator", PROPERTY_FAILED):
                    return
                if code is not None:
                    raise TrialFailed(f"{name} exited with {code}")
            steps = self.steps()
            for fault in [fault for fault in self.pending if fault.step <= steps]:
                fault.due = fault.due or time.monotonic() + fault.delay
                ended = (self.folder / "out/report.html").exists()
                if time.monotonic() >= fault.due and not ended and self.inject(fault):
                    self.pending.remove(fault)
                    self.note(f"{fault.action} {fault.target} for {fault.duration:.1f} s at step {steps}")
                    phase = "minimizing" if steps > JOBS else "searching"
                    self.hits[f"{fault.action} {fault.role}", phase] += 1
            time.sleep(0.02)
        raise TrialFailed(f"no result after {TIMEOUT_SECONDS} s")

    def verify(self, reference: Path) -> None:
        out = self.folder / "out"
        if different := differences(reference, out):
            raise TrialFailed(f"these differ from the reference: {', '.join(different)}")
        reports = json.loads((out / "report.json").read_text())["reports"]
        reported = {finding["property"] for report in reports for finding in report["findings"]}
        announced = set(ANNOUNCED.findall(self.members["coordinator"].output()))
        if not announced or announced - reported:
            raise TrialFailed(f"announced {sorted(announced)}, but reported {sorted(reported)}")
        if self.hits.total() < 2:
            raise TrialFailed("the search ended before two faults hit it")


def trials(binary: Path, seeds: range, parallel: int, work: Path) -> None:
    require_namespaces()
    install("nats-server", "nats-server")
    reference = project(work / "reference")
    # A copy, so that a rebuild does not change the program between restarts.
    binary = Path(shutil.copy(binary, work / "chaosrun"))
    run(binary, *EXPLORE, cwd=reference, code=PROPERTY_FAILED)
    require((reference / "out/findings/002").exists(), "the reference has two findings; try more ROUNDS")

    def attempt(seed: int) -> tuple[bool, Counter[tuple[str, str]]]:
        folder, problem = project(work / f"trial-{seed}"), ""
        with ExitStack() as stack:
            trial = Trial(binary, folder, seed, stack)
            try:
                trial.search()
                trial.verify(reference / "out")
            except TrialFailed as error:
                problem = f"FAILED: {error}; see {folder}"
        seconds = time.monotonic() - trial.started
        print(f"trial {seed}: {trial.hits.total()} faults, {seconds:.0f} s, {problem or 'ok'}", flush=True)
        if not problem:
            shutil.rmtree(folder)
        return not problem, trial.hits

    with ThreadPoolExecutor(parallel) as pool:
        results = list(pool.map(attempt, seeds))
    hits = Counter(hit for _, own in results for hit in own.elements())
    print(f"{'fault':<22}{'searching':>12}{'minimizing':>12}")
    for kind in map(" ".join, KINDS):
        print(f"{kind:<22}{hits[kind, 'searching']:>12}{hits[kind, 'minimizing']:>12}")
    passed = sum(ok for ok, _ in results)
    print(f"{passed} of {len(seeds)} trials passed, with {hits.total()} faults", flush=True)
    require(passed == len(seeds), "every trial gives the result of the reference")


def check() -> None:
    trials(current(), range(1, 101), 3, WORK / "faults")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, help="the chaosrun to test; default: build the checkout")
    parser.add_argument("--trials", type=int, default=100, help="default: %(default)s")
    parser.add_argument("--seed", type=int, default=1, help="the first trial's seed; default: %(default)s")
    parser.add_argument("--parallel", type=int, default=3, help="trials at a time; default: %(default)s")
    parser.add_argument("--work", type=Path, default=WORK / "faults", help="default: %(default)s")
    options = parser.parse_args()
    if min(options.trials, options.parallel) < 1:
        parser.error("--trials and --parallel must be at least 1")
    if options.binary and not options.binary.is_file():
        parser.error(f"{options.binary} is not a file")
    seeds = range(options.seed, options.seed + options.trials)
    trials(options.binary or current(), seeds, options.parallel, options.work.resolve())


if __name__ == "__main__":
    main()

"""Replays short recordings many times on a loaded host, under conditions that must not change a state hash.

Run it alone with `PYTHONPATH=.ci python3 -m nightly_parts.replays`. The same command resumes an interrupted
run. A failed replay keeps its directory, with its output and a script that repeats it.
"""

import argparse
import datetime
import hashlib
import json
import os
import random
import re
import shlex
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from .common import WORK, current, empty, require
from .recordings import MIX, SCENARIOS, Recording, record, require_every_fault, with_seed

REPLAYS = 10_000
CORES = sorted(os.sched_getaffinity(0))
PARALLEL = 2 * len(CORES)
TIMEOUT_SECONDS = 900
MAX_FAILURES = 20
NONDETERMINISM = 6
MATCHED = re.compile(r"matches the recorded run, ([\d,]+) state hashes equal; nothing fails")

NAMES = ["plain", "with two  spaces", "größe-запись-記録-🎲", 'it\'s "$quoted" *', "long" * 50, "a/b/c/d"]
LOCALES = ["C", "C.UTF-8", "tr_TR.UTF-8", "de_DE.ISO-8859-1", "ja_JP.eucJP"]
# `None` leaves the variable unset.
VARIABLES: dict[str, list[str | None]] = {
    "LANG": [None, *LOCALES],
    "LC_ALL": [None, *LOCALES],
    "TZ": [None, "UTC", "Asia/Kathmandu", "America/St_Johns", "LINT-14"],
    "USER": [None, "nobody", "zoë"],
    "TERM": [None, "dumb", "xterm-256color"],
    "CHAOSRUN_HOST_CPU": [*[None] * 8, "v2", "v3"],
}
# Executing a boot costs several times as much as the rest of a replay.
BOOT_WEIGHTS = {"cached": 98, "fresh": 1, "empty cache": 1}


@dataclass(frozen=True)
class Result:
    """A line of the journal."""

    number: int
    scenario: str
    boot: str
    code: int
    hashes: int
    cpu_seconds: float
    problem: str


@dataclass(frozen=True)
class Replay:
    seed: int
    number: int
    recording: Recording
    boot: str

    def prepare(self, binary: Path, folder: Path) -> Path:
        """Draws the conditions, and writes the script that replays under them."""
        rng = random.Random(f"conditions {self.seed} {self.number}")
        cwd, home, tmp, files = (
            empty(folder / top / rng.choice(NAMES)) for top in ["cwd", "home", "tmp", "in"]
        )
        env = {name: rng.choice(values) for name, values in VARIABLES.items()}
        env |= {"HOME": rng.choice([None, str(home)]), "TMPDIR": rng.choice([None, str(tmp)])}
        env |= {"PATH": os.defpath, "PADDING": "x" * rng.randrange(2 ** rng.randrange(17))}
        lines = [["cd", str(cwd)], ["umask", rng.choice(["002", "022", "027", "077"])]]
        file = files / "recording.crr"
        if self.boot == "empty cache":
            file.hardlink_to(self.recording.packed)
            env["XDG_CACHE_HOME"] = str(folder / "cache")
            lines.append(["rm", "-rf", str(folder / "cache")])
        else:
            file.hardlink_to(self.recording.plain)
            env["XDG_CACHE_HOME"] = os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache")
        path = rng.choice([file, files])
        command = [str(binary), "reproduce", rng.choice([str(path), os.path.relpath(path, cwd)])]
        if jobs := rng.choice([None, 1, 2, 3, 8]):
            command.append(f"--jobs={jobs}")
        if self.boot == "fresh":
            command.append("--boot=fresh")
        cores = ",".join(map(str, rng.sample(CORES, rng.randint(1, len(CORES)))))
        variables = [f"{name}={value}" for name, value in env.items() if value is not None]
        lines.append(["exec", "env", "-i", *variables, "taskset", "--cpu-list", cores, *command])
        script = folder / "replay.sh"
        script.write_text("set -e\n" + "".join(shlex.join(line) + "\n" for line in lines), encoding="utf-8")
        return script

    def run(self, binary: Path, folder: Path) -> Result:
        command, log = ["sh", str(self.prepare(binary, empty(folder)))], folder / "output.log"
        # `--foreground` stays in this process group, which Ctrl-C and the nightly budget end.
        limit = ["timeout", "--foreground", "--verbose", "--signal=KILL", str(TIMEOUT_SECONDS)]
        with log.open("wb") as out:
            process = subprocess.Popen(limit + command, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
        _, status, usage = os.wait4(process.pid, 0)
        code = process.returncode = os.waitstatus_to_exitcode(status)
        matched = MATCHED.search(log.read_text(errors="replace"))
        hashes, problem = int(matched[1].replace(",", "")) if matched else 0, ""
        if (code, hashes) == (0, self.recording.hashes):
            shutil.rmtree(folder)
        else:
            problem = (
                f"{self.recording.folder.name} exited with {code} and confirmed {hashes} of "
                f"{self.recording.hashes} hashes; see {log}, or repeat it with `{shlex.join(command)}`"
            )
        seconds = usage.ru_utime + usage.ru_stime
        return Result(self.number, self.recording.scenario, self.boot, code, hashes, seconds, problem)


def draw(recordings: list[Recording], seed: int, number: int) -> Replay:
    """The first replays cover each scenario with each kind of boot. The others follow the weights."""
    rng = random.Random(f"replay {seed} {number}")
    turn, index = divmod(number, len(MIX))
    if turn < len(BOOT_WEIGHTS):
        scenario, boot = list(MIX)[index], list(BOOT_WEIGHTS)[turn]
    else:
        [scenario] = rng.choices(list(MIX), [weight for _, weight in MIX.values()])
        [boot] = rng.choices(list(BOOT_WEIGHTS), list(BOOT_WEIGHTS.values()))
    return Replay(seed, number, rng.choice([own for own in recordings if own.scenario == scenario]), boot)


def controls(binary: Path, recordings: list[Recording], folder: Path) -> None:
    """Requires a failure from a replay that runs differently, and from one that compares too few hashes."""
    original = next(recording for recording in recordings if recording.scenario == "vcpus")
    reseeded = replace(original, folder=empty(folder))
    reseeded.plain.write_bytes(with_seed(original.plain, 1000))
    longer = replace(original, hashes=original.hashes + 1)
    for what, recording, code in ("another seed", reseeded, NONDETERMINISM), ("a missing hash", longer, 0):
        result = Replay(0, 0, recording, "cached").run(binary, folder / "replay")
        noticed = bool(result.problem) and result.code == code
        require(noticed, f"the control with {what} must fail with exit code {code}: {result}")
        print(f"control: a replay with {what} fails", flush=True)
    shutil.rmtree(folder)


def claim(work: Path, binary: Path, seed: int) -> Path:
    """Ties the directory to these inputs. Returns a copy of the binary, which a rebuild cannot change."""
    digest = hashlib.sha256(repr((seed, MIX)).encode())
    for file in binary, *sorted(SCENARIOS.iterdir()):
        digest.update(file.read_bytes())
    stamp = work / f"inputs-{digest.hexdigest()[:16]}"
    if not stamp.exists():
        work.mkdir(parents=True, exist_ok=True)
        why = f"{work} is not empty, and holds no run of this binary, seed and scenarios; use another --work"
        require(not any(work.iterdir()), why)
        shutil.copy(binary, work / "chaosrun")
        stamp.touch()
    return work / "chaosrun"


def load(journal: Path) -> dict[int, Result]:
    """Reads the earlier results, failures included, and removes an incomplete last line."""
    journal.touch()
    os.truncate(journal, journal.read_bytes().rfind(b"\n") + 1)
    results = (Result(**json.loads(line)) for line in journal.read_text().splitlines())
    return {result.number: result for result in results}


def summarize(results: list[Result]) -> None:
    rows: list[list[object]] = [["", "replays", "failed", *BOOT_WEIGHTS, "hashes", "CPU s", "CPU s each"]]
    for name in *MIX, "total":
        if own := [result for result in results if name in (result.scenario, "total")]:
            failed = sum(bool(result.problem) for result in own)
            boots = [sum(result.boot == boot for result in own) for boot in BOOT_WEIGHTS]
            hashes, seconds = sum(result.hashes for result in own), sum(result.cpu_seconds for result in own)
            rows.append(
                [name, len(own), failed, *boots, hashes, f"{seconds:.0f}", f"{seconds / len(own):.2f}"]
            )
    for label, *cells in rows:
        print(f"{label:<12}" + "".join(f"{cell:>12}" for cell in cells), flush=True)


def replays(binary: Path, count: int, seed: int, parallel: int, work: Path) -> None:
    binary = claim(work, binary, seed)
    recordings = record(binary, work, parallel)
    require_every_fault(binary, recordings)
    controls(binary, recordings, work / "control")
    results = load(work / "journal.jsonl")
    problems = [result.problem for result in results.values() if result.problem]
    pending = [draw(recordings, seed, number) for number in range(count) if number not in results]
    print(
        f"seed {seed}: {len(pending)} replays to run, {parallel} at a time on {len(CORES)} cores", flush=True
    )
    with (work / "journal.jsonl").open("a") as journal, ThreadPoolExecutor(parallel) as pool:
        try:
            futures = [
                pool.submit(replay.run, binary, work / f"replay-{replay.number}") for replay in pending
            ]
            for future in as_completed(futures):
                result = future.result()
                results[result.number] = result
                print(json.dumps(asdict(result)), file=journal, flush=True)
                if result.problem:
                    problems.append(result.problem)
                    print(f"FAILED: {result.problem}", flush=True)
                if len(problems) >= MAX_FAILURES:
                    break
                if len(results) % 500 == 0:
                    print(f"{len(results)} of {count} replays", flush=True)
        finally:
            pool.shutdown(cancel_futures=True)
    summarize(list(results.values()))
    require(not problems, "\n".join([f"{len(problems)} of {len(results)} replays", *problems]))


def check() -> None:
    replays(current(), REPLAYS, datetime.date.today().toordinal(), PARALLEL, empty(WORK / "replays"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, help="the chaosrun to test; default: build the checkout")
    parser.add_argument("--replays", type=int, default=REPLAYS, help="default: %(default)s")
    parser.add_argument("--seed", type=int, default=1, help="draws the conditions; default: %(default)s")
    parser.add_argument(
        "--parallel", type=int, default=PARALLEL, help="replays at a time; default: 2 per core"
    )
    parser.add_argument("--work", type=Path, default=WORK / "replays", help="default: %(default)s")
    options = parser.parse_args()
    if min(options.replays, options.parallel) < 1:
        parser.error("--replays and --parallel must be at least 1")
    if options.binary and not options.binary.is_file():
        parser.error(f"{options.binary} is not a file")
    replays(
        options.binary or current(), options.replays, options.seed, options.parallel, options.work.resolve()
    )


if __name__ == "__main__":
    main()

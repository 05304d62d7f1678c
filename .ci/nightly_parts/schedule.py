"""Which nightly parts run, in which order and on which job, and whether all have passed lately."""

import multiprocessing
import os
import signal
import time
from collections import Counter
from collections.abc import Callable

from . import common
from .ledger import CHANGED, FAILED, PASSED, SKIPPED, UNFINISHED, Attempt, Ledger, PartRecord

Part = Callable[[], None]

HOUR, DAY = 3600, 86400
# A part that has not passed for this long is stale.
STALE_SECONDS = 7 * DAY
# A pass on the same commit is not repeated for this long. The next night repeats it, because the packages
# that it uses may have changed.
RESUME_SECONDS = 20 * HOUR
# The assumed duration of a part that has never run.
DEFAULT_SECONDS = 300.0

INCOMPLETE = 5


def expected_seconds(record: PartRecord) -> float:
    """A part that was stopped takes at least as long as it ran."""
    stopped = record.last.seconds if record.last and record.last.result == UNFINISHED else 0
    return max(stopped, record.last_pass.seconds if record.last_pass else DEFAULT_SECONDS)


def stalest_first(names: list[str], ledger: Ledger) -> list[str]:
    """Parts that have never passed take turns."""

    def age(name: str) -> list[float]:
        record = ledger.read(name)
        return [attempt.ended if attempt else 0 for attempt in (record.last_pass, record.last)]

    return sorted(sorted(names), key=age)


def partition(names: list[str], ledger: Ledger, index: int, count: int) -> list[str]:
    """The parts of job `index` of `count`, from 1. All jobs must start from the same ledger."""
    seconds = {name: expected_seconds(ledger.read(name)) for name in names}
    loads, own = [0.0] * count, []
    for name in sorted(sorted(names), key=lambda name: -seconds[name]):
        job = loads.index(min(loads))
        loads[job] += seconds[name]
        if job + 1 == index:
            own.append(name)
    return own


def has_just_passed(record: PartRecord, commit: str) -> bool:
    last = record.last
    if last is None or commit.endswith(CHANGED):
        return False
    return (last.result, last.commit) == (PASSED, commit) and 0 <= time.time() - last.ended < RESUME_SECONDS


def run_part(part: Part, seconds: float) -> str:
    """Runs a part in a process group of its own, so that the budget can end all that it started."""

    def lead() -> None:
        os.setsid()
        part()

    process = multiprocessing.get_context("fork").Process(target=lead)
    process.start()
    try:
        process.join(seconds)
        return {None: UNFINISHED, 0: PASSED, common.SKIPPED: SKIPPED}.get(process.exitcode, FAILED)
    finally:
        if process.is_alive() and process.pid is not None:
            os.killpg(process.pid, signal.SIGKILL)


def run_parts(
    parts: dict[str, Part], ledger: Ledger, commit: Callable[[], str], deadline: float, repeats: bool
) -> int:
    """Runs the parts until the monotonic time `deadline`, prints their results, and returns the exit code."""
    rows: list[tuple[str, str, str]] = []
    has_started = False
    for name in stalest_first(list(parts), ledger):
        record, start, before = ledger.read(name), time.monotonic(), commit()
        if not repeats and has_just_passed(record, before):
            rows.append((PASSED, "earlier", name))
        # The first part always starts, or one that is longer than the budget would never be tried again.
        elif start >= deadline or has_started and record.last and start + expected_seconds(record) > deadline:
            rows.append(("not run", "", name))
        else:
            print(f"=== {name}", flush=True)
            has_started, result = True, run_part(parts[name], deadline - start)
            seconds = time.monotonic() - start
            tested = before if commit() == before else before.removesuffix(CHANGED) + CHANGED
            ledger.add(name, Attempt(result, tested, time.time(), seconds))
            rows.append((result, f"{seconds:.0f}s", name))
    for result, duration, name in rows:
        print(f"{result:<13}{duration:>7}  {name}")
    counts = Counter(result for result, _, _ in rows)
    skipped = len(rows) - counts[PASSED] - counts[FAILED]
    print(f"{counts[PASSED]} passed, {counts[FAILED]} failed, {skipped} skipped")
    return 1 if counts[FAILED] else INCOMPLETE if skipped else 0


def print_status(names: list[str], ledger: Ledger) -> int:
    """Lists the parts that are stale or whose last attempt failed, and returns the exit code."""
    now, counts = time.time(), Counter[str]()
    for name in stalest_first(names, ledger):
        record = ledger.read(name)
        last, passed = record.last, record.last_pass
        if last and last.result == FAILED:
            state = FAILED
        elif passed is None or now - passed.ended > STALE_SECONDS:
            state = "stale"
        else:
            counts["fresh"] += 1
            continue
        counts[state] += 1
        details = "never passed"
        if passed:
            days = (now - passed.ended) / DAY
            details = f"passed {days:.1f} days ago on {passed.commit}, in {passed.seconds:.0f}s"
        if last and last != passed:
            details += f"; {last.result.lower()} on {last.commit}"
        print(f"{state:<8}{name}: {details}")
    print(f"{counts['fresh']} of {len(names)} parts passed within a week; ", end="")
    print(f"{counts['stale']} stale, {counts[FAILED]} failed")
    return 0 if counts["fresh"] == len(names) else 1

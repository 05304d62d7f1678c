"""Formats the results of trials as Markdown."""

import math
import statistics
from collections import Counter

from .subject import Subject
from .trial import METHODS, Result

# A bug is rare if plain seeds need more runs than this for each failure.
RARE_RUNS = 20
# The failures after which a bug can be called common.
MIN_FAILURES = 3


def seed_counts(name: str, results: list[Result]) -> tuple[int, int]:
    """The failures and runs of plain seeds."""
    own = [result for result in results if (result.subject, result.method) == (name, "seeds")]
    return sum(result.failed is not None for result in own), sum(result.runs for result in own)


def is_common(name: str, results: list[Result]) -> bool:
    failures, runs = seed_counts(name, results)
    return failures >= MIN_FAILURES and runs <= RARE_RUNS * failures


def median(results: list[Result]) -> str:
    """The median time to a failure, and how many trials had one if not all did."""
    found = sum(result.failed is not None for result in results)
    middle = statistics.median(result.seconds if result.failed else math.inf for result in results)
    if math.isinf(middle):
        bound = statistics.median(result.seconds for result in results)
        return f">{math.floor(bound)} ({found}/{len(results)})"
    return f"{middle:.1f}" + (f" ({found}/{len(results)})" if found < len(results) else "")


def cell(subject: Subject, results: list[Result]) -> str:
    if not results:
        return ""
    if not subject.is_control:
        return median(results)
    if any(result.failed for result in results):
        return "**failed**"
    return f"clean for {sum(result.seconds for result in results):.0f}"


def geometric_mean(results: list[Result]) -> str:
    """A trial without a failure counts with the time that it ran, which makes the mean a lower bound."""
    if not results:
        return ""
    mean = statistics.geometric_mean(max(result.seconds, 0.01) for result in results)
    return f"{'' if all(result.failed for result in results) else '>'}{mean:.1f}"


def finders(results: list[Result]) -> str:
    counts = Counter(result.technique for result in results if result.technique)
    return ", ".join(f"{technique} {count}" for technique, count in counts.most_common())


def table(subjects: list[Subject], results: list[Result]) -> str:
    """A row for each control and each rare bug that some trial found. The other bugs are only listed."""

    def select(method: str, *chosen: Subject) -> list[Result]:
        names = {subject.name for subject in chosen}
        return [result for result in results if result.method == method and result.subject in names]

    def seed_rate(subject: Subject) -> str:
        failures, runs = seed_counts(subject.name, results)
        return f"{failures} of {runs}" if runs else ""

    methods = [method for method in METHODS if select(method, *subjects)]
    measured = [s for s in subjects if any(select(method, s) for method in methods)]
    bugs = sorted((s for s in measured if not s.is_control), key=lambda subject: subject.name)
    common = [s for s in bugs if is_common(s.name, results)]
    unreached = [s for s in bugs if not any(it.failed for m in methods for it in select(m, s))]
    rare = [s for s in bugs if s not in common + unreached]
    rows = [["bug", "failed runs", *methods, "found by"], ["---"] * (3 + len(methods))]
    for subject in rare + [s for s in measured if s.is_control]:
        cells = [cell(subject, select(method, subject)) for method in methods]
        rows.append([subject.name, seed_rate(subject), *cells, finders(select("explore", subject))])
    # Totals over different bugs could not be compared.
    trials = [select(m, *rare) if all(select(m, subject) for subject in rare) else [] for m in methods]
    found = [f"{sum(bool(it.failed) for it in each)}/{len(each)}" if each else "" for each in trials]
    rows.append(["**trials with a failure**", "", *found, ""])
    rows.append(["**geometric mean**", "", *map(geometric_mean, trials), ""])
    notes = [f"\nCommon: {', '.join(f'{s.name} ({seed_rate(s)})' for s in common)}."] * bool(common)
    notes += [f"\nNever found: {', '.join(s.name for s in unreached)}."] * bool(unreached)
    return "\n".join([*(f"| {' | '.join(row)} |" for row in rows), *notes])

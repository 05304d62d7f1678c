"""Formats the results of trials as Markdown."""

import math
import statistics
from collections import Counter
from collections.abc import Callable

from .subject import Subject
from .trial import METHODS, Result


def median(results: list[Result]) -> str:
    """The median instructions to a failure, and how many trials had one if not all did."""
    found = sum(result.failed is not None for result in results)
    middle = statistics.median(result.instructions if result.failed else math.inf for result in results)
    if math.isinf(middle):
        bound = statistics.median(result.instructions for result in results)
        return f">{bound:g} ({found}/{len(results)})"
    return f"{middle:.1f}" + (f" ({found}/{len(results)})" if found < len(results) else "")


def without_errors(results: list[Result]) -> list[Result]:
    return [result for result in results if not result.error]


def cell(subject: Subject, results: list[Result]) -> str:
    errors = sorted({f"**{result.error}**" for result in results if result.error})
    return ", ".join(filter(None, [score(subject, without_errors(results)), *errors]))


def score(subject: Subject, results: list[Result]) -> str:
    if not results:
        return ""
    if not subject.is_control:
        return median(results)
    if any(result.failed for result in results):
        return "**failed**"
    return f"clean for {sum(result.instructions for result in results):g}"


def finders(results: list[Result]) -> str:
    counts = Counter(result.technique for result in results if result.technique)
    return ", ".join(f"{technique} {count}" for technique, count in counts.most_common())


def mean(cost: Callable[[Result], float]) -> Callable[[list[Result]], str]:
    """A miss counts at its cap, or with its whole search if it has none."""
    return lambda results: f"{statistics.geometric_mean(max(cost(it), 0.01) for it in results):.1f}"


TOTALS: dict[str, Callable[[list[Result]], str]] = {
    "misses": lambda results: f"{sum(not it.failed for it in results)} of {len(results)}",
    "billion instructions, geometric mean": mean(lambda result: result.instructions),
    "CPU seconds, geometric mean": mean(lambda result: result.seconds),
}


def table(subjects: list[Subject], results: list[Result]) -> str:
    """A row for each subject of a group that is not sealed, and the totals of its bugs."""

    def select(method: str, *chosen: Subject) -> list[Result]:
        names = {subject.name for subject in chosen}
        return [result for result in results if result.method == method and result.subject in names]

    methods = [method for method in METHODS if select(method, *subjects)]
    rows = [[subjects[0].group, *methods, "found by"], ["---"] * (2 + len(methods))]
    for subject in sorted(subjects, key=lambda subject: (subject.is_control, subject.name)):
        cells = [cell(subject, select(method, subject)) for method in methods]
        if any(cells) and not subject.is_sealed:
            rows.append([subject.name, *cells, finders(select("explore", subject))])
    # Totals over different bugs could not be compared.
    bugs = [it for it in subjects if not it.is_control and all(select(method, it) for method in methods)]
    columns = [select(method, *bugs) for method in methods]
    for title, total in TOTALS.items() if bugs else []:
        rows.append([f"**{title}**", *(total(it) if it else "" for it in map(without_errors, columns)), ""])
    if any(result.error for column in columns for result in column):
        counts = [f"{len(column) - len(without_errors(column))} of {len(column)}" for column in columns]
        rows.append(["**errors, left out above**", *counts, ""])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)

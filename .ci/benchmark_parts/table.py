"""Formats the results of trials as Markdown."""

import math
import statistics

from .subject import Subject
from .trial import METHODS, Result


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


def table(subjects: list[Subject], results: list[Result]) -> str:
    def select(method: str, *chosen: Subject) -> list[Result]:
        names = {subject.name for subject in chosen}
        return [result for result in results if result.method == method and result.subject in names]

    methods = [method for method in METHODS if select(method, *subjects)]
    rows = [["bug", *methods], ["---"] * (1 + len(methods))]
    for subject in sorted(subjects, key=lambda subject: (subject.is_control, subject.name)):
        rows.append([subject.name, *(cell(subject, select(method, subject)) for method in methods)])
    bugs = [select(method, *(s for s in subjects if not s.is_control)) for method in methods]
    found = [f"{sum(result.failed is not None for result in each)}/{len(each)}" for each in bugs]
    rows.append(["**trials with a failure**", *found])
    rows.append(["**geometric mean**", *map(geometric_mean, bugs)])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)

"""The ignored tests of the workspace. The start of a test's reason says when it runs.

| reason | runs in |
|---|---|
| `merge: ...` | .ci/run |
| `helper: ...` | another test, as its child process |
| any other | .ci/nightly |

As a program, this runs the merge tier. Its arguments select the tests whose names contain one of them.
"""

import json
import re
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from .common import output, require, run

CARGO_TEST = ["cargo", "test", "--workspace", "--release"]
# An alias for the CPU's system tests, which the command above leaves out.
CARGO_TEST_SYSTEM = ["cargo", "test-system"]


@dataclass(frozen=True)
class IgnoredTest:
    # The cargo command that builds the target.
    command: tuple[str, ...]
    target: str
    # The arguments that make cargo run the target.
    selection: tuple[str, ...]
    name: str
    reason: str

    @property
    def tier(self) -> str:
        prefix = self.reason.partition(":")[0]
        return prefix if prefix in ("merge", "helper") else "nightly"


def ignored_tests(command: list[str]) -> Iterator[IgnoredTest]:
    for line in output(*command, "--no-run", "--message-format=json").splitlines():
        message = json.loads(line)
        if not message.get("executable") or not message["profile"]["test"]:
            continue
        program, target, (kind, *_) = message["executable"], *map(message["target"].get, ["name", "kind"])
        selection = (f"--{kind}", target) if kind in ("test", "bin") else ("--lib",)
        names = re.findall(r"(.*): test\n", output(program, "--list", "--ignored", "--format=terse"))
        if not names:
            continue
        # The harness prints reasons only when it skips the tests.
        text = output(program, "--exact", *names)
        reasons = dict(
            re.findall(r"^test (\S+) (?:- should panic )?\.\.\. ignored, (.*)", text, re.MULTILINE)
        )
        for name in names:
            require(name in reasons, f"the `ignore` attribute of {name} has a reason")
            yield IgnoredTest(tuple(command), target, selection, name, reasons[name])


def run_merge_tests(is_selected: Callable[[IgnoredTest], bool], env: dict[str, str] | None = None) -> None:
    tests = [test for test in ignored_tests(CARGO_TEST) if test.tier == "merge" and is_selected(test)]
    require(bool(tests), "the merge tier has such tests")
    selections = [word for selection in sorted({test.selection for test in tests}) for word in selection]
    names = [test.name for test in tests]
    run(*CARGO_TEST, "--no-fail-fast", *selections, "--", "--ignored", "--exact", *names, env=env)


def run_merge_tier(filters: list[str]) -> None:
    run_merge_tests(lambda test: not filters or any(part in test.name for part in filters))


def run_all_cases() -> None:
    """Repeats the seeded tests with four times the cases. Of the merge tier, only the language's have any."""
    env = {"CHAOSRUN_ALL_CASES": "1"}
    for command in [CARGO_TEST, CARGO_TEST_SYSTEM]:
        run(*command, env=env)
    run_merge_tests(lambda test: test.target == "scenario", env)


if __name__ == "__main__":
    run_merge_tier(sys.argv[1:])

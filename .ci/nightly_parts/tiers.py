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
from collections.abc import Iterator
from dataclasses import dataclass

from .common import output, require, run

CARGO_TEST = ["cargo", "test", "--workspace", "--release"]


@dataclass(frozen=True)
class IgnoredTest:
    target: str
    # The arguments that make cargo run the target.
    selection: tuple[str, ...]
    name: str
    reason: str

    @property
    def tier(self) -> str:
        prefix = self.reason.partition(":")[0]
        return prefix if prefix in ("merge", "helper") else "nightly"


def ignored_tests() -> Iterator[IgnoredTest]:
    for line in output(*CARGO_TEST, "--no-run", "--message-format=json").splitlines():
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
            yield IgnoredTest(target, selection, name, reasons[name])


def run_merge_tier(filters: list[str]) -> None:
    tests = [test for test in ignored_tests() if test.tier == "merge"]
    tests = [test for test in tests if not filters or any(part in test.name for part in filters)]
    require(bool(tests), "the merge tier has such tests")
    selections = [word for selection in sorted({test.selection for test in tests}) for word in selection]
    run(*CARGO_TEST, "--no-fail-fast", *selections, "--", "--ignored", "--exact", *(it.name for it in tests))


def run_all_cases() -> None:
    """Repeats the default tier with four times the cases in its seeded tests."""
    run(*CARGO_TEST, env={"CHAOSRUN_ALL_CASES": "1"})


if __name__ == "__main__":
    run_merge_tier(sys.argv[1:])

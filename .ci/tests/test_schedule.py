"""Tests of the nightly schedule, with parts that only leave a trace."""

import contextlib
import io
import os
import signal
import sys
import tempfile
import time
import unittest
from pathlib import Path

from nightly_parts import common
from nightly_parts.ledger import FAILED, PASSED, UNFINISHED, Attempt, Ledger
from nightly_parts.schedule import DAY, HOUR, partition, print_status, run_parts


class ScheduleTest(unittest.TestCase):
    def setUp(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.ledger, self.trace = Ledger(folder / "ledger"), folder / "trace"
        self.output = self.enterContext(contextlib.redirect_stdout(io.StringIO()))

    def record(self, name, days_ago, result=PASSED, commit="old", seconds=1):
        self.ledger.add(name, Attempt(result, commit, time.time() - days_ago * DAY, seconds))

    def run_all(self, actions, commit="new", budget=HOUR, repeats=False):
        """Returns the exit code, and the names of the parts that started."""

        def part(name):
            with self.trace.open("a") as trace:
                trace.write(name)
            actions[name]()

        self.trace.write_text("")
        parts = {name: lambda name=name: part(name) for name in actions}
        code = run_parts(parts, self.ledger, lambda: commit, time.monotonic() + budget, repeats)
        return code, self.trace.read_text()

    def status(self, names):
        self.output.seek(0)
        self.output.truncate()
        return print_status(list(names), self.ledger), self.output.getvalue()

    def test_the_stalest_part_runs_first(self):
        self.record("a", 1)
        self.record("b", 3)
        self.record("c", 0.1, FAILED)
        self.assertEqual(self.run_all(dict.fromkeys("abcd", int)), (0, "dcba"))
        self.assertEqual(self.ledger.read("a").last_pass.commit, "new")

    def test_only_passes_give_exit_code_zero(self):
        self.assertEqual(self.run_all({"a": int, "b": lambda: sys.exit(common.SKIPPED)}), (5, "ab"))
        self.assertEqual(self.run_all({"c": lambda: sys.exit(1)}), (1, "c"))
        self.assertEqual(self.run_all({"d": int}, budget=0), (5, ""))
        self.assertEqual(self.run_all({"e": signal.pause}, budget=0.2)[0], 5)
        self.assertEqual(self.ledger.read("e").last.result, UNFINISHED)
        self.assertEqual([name for name in "abcde" if self.ledger.read(name).last_pass], ["a"])

    def test_an_interrupted_run_resumes_with_the_interrupted_part(self):
        def interrupt():
            os.kill(os.getppid(), signal.SIGINT)
            signal.pause()

        self.addCleanup(signal.signal, signal.SIGINT, signal.getsignal(signal.SIGINT))
        signal.signal(signal.SIGINT, signal.default_int_handler)
        with self.assertRaises(KeyboardInterrupt):
            self.run_all({"a": int, "b": interrupt, "c": int})
        self.assertEqual(self.run_all(dict.fromkeys("abc", int)), (0, "bc"))

    def test_a_pass_is_repeated_for_other_code_on_another_day_or_on_request(self):
        for commit, days_ago, repeats, expected in [
            ("old", 0.1, False, ""),
            ("old", 0.1, True, "a"),
            ("old", 1, False, "a"),
            ("new", 0.1, False, "a"),
        ]:
            self.record("a", days_ago)
            self.assertEqual(self.run_all({"a": int}, commit, repeats=repeats), (0, expected))
        self.record("a", 0.1, commit="old-changed")
        self.assertEqual(self.run_all({"a": int}, "old-changed"), (0, "a"))

    def test_a_part_that_does_not_fit_the_budget_gives_way_unless_it_is_first(self):
        self.record("a", 3, seconds=2 * HOUR)
        self.record("b", 2, seconds=2 * HOUR)
        self.record("c", 1)
        self.assertEqual(self.run_all(dict.fromkeys("abc", int)), (5, "ac"))

    def test_jobs_share_all_parts_by_duration(self):
        for name, seconds in zip("abcde", [10, 40, 10, 10, 10], strict=True):
            self.record(name, 1, seconds=seconds)
        jobs = [partition(list("edcba"), self.ledger, index, 2) for index in (1, 2)]
        self.assertEqual(jobs, [["b"], ["a", "c", "d", "e"]])

    def test_the_status_fails_for_parts_that_are_stale_failed_or_unknown(self):
        self.record("a", 6.9)
        self.assertEqual(self.status("a"), (0, "1 of 1 parts passed within a week; 0 stale, 0 failed\n"))
        self.record("b", 7.1, seconds=30)
        self.record("b", 0, "skipped", "new")
        self.record("c", 1)
        self.record("c", 0, FAILED, "new")
        self.record("e", 1)
        (self.ledger.folder / "e.json").write_text("[")
        for name, line in [
            ("b", "stale   b: passed 7.1 days ago on old, in 30s; skipped on new\n"),
            ("c", "FAILED  c: passed 1.0 days ago on old, in 1s; failed on new\n"),
            ("d", "stale   d: never passed\n"),
            ("e", "stale   e: never passed\n"),
        ]:
            code, text = self.status(["a", name])
            self.assertEqual((code, text.partition("1 of 2")[0]), (1, line))

    def test_the_list_of_parts_holds_only_for_its_commit(self):
        self.ledger.set_parts("old", ["a"])
        self.assertEqual([self.ledger.parts_of(commit) for commit in ("old", "new")], [["a"], None])
        self.ledger.set_parts("old-changed", ["a"])
        self.assertIsNone(self.ledger.parts_of("old-changed"))

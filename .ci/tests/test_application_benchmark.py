import subprocess
import sys
import tempfile
import unittest
from dataclasses import replace
from pathlib import Path
from unittest import mock

from benchmark_parts import applications, blind
from benchmark_parts.applications import GROUPS, Application, conclude
from benchmark_parts.subject import ROOT, Subject
from benchmark_parts.table import table
from benchmark_parts.trial import Result

PATCH = "--- a/api.py\n+++ b/api.py\n@@ -1 +1 @@\n-right\n+wrong\n"
FOUND = Result("one", "explore", 0, 1, 2, "check", "trials")


class CommittedStacks(unittest.TestCase):
    def test_each_bug_applies_to_its_stack_and_has_an_aimed_scenario(self):
        for half in ["open", "sealed"]:
            self.assertTrue(applications.bugs(half))
            for it in applications.bugs(half):
                patch = ["git", "apply", "--check", f"--directory={it.stack.relative_to(ROOT)}"]
                ended = subprocess.run([*patch, it.bug / "bug.patch"], cwd=ROOT, capture_output=True)
                self.assertEqual(ended.returncode, 0, it.name)
                self.assertTrue('compose "compose.yaml"' in (it.bug / "aimed.kdl").read_text(), it.name)

    def test_no_stack_shares_its_name_and_so_its_results_with_a_blind_system(self):
        for it in applications.members("applications-open").values():
            self.assertFalse((blind.SOURCES / it.stack.name).exists(), it.name)


class SampleStack(unittest.TestCase):
    def setUp(self):
        self.work = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.stack = self.work / "sources/shop"
        self.enterContext(mock.patch.object(applications, "SOURCES", self.stack.parent))
        files = {"compose.yaml": "", "chaosrun.lock": "", "api.py": "right\n"}
        files |= {"open/1/bug.patch": PATCH, "sealed/1/bug.patch": PATCH.replace("right", "other")}
        for name, text in files.items():
            (self.stack / name).parent.mkdir(parents=True, exist_ok=True)
            (self.stack / name).write_text(text)

    def measure(self, subject, script):
        binary = self.work / "chaosrun"
        binary.write_text(f'#!/bin/sh\nmkdir "$7"\n{script}\n')
        binary.chmod(0o755)
        return applications.measure(binary, subject, "explore", 1, self.work, "registry")

    def test_controls_are_open_and_equal_numbers_have_different_names(self):
        found = [
            (it.name, it.is_control, it.is_sealed) for group in GROUPS for it in applications.subjects(group)
        ]
        expected = [
            ("shop-open-1", False, False),
            ("shop-control", True, False),
            ("shop-sealed-1", False, True),
        ]
        self.assertEqual(found, expected)

    def test_a_copy_has_the_patch_but_no_bugs_and_no_lock(self):
        for _ in range(2):
            copy = Application(self.stack, self.stack / "open/1").copy(self.work / "copy")
            self.assertEqual(sorted(path.name for path in copy.iterdir()), ["api.py", "compose.yaml"])
            self.assertEqual((copy / "api.py").read_text(), "wrong\n")
            (copy / "chaosrun.lock").touch()

    def test_a_trial_runs_the_plain_command_in_the_patched_copy(self):
        script = 'test "$1 $2 $3 $4 $5 $REGISTRY" = "compose.yaml --jobs 1 --seed 10001 registry" || exit 2\n'
        script += "grep -q right api.py"
        bug, control = applications.subjects("applications-open")
        self.assertTrue(self.measure(bug, script).failed)
        self.assertEqual(self.measure(control, script), Result("shop-control", "explore", 1))
        self.assertEqual(self.measure(bug, "exit 5").error, "exit code 5")

    def test_a_patch_that_does_not_apply_is_an_error(self):
        (bug,) = applications.subjects("applications-sealed")
        self.assertEqual(self.measure(bug, "exit 1").error, "a failed build")


class Scores(unittest.TestCase):
    def test_only_exit_code_1_is_a_find_and_only_0_is_a_miss(self):
        expected = {0: (None, None), 1: ("load", None), 5: (None, "exit code 5"), -9: (None, "signal 9")}
        for code, outcome in expected.items():
            result = conclude(FOUND, code, "load")
            self.assertEqual((result.failed, result.error), outcome)

    def test_errors_are_shown_and_count_as_neither_and_sealed_bugs_have_no_rows(self):
        results = [FOUND, conclude(replace(FOUND, subject="two", instructions=100), 5, None)]
        for group, has_rows in zip(GROUPS, [True, False], strict=True):
            text = table([Subject(group, name, ROOT, "") for name in ["one", "two"]], results)
            self.assertEqual("| two | **exit code 5** |" in text, has_rows, text)
            self.assertEqual("| one |" in text, has_rows, text)
            self.assertIn("**misses** | 0 of 1 |", text)
            self.assertIn("instructions, geometric mean** | 1.0 |", text)
            self.assertIn("**errors, left out above** | 1 of 2 |", text)

    def test_a_trial_with_an_error_is_not_clean_and_has_no_mean(self):
        for is_control in [True, False]:
            text = table([Subject(GROUPS[0], "one", ROOT, "", is_control)], [conclude(FOUND, 70, None)])
            self.assertIn("| one | **exit code 70** |", text)

    def test_single_sealed_bugs_and_other_methods_cannot_be_selected(self):
        for option, value in [("--bug", "shop"), ("--method", "seeds")]:
            command = [ROOT / ".ci/benchmark", sys.executable, "--group", GROUPS[1], option, value]
            ended = subprocess.run(command, capture_output=True, text=True)
            self.assertEqual(ended.returncode, 2)
            self.assertIn(option, ended.stderr.splitlines()[-1])

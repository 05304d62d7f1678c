"""Tests of .ci/reuse-build, in a repository with only that script."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path


class ReuseBuildTest(unittest.TestCase):
    def test_crates_are_reused_unless_something_else_has_built_since_the_last_run(self):
        root, target = (Path(self.enterContext(tempfile.TemporaryDirectory())) for _ in range(2))
        subprocess.run(["git", "init", "--quiet", root], check=True)
        (root / ".ci").mkdir()
        script = shutil.copy(Path(__file__).parents[1] / "reuse-build", root / ".ci")
        subprocess.run([script, target], check=True)
        fingerprint, stamp = target / "release/.fingerprint/chaosrun-1/lib", target / "last-ci-run"
        for built, ended, is_reused in [(1, 2, True), (3, 2, False)]:
            fingerprint.parent.mkdir(parents=True, exist_ok=True)
            for file, seconds in [(fingerprint, built), (stamp, ended)]:
                file.touch()
                os.utime(file, (seconds, seconds))
            subprocess.run([script, target], check=True)
            self.assertEqual(fingerprint.exists(), is_reused)

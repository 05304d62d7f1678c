"""The record of when each nightly part last ran and passed.

It is a folder with one file for each part, so that an interruption loses only the running part, and so that
the records of several jobs merge by copying.
"""

import json
import os
import subprocess
from dataclasses import asdict, dataclass
from pathlib import Path
from urllib.parse import quote

from .common import ROOT

PASSED, FAILED, SKIPPED, UNFINISHED = "passed", "FAILED", "skipped", "not finished"

DEFAULT_FOLDER = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state", "chaosrun-nightly")

CHANGED = "-changed"


@dataclass(frozen=True)
class Attempt:
    result: str
    commit: str
    # The Unix time at which it ended.
    ended: float
    seconds: float


@dataclass(frozen=True)
class PartRecord:
    last: Attempt | None = None
    last_pass: Attempt | None = None


def current_commit() -> str:
    """The checkout's commit, with a suffix if its files differ."""

    def git(*arguments: str) -> str:
        return subprocess.check_output(["git", "--no-optional-locks", *arguments], cwd=ROOT, text=True)

    return git("rev-parse", "--short=12", "HEAD").strip() + (CHANGED if git("status", "--porcelain") else "")


class Ledger:
    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def _file(self, part: str) -> Path:
        return self.folder / f"{quote(part, safe='')}.json"

    def _write(self, file: Path, content: object) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        temporary = file.with_name(f"{file.name}.{os.getpid()}")
        temporary.write_text(json.dumps(content))
        temporary.replace(file)

    def read(self, part: str) -> PartRecord:
        """A part whose record is missing or damaged has never run."""
        try:
            stored = json.loads(self._file(part).read_text())
            return PartRecord(**{key: value and Attempt(**value) for key, value in stored.items()})
        except (OSError, ValueError, TypeError, AttributeError):
            return PartRecord()

    def add(self, part: str, attempt: Attempt) -> None:
        last_pass = attempt if attempt.result == PASSED else self.read(part).last_pass
        self._write(self._file(part), asdict(PartRecord(attempt, last_pass)))

    def parts_of(self, commit: str) -> list[str] | None:
        """The names of all parts, if a run has listed them for this commit. Listing them builds the tests."""
        try:
            stored = json.loads((self.folder / "parts").read_text())
        except (OSError, ValueError):
            return None
        return list(stored[commit]) if commit in stored and not commit.endswith(CHANGED) else None

    def set_parts(self, commit: str, names: list[str]) -> None:
        self._write(self.folder / "parts", {commit: names})

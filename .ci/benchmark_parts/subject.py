"""The bugs and controls that the benchmark runs."""

from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SEALED_GROUPS = {"sealed", "applications-sealed"}


@dataclass(frozen=True)
class Subject:
    """One variant of a scenario."""

    group: str
    name: str
    scenario: Path
    variant: str
    is_control: bool = False

    @property
    def is_sealed(self) -> bool:
        """Whether only the total score of its group may be shown."""
        return self.group in SEALED_GROUPS

    def selection(self) -> list[str]:
        return [str(self.scenario), *(["-E", f"scenario({self.variant})"] if self.variant else [])]

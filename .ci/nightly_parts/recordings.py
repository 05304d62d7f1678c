"""The short recordings that the `replays` part replays."""

import json
import shutil
import subprocess
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from .common import ROOT, install, output, require, run

SCENARIOS = Path(__file__).with_name("replay_scenarios")
# For each scenario: how many seeds are recorded, and its weight among the replays. Cheap ones weigh more.
MIX = {
    "bare": (20, 9280),
    "vcpus": (3, 180),
    "processes": (1, 150),
    "disk": (1, 150),
    "network": (1, 150),
    "redis": (1, 60),
    "etcd": (1, 20),
    "postgresql": (1, 10),
}


@dataclass(frozen=True)
class Recording:
    scenario: str
    folder: Path
    hashes: int

    @property
    def plain(self) -> Path:
        return self.folder / "recording.crr"

    @property
    def packed(self) -> Path:
        """The form that embeds Debian's files, and so replays with an empty cache."""
        return self.folder / "packed.crr"


def project(folder: Path) -> Path:
    shutil.copytree(SCENARIOS, folder, dirs_exist_ok=True)
    if not (folder / "conformance").exists():
        run("cargo", "build", "--release", f"--target-dir={folder / 'target'}", cwd=ROOT / "guests/bare")
        shutil.copy(folder / "target/x86_64-unknown-linux-gnu/release/conformance", folder)
    return folder


def record(binary: Path, work: Path, parallel: int) -> list[Recording]:
    """Makes the missing recordings. Each run must pass: its properties show that the guests worked."""
    sources = project(work / "scenarios")

    def one(scenario: str, seed: int) -> Recording:
        out = work / "recordings" / f"{scenario}-{seed}"
        if not (out / "packed.crr").exists():
            options = [f"--seed={seed}", f"--out={out}", "--record", "--check-determinism=none"]
            run(binary, "run", f"{scenario}.kdl", *options, cwd=sources)
            run(binary, "pack", out, "-o", out / "packed.crr")
        chain = json.loads(output(binary, "info", "--json", out))["chain"]
        require(len(chain) >= 10, f"{out} has at least 10 state hashes")
        return Recording(scenario, out, len(chain))

    with ThreadPoolExecutor(parallel) as pool:
        futures = [
            pool.submit(one, name, seed + 1) for name, (seeds, _) in MIX.items() for seed in range(seeds)
        ]
        return [future.result() for future in futures]


def require_every_fault(binary: Path, recordings: list[Recording]) -> None:
    """Requires every kind of fault that the schema allows in an `at` block, and thus every family."""
    schema = json.loads(output(binary, "schema", "scenario"))
    kinds = set(schema["$defs"]["at"]["properties"]) - {"time", "optional"}
    injected: Counter[str] = Counter()
    families = defaultdict(set)
    for recording in recordings:
        # Each had an effect, or the run would have been inconclusive.
        [report] = json.loads((recording.folder / "report.json").read_bytes())["reports"]
        injected += report["faults_injected"]
        for line in (recording.folder / "events.jsonl").read_bytes().splitlines():
            if fault := json.loads(line).get("fault"):
                families[fault["type"]].add(fault["name"])
                # A report does not count actions as faults.
                if fault["name"] == "action" and fault["details"]["stage"] == "begin":
                    injected["action"] += 1
    for family, names in sorted(families.items()):
        print(f"{family} faults: {', '.join(f'{injected[name]} {name}' for name in sorted(names))}")
    missing = ", ".join(sorted(kinds - set(injected)))
    require(not missing, f"no scenario in {SCENARIOS} injected {missing}")


def pipe(content: bytes, *command: str) -> bytes:
    return subprocess.run(command, input=content, check=True, stdout=subprocess.PIPE).stdout


def with_seed(file: Path, seed: int) -> bytes:
    """A recording with this seed but its old hashes. runner/src/recording/file.rs describes the format."""
    install("zstd", "zstd")
    install("b3sum", "b3sum")
    original = file.read_bytes()
    magic_and_version, length, rest = original[:12], int.from_bytes(original[44:52], "little"), original[52:]
    metadata = json.loads(pipe(rest[:length], "zstd", "--decompress"))
    metadata["tape"]["seed"] = seed
    compressed = pipe(json.dumps(metadata).encode(), "zstd")
    content = len(compressed).to_bytes(8, "little") + compressed + rest[length:]
    return magic_and_version + pipe(content, "b3sum", "--raw") + content

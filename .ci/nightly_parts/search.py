"""A small search with islands, and the comparison of its results apart from wall times."""

import base64
import re
import zlib
from pathlib import Path

from .common import ROOT, empty

ISLANDS, ROUNDS = 4, 12
JOBS = ISLANDS * ROUNDS

# One property fails early, so that later faults have a finding to lose. The pauses are there to be minimized.
SCENARIO = f"""scenario "search" schema=1 {{
    kernel "tiny"
    guest "puzzle" crate="{ROOT}/guests/puzzle" {{ args "maze"; }}
    node "n1" {{ guest "puzzle"; memory "64MiB"; }}
    faults {{ every "50ms" jitter="20ms" {{ pause "n1" for="5ms"; }}; }}
    properties {{ monotonic "room"; }}
    run duration="1s" hash-every="20ms"
    explore mode="inputs" checkpoint-every="20ms" highest="room" seed=2 stop-after=0 {{
        islands {ISLANDS}; rounds {ROUNDS}; epoch-instructions 80000000
    }}
}}
"""

WALL_TIMES = {
    "report.json": rb'(?<="wall": )\{\s*"duration_ns": \d+,\s*"started_unix_ms": \d+\s*\}',
    "report.html": rb'(?<="wall":)\{"duration_ns":\d+,"started_unix_ms":\d+\}',
    "junit.xml": rb' time="[\d.]+"| timestamp="[^"]+"',
    "report.txt": r"(?<=of virtual time in )[^·\n]+".encode(),
}
# `resume` and `merge` do not read the project, so their pages have no lines of guests' source files.
SOURCE_EXCERPTS = re.compile(rb'id="excerpts">[^<]*')
COMPRESSED_RUN = re.compile(rb'(<script type="text/plain" id="run-\d+">)([^<]*)')


def project(folder: Path) -> Path:
    """Creates a project. Recordings contain its path, so searches that are compared must see the same."""
    (empty(folder) / "search.kdl").write_text(SCENARIO)
    return folder


def masked(file: Path) -> bytes:
    content = file.read_bytes()
    if file.name == "report.html":
        content = SOURCE_EXCERPTS.sub(b"", content)
        content = COMPRESSED_RUN.sub(lambda run: run[1] + zlib.decompress(base64.b64decode(run[2])), content)
    return re.sub(WALL_TIMES[file.name], b"", content) if file.name in WALL_TIMES else content


def differences(left: Path, right: Path) -> list[str]:
    """The reports and files of findings that differ between two output directories, or are missing."""
    names = set(WALL_TIMES)
    for out in left, right:
        names |= {str(file.relative_to(out)) for file in out.glob("findings/**/*") if file.is_file()}

    def same(a: Path, b: Path) -> bool:
        return a.exists() and b.exists() and masked(a) == masked(b)

    return sorted(name for name in names if not same(left / name, right / name))

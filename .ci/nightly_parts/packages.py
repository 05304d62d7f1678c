"""Both ways to install chaosrun give a program that finds the bug of `chaosrun new`, outside the checkout."""

import json
import tempfile
from pathlib import Path

from .common import ROOT, WORK, require, run


def finds_the_bug(program: Path, work: Path) -> None:
    work.mkdir()
    environment = {"XDG_CACHE_HOME": str(work / "cache")}
    run(program, "new", "demo", cwd=work, env=environment)
    run(program, ".", cwd=work / "demo", env=environment, code=1)
    report = json.loads((work / "demo/chaosrun-out/demo/report.json").read_text())["reports"][0]
    failed = [finding["property"] for finding in report["findings"]]
    require(any("acknowledged" in name for name in failed), f"the lost write is among {failed}")
    run(program, "reproduce", "chaosrun-out/demo", cwd=work / "demo", env=environment)


def check() -> None:
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        source = ["--git", ROOT.as_uri(), "--locked", "chaosrun"]
        run("cargo", "install", *source, "--root", work, "--target-dir", WORK / "target", cwd=work)
        finds_the_bug(work / "bin/chaosrun", work / "installed")

        run(ROOT / ".ci" / "package")
        (deb,) = (ROOT / "target/package").glob("*.deb")
        run("dpkg-deb", "--extract", deb, work / "deb")
        finds_the_bug(work / "deb/usr/bin/chaosrun", work / "packaged")

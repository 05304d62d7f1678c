"""Linux recordings, snapshots and searches of the releases work with today's build, and with a later one."""

import json
import shutil
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .common import RELEASES, WORK, build, current, release, require, run, sources
from .packages import WORKLOAD

# What a later release might do to the newest machine model: another processor, other fault draws and
# another init. Each entry is a file, a text in it, and its replacement.
CHANGES = [
    (
        "vmm/src/model.rs",
        "        match avx2 {\n",
        "        match avx2 {\n"
        "            true if self == Self::NEWEST => CpuModel { tsc_khz: 2_400_000, ..CpuModel::v3() },\n",
    ),
    (
        "vmm/src/tape.rs",
        "    pub fn stream(&self, name: &str) -> Stream {\n",
        "    pub fn stream(&self, name: &str) -> Stream {\n"
        '        let other = format!("{name}/changed");\n'
        '        let is_changed = self.model == MachineModel::NEWEST && name.starts_with("fault/");\n'
        "        let name = if is_changed { &other } else { name };\n",
    ),
    (
        "guests/init/src/main.rs",
        "\nmod clock;\n",
        '\nmod clock;\n#[used]\n#[unsafe(link_section = ".init_array")]\n'
        'static CHANGED: extern "C" fn() = changed;\n'
        'extern "C" fn changed() { std::hint::black_box(std::process::id()); }\n',
    ),
]

# The project of `chaosrun new` has a crate, a disk and faults. This adds a tree of Debian's packages.
PACKAGES = """scenario "packages" schema=1 {
    guest "shell" {
        packages "busybox"
        command "sh" "-c" "chaosrun-guest ready; sleep 1; echo wrong; sleep 9"
    }
    node "n" { guest "shell" }
    properties { never "is wrong" console="wrong" }
    run duration="2s"
}
"""


@dataclass
class Chaosrun:
    """A build, with the folder and the cache that it runs in."""

    program: Path
    folder: Path
    cache: Path

    def __call__(self, *arguments: str, code: int = 0) -> None:
        run(self.program, *arguments, cwd=self.folder, env={"XDG_CACHE_HOME": str(self.cache)}, code=code)

    def read(self, name: str) -> Any:
        return json.loads((self.folder / name).read_text())

    def state_hash(self, out: str) -> str:
        return str(self.read(f"{out}/report.json")["reports"][0]["run"]["state_hash"])


def changed() -> Path:
    folder = sources("HEAD", WORK / "sources" / "changed")
    for name, old, new in CHANGES:
        text = (folder / name).read_text()
        require(text.count(old) == 1, f"{name} has {old!r} once; update CHANGES")
        (folder / name).write_text(text.replace(old, new))
    return build(folder, "changed")


def store(old: Chaosrun) -> None:
    """Has a release make a project, and one file of each kind in the folder `stored` beside it."""
    run(old.program, "new", old.folder)
    (old.folder / "packages.kdl").write_text(PACKAGES)
    old("demo.kdl", "--out", "../stored/run", code=1)
    old("packages.kdl", "--out", "../stored/packages", code=1)
    old("pack", "../stored/run", "-o", "../stored/packed.crr")
    halfway = old.read("../stored/run/report.json")["reports"][0]["run"]["virtual_time_ns"] * 3 // 4
    old("snapshot", "take", "demo.kdl", "--at", f"{halfway}ns", "-o", "../stored/run.snap")
    old("explore", "demo.kdl", "--out", "../stored/search", "--branches", "2", "--rounds", "100", code=1)
    old("boot", "debian", "--for", "100ms", "--keep", "../stored/machine.snap")


def use(new: Chaosrun, elsewhere: Path) -> None:
    """Has a later build use those files: in the project, and the packed recording far from it."""
    shutil.rmtree(new.folder / "../moved", ignore_errors=True)
    shutil.copytree(new.folder / "../stored", new.folder / "../moved")
    new("reproduce", "../moved/run")
    new("reproduce", "../moved/packages")
    new("boot", "../moved/machine.snap", "--for", "200ms")
    new("run", "--from", "../moved/run.snap", "--out", "../moved/continued", code=1)
    require(
        new.state_hash("../moved/continued") == new.state_hash("../stored/run"),
        "the snapshot ends as the run",
    )

    # The search stopped at its first finding.
    before = new.read("../stored/search/checkpoint.json")["state"]["search"]
    new("resume", "../moved/search", "--rounds", str(len(before["rounds"]) + 1), "--stop-after", "0", code=1)
    after = new.read("../moved/search/checkpoint.json")["state"]["search"]
    require(after["rounds"][:-1] == before["rounds"], "the history is kept, and has one more round")
    require(bool(before["found"]) and set(before["found"]) <= set(after["found"]), "the findings are kept")
    new("reproduce", "../moved/search/findings/001")

    elsewhere.mkdir()
    shutil.copy(new.folder / "../stored/packed.crr", elsewhere)
    away = new.folder.rename(new.folder.with_name("away"))
    stranger = Chaosrun(new.program, elsewhere, elsewhere / "cache")
    stranger("reproduce", "packed.crr")
    stranger("minimize", "packed.crr", code=1)
    stranger("debug", "packed.crr", "-c", "goto failure", "-c", "threads server")
    away.rename(new.folder)


def pinned_workload_is_the_same(old: Chaosrun, new: Chaosrun) -> None:
    """The scenario of a release's finding gives the same run, with the release's workload program."""
    (old.folder / "workload.kdl").write_text(WORKLOAD.replace("    model MODEL\n", ""))
    old("workload.kdl", "--findings", "../known", "--out", "../then", code=1)
    finding = str(min(old.folder.glob("../known/*/scenario.kdl")))
    old(finding, "--out", "../then", code=1)
    new(finding, "--out", "../now", code=1)
    require(old.state_hash("../then") == new.state_hash("../now"), "the finding gives the same run")


def check() -> None:
    builds = {"current": current(), "changed": changed()}
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        for commit in RELEASES:
            # The release's scenarios are valid, and programs built with its SDK are understood.
            today = Chaosrun(builds["current"], sources(commit, work / commit), work / "cache")
            today("check", "scenarios")
            hello = today.folder / "scenarios/02-hello-sdk.kdl"
            # Building the small kernel would take longer than all the rest.
            hello.write_text(hello.read_text().replace('"tiny"', '"debian"').replace("64MiB", "128MiB"))
            today(str(hello), "--seed", "1")
        # The first release stored none of these.
        for commit in RELEASES[1:]:
            project, cache = work / f"{commit}-project" / "demo", work / f"{commit}-cache"
            store(Chaosrun(release(commit), project, cache))
            hashes = set()
            for name, program in builds.items():
                new = Chaosrun(program, project, cache)
                use(new, work / f"{commit}-{name}")
                # Earlier releases had no workloads.
                if commit in RELEASES[2:]:
                    pinned_workload_is_the_same(Chaosrun(release(commit), project, cache), new)
                new("packages.kdl", "--out", "../newest", code=1)
                hashes.add(new.state_hash("../newest"))
            require(len(hashes) == len(builds), "the changed model differs from the current one")

"""Linux recordings, snapshots and searches of the releases work with today's build, and with a later one.

The releases run with a kernel that Debian has since replaced, and today's build starts with an empty cache.
"""

import json
import os
import re
import shutil
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .common import RELEASE_LIST, RELEASES, WORK, build, current, output, release, require, run, sources
from .packages import WORKLOAD
from .tiers import CARGO_TEST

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
    may_build: bool = False

    def __call__(self, *arguments: str, code: int = 0) -> None:
        environment = {"XDG_CACHE_HOME": str(self.cache), "CHAOSRUN_ALLOW_BUILD": str(int(self.may_build))}
        run(self.program, *arguments, cwd=self.folder, env=environment, code=code)

    def read(self, name: str) -> Any:
        return json.loads((self.folder / name).read_text())

    def state_hash(self, out: str) -> str:
        return str(self.read(f"{out}/report.json")["reports"][0]["run"]["state_hash"])


def changed() -> Path:
    folder = sources("HEAD", WORK / "sources" / "changed")
    released = RELEASE_LIST.read_text().split()[-1]
    if f"NEWEST_MODEL: u32 = {released};" in (folder / "vmm/model/src/lib.rs").read_text():
        run(folder / ".ci/release", "--open-model", cwd=folder)
    for name, old, new in CHANGES:
        text = (folder / name).read_text()
        require(text.count(old) == 1, f"{name} has {old!r} once; update CHANGES")
        (folder / name).write_text(text.replace(old, new))
    return build(folder, "changed")


def replaced_kernel() -> str:
    """The package of the default suite's last kernel but one."""
    if os.geteuid() == 0:
        run("apt-get", "update")
    names = output("apt-cache", "pkgnames", "linux-image-6.1.0-")
    numbers = sorted(map(int, re.findall(r"^linux-image-6\.1\.0-(\d+)-cloud-amd64$", names, re.MULTILINE)))
    require(len(numbers) > 1, "this host's apt lists an earlier kernel of bookworm")
    return f"linux-image-6.1.0-{numbers[-2]}-cloud-amd64"


def predate_kernel(old: Chaosrun, package: str) -> None:
    """Leaves a release's cache as if it had fetched the kernel `debian` when `package` was current."""
    names = ["debian", f"debian:package={package}"]
    for name in names:
        run(old.program, "artifact", "build", name, env={"XDG_CACHE_HOME": str(old.cache)})
    files = [old.cache / f"chaosrun/index/{name}.json" for name in names]
    default, earlier = (json.loads(file.read_text()) for file in files)
    require(default["hash"] != earlier["hash"], f"the mirror has replaced {package}")
    files[0].write_text(json.dumps(earlier | {key: default[key] for key in ["name", "recipe"]}))


def golden_cases_are_the_same() -> None:
    """Compares the plans and runs of each model with those of its release."""
    folder = {release(commit).parent for commit in RELEASES[1:]}.pop()
    test = ["--test=integration", "--", "--ignored", "golden::each_model_compiles_and_runs"]
    run(*CARGO_TEST, *test, env={"CHAOSRUN_RELEASE_PROGRAMS": str(folder)})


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
    old("snapshot", "take", "debian", "--at", "100ms", "-o", "../stored/machine.snap")


def use(new: Chaosrun, elsewhere: Path) -> None:
    """Has a later build use those files: in the project, and the packed recording far from it."""
    shutil.rmtree(new.folder / "../moved", ignore_errors=True)
    shutil.copytree(new.folder / "../stored", new.folder / "../moved")
    new("reproduce", "../moved/run")
    new("reproduce", "../moved/packages")
    new("boot", "../moved/machine.snap", "--for", "200ms")
    new("run", "--snapshot", "../moved/run.snap", "--out", "../moved/continued", code=1)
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
    golden_cases_are_the_same()
    builds, kernel = {"current": current(), "changed": changed()}, replaced_kernel()
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        for commit in RELEASES:
            # The release's scenarios are valid, and programs built with its SDK are understood.
            today = Chaosrun(builds["current"], sources(commit, work / commit), work / "cache")
            today("check", "scenarios")
            hello = today.folder / "scenarios/02-hello-sdk.kdl"
            # Building the small kernel would take longer than all the rest.
            text = hello.read_text().replace('"tiny"', '"debian"').replace("64MiB", "128MiB")
            # A history that nothing checks is inconclusive.
            hello.write_text(text.replace("properties {", 'properties { history "bank" model="register"'))
            today(str(hello), "--seed", "1")
        # The first release stored none of these.
        for commit in RELEASES[1:]:
            project, cache = work / f"{commit}-project" / "demo", work / f"{commit}-cache"
            old = Chaosrun(release(commit), project, cache)
            predate_kernel(old, kernel)
            store(old)
            hashes = set()
            for name, program in builds.items():
                new = Chaosrun(program, project, cache)
                # The files of 678e370 need their crates to be built again.
                may_build = commit == RELEASES[1]
                emptied = Chaosrun(program, project, work / f"{commit}-empty", may_build)
                use(emptied if name == "current" else new, work / f"{commit}-{name}")
                # Earlier releases had no workloads.
                if commit in RELEASES[2:]:
                    pinned_workload_is_the_same(old, new)
                new("packages.kdl", "--out", "../newest", code=1)
                hashes.add(new.state_hash("../newest"))
            require(len(hashes) == len(builds), "the changed model differs from the current one")

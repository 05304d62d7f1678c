"""The README's first two commands work on a minimal Debian, for a user without privileges or a cache."""

import os
import re
import shlex
import shutil
from pathlib import Path

from .common import ROOT, WORK, empty, install, output, require, run, skip

SUITE = "bookworm"
# gcc cannot link without libc6-dev, and cargo cannot download without certificates.
PACKAGES = "gcc,libc6-dev,make,git,python3,ca-certificates"
USER = "1000:1000"
# How this host reaches the network.
NETWORK_FILES = ["etc/hosts", "etc/resolv.conf", "etc/ssl/certs/ca-certificates.crt"]
NETWORK_VARIABLES = ["http_proxy", "https_proxy", "no_proxy"]


def readme_commands() -> list[str]:
    block = re.search(r"```sh\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    commands = [line.split("#")[0].strip() for line in block[1].splitlines()] if block else []
    require(len(commands) == 2, "the README's first code block has two commands")
    return commands


def debian_sources() -> dict[str, str]:
    """The URL of each of this host's Debian distributions that belongs to the suite."""
    rows = output("apt-get", "indextargets", "--format", "$(ORIGIN) $(RELEASE) $(REPO_URI)").splitlines()
    wanted = [["Debian", SUITE + part] for part in ["", "-updates", "-security"]]
    return {words[1]: words[2] for words in map(str.split, rows) if words[:2] in wanted}


def bootstrap(root: Path) -> None:
    install("debootstrap", "debootstrap")
    urls = debian_sources()
    mirror = [urls[SUITE]] if SUITE in urls else []
    run("debootstrap", "--variant=minbase", f"--include={PACKAGES}", SUITE, root, *mirror)
    if mirror:
        lines = [f"deb {url} {suite} main\n" for suite, url in urls.items()]
        (root / "etc/apt/sources.list").write_text("".join(lines))
    for name in NETWORK_FILES:
        shutil.copy(Path("/") / name, root / name)
    run("chroot", root, "useradd", "--uid=1000", "--create-home", "--home-dir=/user", "user")


def check() -> None:
    if os.geteuid() != 0:
        skip("debootstrap and chroot need root")
    commands = readme_commands()
    root = empty(WORK / "fresh")
    bootstrap(root)
    run("git", "clone", "--quiet", "--no-hardlinks", ROOT, root / "user/chaosrun")
    run("chown", "--recursive", USER, root / "user")
    shutil.copytree(output("rustc", "--print", "sysroot").strip(), root / "opt/rust", symlinks=True)
    variables = [f"{name}={os.environ[name]}" for name in NETWORK_VARIABLES if name in os.environ]
    variables += ["HOME=/user", "PATH=/opt/rust/bin:/usr/bin:/bin"]
    script = "\n".join(["cd /user/chaosrun", *(f"time {command}" for command in commands)])
    inside = ["chroot", f"--userspec={USER}", ".", "env", "-i", *variables, "bash", "-exc", script]
    # The mounts exist only in the new namespace, so that removing the root cannot reach the host's files.
    mounts = "mount --rbind /dev dev && mount --rbind /proc proc && mount --rbind /sys sys"
    run("unshare", "--mount", "sh", "-c", f"{mounts} && exec {shlex.join(inside)}", cwd=root)
    require(not (root / "user/.cache/chaosrun/logs/tiny.log").exists(), "the tests build no kernel")
    shutil.rmtree(root)

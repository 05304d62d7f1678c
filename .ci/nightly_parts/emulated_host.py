"""A host with KVM on any machine: Debian's kernel on QEMU's emulation of AMD-V.

It sees this machine's files, and only its changes to one folder persist.
"""

import os
import shlex
import shutil
import subprocess
from pathlib import Path

from .common import WORK, empty, install, output, require, run

QEMU = "qemu-system-x86_64"
MODULES = ["virtio_pci", "9pnet_virtio", "9p", "overlay", "kvm-amd"]
HOST = WORK / "emulated-host"
TIME_LIMIT_S = 2 * 3600

INIT = """#!/busybox sh
set -e
/busybox mkdir -p /bin /proc /lower /changes /merged
/busybox --install -s /bin
mount -t proc proc /proc
for module in /modules/*; do insmod "$module"; done
nine=trans=virtio,version=9p2000.L,msize=512000
mount -t 9p -o "$nine,ro,cache=loose" host /lower
mount -t tmpfs changes /changes
mkdir /changes/upper /changes/work
mount -t overlay -o lowerdir=/lower,upperdir=/changes/upper,workdir=/changes/work root /merged
mount -t proc proc /merged/proc
mount -t sysfs sys /merged/sys
mount -t devtmpfs dev /merged/dev
mount -t 9p -o "$nine" folder "/merged$folder"
# The pipe keeps progress bars out of the log.
(chroot /merged /bin/bash "$folder/script.sh" && touch "/merged$folder/finished") 2>&1 | cat
poweroff -f
"""


def prepare() -> None:
    """Fetches the kernel, and packs an initramfs with the modules that it needs."""
    install(QEMU, "qemu-system-x86")
    install("cpio", "cpio")
    install("/sbin/depmod", "kmod")
    downloads, root = empty(HOST / "downloads"), empty(HOST / "initramfs")
    words = output("apt-cache", "depends", "linux-image-amd64").split()
    run("apt-get", "download", words[words.index("Depends:") + 1], "busybox-static", cwd=downloads)
    for package in downloads.glob("*.deb"):
        run("dpkg-deb", "--extract", package, downloads)
    if not (downloads / "lib").exists():
        (downloads / "lib").symlink_to("usr/lib")
    kernel = next(downloads.glob("boot/vmlinuz-*"))
    version = kernel.name.removeprefix("vmlinuz-")
    run("/sbin/depmod", "--basedir", downloads, version)
    options = ["--dirname", str(downloads), "--set-version", version, "--show-depends", "--all"]
    lines = output("/sbin/modprobe", *options, *MODULES).splitlines()
    paths = dict.fromkeys(Path(line.split()[1]) for line in lines if line.startswith("insmod"))
    modules = empty(root / "modules")
    for number, path in enumerate(paths):
        shutil.copy(path, modules / f"{number:02}-{path.name}")
    shutil.copy(next(downloads.glob("**/bin/busybox")), root)
    (root / "init").write_text(INIT)
    (root / "init").chmod(0o755)
    run("sh", "-c", "find . | cpio --quiet --create --format=newc >../initrd", cwd=root)
    shutil.copy(kernel, HOST / "vmlinuz")
    shutil.rmtree(downloads)


def execute(folder: Path, script: str, shift: int | None) -> None:
    """Runs a Bash script in `folder`. The host's clocks advance by 2**shift ns per instruction, or in real
    time with `None`."""
    names = ["PATH", "HOME", "XDG_CACHE_HOME", "CARGO_HOME", "RUSTUP_HOME", "CARGO_TARGET_DIR"]
    exports = [f"export {name}={shlex.quote(os.environ[name])}" for name in names if name in os.environ]
    lines = [*exports, "set -eux -o pipefail", f"cd {shlex.quote(str(folder))}", script]
    (folder / "script.sh").write_text("\n".join(lines))
    (folder / "finished").unlink(missing_ok=True)
    command = [QEMU, "-accel", "tcg", "-cpu", "max,vendor=AuthenticAMD,+svm,+npt", "-m", "4096"]
    command += [] if shift is None else ["-icount", f"shift={shift},sleep=off"]
    command += ["-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio"]
    command += ["-kernel", str(HOST / "vmlinuz"), "-initrd", str(HOST / "initrd")]
    command += ["-append", f'console=ttyS0 quiet panic=-1 mitigations=off no_timer_check folder="{folder}"']
    share = "local,security_model=none,multidevs=remap"
    command += ["-virtfs", f"{share},path=/,mount_tag=host,readonly=on"]
    command += ["-virtfs", f"{share},path={folder},mount_tag=folder"]
    subprocess.run(command, stdin=subprocess.DEVNULL, check=True, timeout=TIME_LIMIT_S)
    require((folder / "finished").exists(), "the script on the emulated host succeeds")

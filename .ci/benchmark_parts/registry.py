"""Serves the images of the applications from a registry on the loopback interface."""

import fcntl
import hashlib
import json
import os
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .subject import ROOT

IMAGES = ROOT / "scenarios/benchmark/images"
HOST = "127.0.0.1"
START_SECONDS = 30


def environment(address: str) -> dict[str, str]:
    """The environment in which chaosrun takes a stack's images from this registry, and only from there."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("COMPOSE_")}
    return inherited | {"REGISTRY": address, "CHAOSRUN_CONTAINER_ENGINE": "none"}


def free_port(last: Path) -> int:
    """Prefers the last port, because guests that mount their stack's directory see it in chaosrun.lock."""
    try:
        server = socket.create_server((HOST, int(last.read_text())))
    except (OSError, ValueError):
        server = socket.create_server((HOST, 0))
    with server:
        port = int(server.getsockname()[1])
    last.write_text(str(port))
    return port


def wait_until_listening(process: subprocess.Popen[bytes], port: int, log: Path) -> None:
    deadline = time.monotonic() + START_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        with socket.socket() as client:
            if client.connect_ex((HOST, port)) == 0:
                return
        time.sleep(0.05)
    raise SystemExit(f"the registry has not started; see {log}")


def push_images(directory: Path, address: str) -> None:
    """Pushes the images, unless the registry has those of the present scripts."""
    inputs = [
        *sorted(path for path in IMAGES.iterdir() if path.is_file()),
        ROOT / "scenarios/compose/images.sh",
    ]
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in inputs)).hexdigest()
    with (directory / "pushed").open("a+") as pushed:
        fcntl.flock(pushed, fcntl.LOCK_EX)
        pushed.seek(0)
        if pushed.read() != digest:
            pushed.truncate(0)
            if subprocess.run([IMAGES / "push-images.sh", address], stdout=sys.stderr).returncode != 0:
                raise SystemExit("the images could not be made")
            pushed.write(digest)


@contextmanager
def registry(work: Path) -> Iterator[str]:
    """Runs a registry that has the images, and yields its address."""
    if not shutil.which("docker-registry"):
        raise SystemExit("install docker-registry first")
    directory = work / "registry"
    directory.mkdir(parents=True, exist_ok=True)
    port = free_port(directory / "port")
    address, config, log = f"{HOST}:{port}", directory / f"{port}.yml", directory / "log"
    storage = {"filesystem": {"rootdirectory": str(directory)}}
    config.write_text(json.dumps({"version": "0.1", "http": {"addr": address}, "storage": storage}))
    # The registry takes variables with this prefix as settings.
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("REGISTRY")}
    with log.open("w") as file:
        process = subprocess.Popen(
            ["docker-registry", "serve", config], env=inherited, stdout=file, stderr=file
        )
    try:
        wait_until_listening(process, port, log)
        push_images(directory, address)
        yield address
    finally:
        process.kill()
        process.wait()
        config.unlink()

"""Network namespaces that stand in for hosts. They have no names, so they vanish with their processes."""

import os
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from .common import install, require, skip

Process = subprocess.Popen[bytes]


def require_namespaces() -> None:
    if subprocess.run(["unshare", "--net", "true"]).returncode != 0:
        skip("network namespaces need root")
    install("ip", "iproute2")


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + 180
    while not condition():
        require(time.monotonic() < deadline, f"timed out waiting until {what}")
        time.sleep(0.2)


class Host:
    """A namespace with only a loopback interface. Closing the stack kills what was started in it."""

    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
        holder = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        # Until the holder prints, it may still be in the real host's namespace.
        require(holder.stdout is not None and holder.stdout.readline() == b"\n", "a namespace is created")
        self.pid = holder.pid
        self.enter = ["nsenter", f"--net=/proc/{self.pid}/ns/net"]
        self.ip("link set lo up")

    def ip(self, *commands: str) -> None:
        subprocess.run([*self.enter, "ip", "-batch", "-"], input="\n".join(commands).encode(), check=True)

    def succeeds(self, *command: str | Path) -> bool:
        return subprocess.run([*self.enter, *command], capture_output=True).returncode == 0

    def start(self, log: Path, *command: str | Path, env: dict[str, str] | None = None) -> Process:
        """Starts a command in the directory of its log."""
        with log.open("ab") as file:
            process = subprocess.Popen(
                [*self.enter, *command],
                cwd=log.parent,
                env=os.environ | (env or {}),
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
            )
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

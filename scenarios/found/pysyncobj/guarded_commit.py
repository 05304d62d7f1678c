"""Runs the server, but hides the leader's commit index in the chunks of a snapshot."""

import runpy
from typing import Any

from pysyncobj import SyncObj  # type: ignore

receive = SyncObj._SyncObj__onMessageReceived


def receive_guarded(raft: object, sender: object, message: dict[str, Any]) -> None:
    if message["type"] == "append_entries" and "prevLogIdx" not in message:
        message["commit_index"] = 0
    receive(raft, sender, message)


SyncObj._SyncObj__onMessageReceived = receive_guarded
runpy.run_path("/srv/server.py")

"""Serves sets that PySyncObj replicates. Reads go through the log too, so none is stale."""

import json
import logging
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pysyncobj  # type: ignore


class Store(pysyncobj.SyncObjConsumer):  # type: ignore
    def __init__(self) -> None:
        super().__init__()
        self.sets: dict[str, list[int]] = {}

    @pysyncobj.replicated  # type: ignore
    def add(self, key: str, value: int, padding: bytes) -> None:
        self.sets.setdefault(key, []).append(value)

    @pysyncobj.replicated  # type: ignore
    def read(self, key: str) -> list[int]:
        return list(self.sets.get(key, []))


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_POST(self) -> None:
        padding = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        _, operation, key, *values = self.path.split("/")
        try:
            if operation == "add":
                result = store.add(key, int(values[0]), padding, sync=True, timeout=10)
            else:
                result = store.read(key, sync=True, timeout=10)
            status = 200
        except pysyncobj.SyncObjException as error:
            result = error.errorCode
            status = 409 if result == pysyncobj.FAIL_REASON.LEADER_CHANGED else 500
        body = json.dumps(result).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def log_state(old: int, new: int) -> None:
    logging.info("became %s", ("follower", "candidate", "leader")[new])


logging.basicConfig(level=logging.INFO)
store = Store()
conf = pysyncobj.SyncObjConf(
    journalFile="/data/journal",
    fullDumpFile="/data/dump",
    onStateChanged=log_state,
    **json.loads(os.environ["CONF"]),
)
raft = pysyncobj.SyncObj(sys.argv[1], sys.argv[2].split(","), conf, consumers=[store])
ThreadingHTTPServer(("", 80), Handler).serve_forever()

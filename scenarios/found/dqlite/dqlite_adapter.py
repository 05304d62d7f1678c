#!/usr/bin/python3
"""An adapter for the workload `set` that speaks dqlite's wire protocol, and never repeats a statement."""

import json
import socket
import struct
import sys

FAILURE = 0
LEADER, OPEN, EXEC, QUERY = 0, 3, 8, 9
BUSY = 5
ZERO = bytes(8)


class Refused(Exception):
    def __init__(self, code: int, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code


def encode(text: str) -> bytes:
    return text.encode() + bytes(8 - len(text) % 8)


def decode(data: bytes) -> str:
    return data.partition(b"\0")[0].decode()


class Connection:
    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        self.socket = socket.create_connection((host.encode(), int(port)), timeout=1)  # type: ignore
        self.socket.settimeout(1.5)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.sendall(struct.pack("<Q", 1))
        self.replies = self.socket.makefile("rb")

    def receive(self, size: int) -> bytes:
        data = self.replies.read(size)
        if len(data) < size:
            raise ConnectionError("closed")
        return data

    def call(self, kind: int, body: bytes) -> bytes:
        self.socket.sendall(struct.pack("<II", len(body) // 8, kind) + body)
        words, kind = struct.unpack("<IBxxx", self.receive(8))
        reply = self.receive(words * 8)
        if kind == FAILURE:
            raise Refused(int.from_bytes(reply[:8], "little"), decode(reply[8:]))
        return reply

    def execute(self, sql: str) -> None:
        self.call(EXEC, ZERO + encode(sql))

    def query(self, text: str, rest: str) -> str:
        # The column count, the name `v` and the row's types take a word each.
        return decode(self.call(QUERY, ZERO + encode(f"SELECT {text} AS v {rest}"))[24:])


def connect() -> Connection:
    address = decode(Connection(f"{sys.argv[1]}:9001").call(LEADER, ZERO)[8:])
    if not address:
        raise ConnectionError("no leader")
    leader = Connection(address)
    leader.call(OPEN, encode("sets") + ZERO + encode(""))
    return leader


db = None
for line in sys.stdin:
    op = json.loads(line)
    reply = {"type": "ok"}
    outcome = "fail"
    try:
        db = db or connect()
        if op["f"] == "setup":
            db.execute("CREATE TABLE IF NOT EXISTS sets (key INTEGER, value INTEGER, padding BLOB)")
            db.execute("CREATE INDEX IF NOT EXISTS keys ON sets (key, value)")
        elif op["f"] == "read":
            values = db.query("json_group_array(value)", f"FROM sets WHERE key = {op['key']}")
            reply["value"] = json.loads(values)
        else:
            explicit = op["value"] % 2
            if explicit:
                db.execute("BEGIN")
            else:
                outcome = "info"
            try:
                db.execute(f"INSERT INTO sets VALUES ({op['key']}, {op['value']}, zeroblob({op['padding']}))")
            except Refused as error:
                if error.code & 0xFF != BUSY:
                    raise
                reply = {"type": "fail", "error": str(error)}
            outcome = "info"
            if explicit:
                db.execute("COMMIT")
    except (OSError, Refused) as error:
        db = None
        reply = {"type": outcome, "error": str(error)}
    print(json.dumps(reply))

"""Sets in a table of OVSDB, through the JSON-RPC of RFC 7047."""

import json
import socket
import sys
from typing import Any


def receive(connection: socket.socket) -> Any:
    """Returns the next reply. Messages have no separator, and the server's own requests are only probes."""
    text = ""
    while data := connection.recv(1 << 20):
        text += data.decode()
        while text:
            try:
                message, end = json.JSONDecoder().raw_decode(text)
            except ValueError:
                break
            if "method" not in message:
                return message
            connection.sendall(json.dumps({"id": message["id"], "result": [], "error": None}).encode())
            text = text[end:]
    raise OSError("the server has closed the connection")


def perform(op: dict[str, Any]) -> list[int] | None:
    has_key = ["key", "==", op.get("key") or 0]
    step: dict[str, object] = {"op": "select", "where": [has_key], "columns": ["value"]}
    if op["f"] == "add":
        step = {"op": "insert", "row": {"key": op["key"], "value": op["value"]}}
    with socket.create_connection((sys.argv[1], 6640), timeout=1) as connection:
        request = {"id": 0, "method": "transact", "params": ["sets", step | {"table": "members"}]}
        connection.sendall(json.dumps(request).encode())
        reply = receive(connection)
    if reply.get("error") or any("error" in result for result in reply["result"]):
        raise OSError(json.dumps(reply))
    return [row["value"] for row in reply["result"][0]["rows"]] if op["f"] == "read" else None


for op in map(json.loads, sys.stdin):
    try:
        print(json.dumps({"type": "ok", "value": perform(op)}))
    except OSError as error:
        # Each `info` costs a new interpreter, and a read has no effect in any case.
        has_failed = op["f"] == "read" or isinstance(error, ConnectionRefusedError)
        print(json.dumps({"type": "fail" if has_failed else "info", "error": str(error)}))

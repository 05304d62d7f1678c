"""A key-value server that keeps its data in a log: `PUT /KEY` writes a number, and `GET /KEY` reads it."""

import os
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

values: dict[str, str] = {}
lock = threading.Lock()
log = open("/data/log", "a+b", buffering=0)


def recover() -> None:
    """Replays the log, and cuts off what a crash has left incomplete."""
    log.seek(0)
    data, length = log.readall(), 0
    record = re.compile(rb"(/\w+) (\d+)\n")
    while found := record.match(data, length):
        values[found[1].decode()] = found[2].decode()
        length = found.end()
    log.truncate(length)
    os.fsync(log.fileno())


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        with lock:
            value = values.get(self.path)
        self.reply(404 if value is None else 200, value or "")

    def do_PUT(self) -> None:
        length = int(self.headers["Content-Length"])
        value = self.rfile.read(length).decode()
        if len(value) < length:
            return
        with lock:
            log.write(f"{self.path} {value}\n".encode())
            # BUG: the write is only in the page cache.
            values[self.path] = value
        self.reply(200, "")

    def reply(self, status: int, body: str) -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


recover()
ThreadingHTTPServer(("", 8080), Handler).serve_forever()

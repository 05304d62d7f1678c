"""`POST /albums/NAME` queues a photo, and `GET /albums/NAME` lists the photos that have been rendered."""

import json
import os
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

import redis

from store import client


class Api(BaseHTTPRequestHandler):
    timeout = 10

    def reply(self, status: int, text: str = "") -> None:
        body = text.encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if body:
            self.wfile.write(body)

    def do_POST(self) -> None:
        photo = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        task = {"id": os.urandom(8).hex(), "album": self.path.removeprefix("/albums/"), "photo": photo}
        try:
            client.lpush("queue", json.dumps(task))
            self.reply(202)
        except redis.RedisError as error:
            self.reply(503, repr(error))

    def do_GET(self) -> None:
        if self.path == "/health":
            return self.reply(200)
        try:
            self.reply(200, client.get(f"album:{self.path.removeprefix('/albums/')}") or "[]")
        except redis.RedisError as error:
            self.reply(503, repr(error))


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


Server(("", 8000), Api).serve_forever()

"""The shop's web service: POST /orders/ID, GET /orders and GET /visits."""

import os
import socket
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from typing import Any

import psycopg2  # type: ignore

# The planted bug: this common tuning lets PostgreSQL confirm a commit before it has written it.
OPTIONS = "" if os.environ.get("FIXED") == "1" else "-c synchronous_commit=off"

idle_connections: list[Any] = []


def query(statement: str, *values: str) -> str:
    """Commits one statement, and returns the first column of its result as lines."""
    try:
        connection = idle_connections.pop()
    except IndexError:
        connection = psycopg2.connect(options=OPTIONS, connect_timeout=2, tcp_user_timeout=2000)
        connection.autocommit = True
    try:
        with connection.cursor() as cursor:
            cursor.execute(statement, values)
            lines = "".join(f"{row[0]}\n" for row in cursor)
    except psycopg2.Error:
        # The others have probably lost the server too.
        idle_connections.clear()
        raise
    idle_connections.append(connection)
    return lines


def count_visit() -> str:
    with socket.create_connection(("cache", 6379), timeout=1) as cache:
        cache.sendall(b"INCR visits\r\n")
        return cache.recv(64).decode().removeprefix(":")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/orders":
            self.answer(lambda: query("SELECT id FROM orders"))
        elif self.path == "/visits":
            self.answer(count_visit)
        else:
            self.send_error(404)

    def do_POST(self) -> None:
        collection, _, order = self.path.rpartition("/")
        if collection == "/orders":
            self.answer(lambda: query("INSERT INTO orders VALUES (%s) RETURNING id", order))
        else:
            self.send_error(404)

    def answer(self, action: Callable[[], str]) -> None:
        try:
            status, body = 200, action().encode()
        except (OSError, psycopg2.Error) as error:
            self.log_error("%s", error)
            status, body = 503, b"try again\n"
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def handle(self) -> None:
        try:
            super().handle()
        except OSError as error:
            self.log_error("lost the client: %s", error)


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128


if __name__ == "__main__":
    schema = Path("/shared/schema-version").read_text()
    Path("/shared/status.txt").write_text(f"schema {schema}")
    Server(("", 8000), Handler).serve_forever()

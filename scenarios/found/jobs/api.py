"""Serves the requests of `jobs.kdl`, and keeps a ledger of the jobs that were accepted and that have run."""

import asyncio
import json
import threading
import time
from collections.abc import Awaitable, Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Protocol


class Ledger(Protocol):
    def add(self, state: str, key: int, value: int) -> None: ...

    def values(self, state: str, key: int) -> list[int]: ...


def retry(action: Callable[[], object]) -> None:
    while True:
        try:
            action()
            return
        except Exception:
            time.sleep(0.5)


def work(ledger: Ledger, key: int, value: int) -> None:
    """The body of a job. It never fails, and running it again changes nothing."""
    retry(lambda: ledger.add("done", key, value))


def serve(ledger: Ledger, enqueue: Callable[[int, int], object]) -> None:
    def add(key: int, value: int) -> None:
        enqueue(key, value)
        ledger.add("accepted", key, value)

    def read(key: int) -> list[int]:
        accepted = ledger.values("accepted", key)
        done = ledger.values("done", key)
        if waiting := set(accepted) - set(done):
            raise LookupError(f"accepted jobs have not run: {sorted(waiting)}")
        return done

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        wbufsize = -1

        def answer(self, operation: Callable[..., object]) -> None:
            try:
                status, result = 200, operation(*map(int, self.path.split("/")[1:]))
            except Exception as error:
                status, result = 500, repr(error)
            body = json.dumps(result).encode()
            self.send_response_only(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def do_GET(self) -> None:
            self.answer(read)

        def do_POST(self) -> None:
            self.answer(add)

    ThreadingHTTPServer(("0.0.0.0", 80), Handler).serve_forever()


def serve_beside_loop(ledger: Ledger, enqueue: Callable[[int, int], Awaitable[object]]) -> None:
    """Serves from another thread, and enqueues on the running event loop."""
    loop = asyncio.get_running_loop()

    async def add(key: int, value: int) -> None:
        await enqueue(key, value)

    def wait(key: int, value: int) -> None:
        asyncio.run_coroutine_threadsafe(add(key, value), loop).result()

    threading.Thread(target=serve, args=(ledger, wait), daemon=True).start()

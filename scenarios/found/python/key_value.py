"""Serves the requests of `chaosrun crash-test --adapter` from a Store."""

import sys
from collections.abc import Callable
from typing import Protocol

Changes = dict[str, bytes | None]


class Store(Protocol):
    def write(self, changes: Changes) -> None: ...
    def get(self, key: str) -> bytes | None: ...
    def maintain(self) -> None: ...
    def close(self) -> None: ...


def serve(open_store: Callable[[str], Store], supports: str = "transaction maintain") -> None:
    store = open_store(sys.argv[-1])
    print("supports put get delete reopen", supports, flush=True)
    for line in sys.stdin:
        number, operation, *words = line.split()
        value = None
        try:
            if operation == "get":
                value = store.get(words[0])
            elif operation == "maintain":
                store.maintain()
            elif operation == "reopen":
                store.close()
                store = open_store(sys.argv[-1])
            else:
                values = [None if word == "-" else bytes.fromhex(word[1:]) for word in words[1::2] or ["-"]]
                store.write(dict(zip(words[::2], values, strict=True)))
            print(number, "ok", "" if value is None else f"x{value.hex()}", flush=True)
        except Exception as error:
            print(number, "error", repr(error), flush=True)
    store.close()

"""A key-value adapter: chaosrun crash-test --adapter ./adapter.py

Replace the class Store with calls of your own store. A write must be durable when it returns.
"""

import sqlite3
import sys


class Store:
    def __init__(self, directory: str) -> None:
        self.db = sqlite3.connect(f"{directory}/store.db")
        self.db.execute("pragma synchronous=extra")
        self.db.execute("create table if not exists entries (key text primary key, value blob)")

    def write(self, changes: list[tuple[str, bytes | None]]) -> None:
        with self.db:
            for key, value in changes:
                if value is None:
                    self.db.execute("delete from entries where key = ?", (key,))
                else:
                    self.db.execute("replace into entries values (?, ?)", (key, value))

    def get(self, key: str) -> bytes | None:
        return dict(self.db.execute("select key, value from entries where key = ?", (key,))).get(key)

    def scan(self) -> list[tuple[str, bytes]]:
        return self.db.execute("select key, value from entries").fetchall()

    def maintain(self) -> None:
        self.db.execute("vacuum")

    def close(self) -> None:
        self.db.close()


store = Store(sys.argv[-1])
print("supports put get delete scan transaction maintain reopen", flush=True)
for line in sys.stdin:
    number, operation, *words = line.split()
    result: list[str] = []
    try:
        if operation in ("put", "delete", "transaction"):
            values = [None if word == "-" else bytes.fromhex(word[1:]) for word in words[1::2] or ["-"]]
            store.write(list(zip(words[::2], values, strict=True)))
        elif operation == "get":
            result = [f"x{value.hex()}" for value in [store.get(words[0])] if value is not None]
        elif operation == "scan":
            result = [f"{key} x{value.hex()}" for key, value in store.scan()]
        elif operation == "maintain":
            store.maintain()
        elif operation == "reopen":
            store.close()
            store = Store(sys.argv[-1])
        print(" ".join([number, "ok", *result]), flush=True)
    except Exception as error:
        print(f"{number} error {error!r}", flush=True)
store.close()

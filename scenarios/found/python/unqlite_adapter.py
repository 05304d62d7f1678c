"""A key-value adapter for UnQLite."""

from key_value import Changes, serve
from unqlite import UnQLite  # type: ignore


class Store:
    def __init__(self, directory: str) -> None:
        self.db = UnQLite(f"{directory}/store.db")

    def write(self, changes: Changes) -> None:
        with self.db.transaction():
            for key, value in changes.items():
                if value is not None:
                    # The prefix keeps values from being empty.
                    self.db.store(key, b"v" + value)
                elif self.db.exists(key):
                    self.db.delete(key)

    def get(self, key: str) -> bytes | None:
        try:
            return bytes(self.db.fetch(key)[1:])
        except KeyError:
            return None

    def maintain(self) -> None:
        pass

    def close(self) -> None:
        self.db.close()


serve(Store, "transaction")

"""A key-value adapter for SQLite's LSM extension."""

from key_value import Changes, serve
from lsm import LSM, SAFETY_FULL  # type: ignore


class Store:
    def __init__(self, directory: str) -> None:
        self.db = LSM(f"{directory}/store.ldb", write_safety=SAFETY_FULL)

    def write(self, changes: Changes) -> None:
        with self.db.transaction():
            for key, value in changes.items():
                if value is None:
                    self.db.delete(key)
                else:
                    self.db.insert(key, value)

    def get(self, key: str) -> bytes | None:
        try:
            return bytes(self.db.fetch(key))
        except KeyError:
            return None

    def maintain(self) -> None:
        self.db.flush()
        self.db.work(2, 4096)
        self.db.checkpoint(0)

    def close(self) -> None:
        self.db.close()


serve(Store)

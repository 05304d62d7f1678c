"""A key-value adapter for ZODB with a FileStorage."""

import ZODB  # type: ignore
from key_value import Changes, serve
from persistent.list import PersistentList  # type: ignore


class Store:
    def __init__(self, directory: str) -> None:
        self.db = ZODB.DB(f"{directory}/Data.fs")

    def write(self, changes: Changes) -> None:
        with self.db.transaction() as connection:
            for key, value in changes.items():
                connection.root()[key] = PersistentList([value])

    def get(self, key: str) -> bytes | None:
        with self.db.transaction() as connection:
            value: bytes | None = connection.root().get(key, [None])[0]
            return value

    def maintain(self) -> None:
        self.db.pack()

    def close(self) -> None:
        self.db.close()


serve(Store)

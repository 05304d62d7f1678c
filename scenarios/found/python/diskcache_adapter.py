"""A key-value adapter for DiskCache, without eviction. Values of 4 KiB or more are files."""

from diskcache import Cache  # type: ignore
from key_value import Changes, serve


class Store:
    def __init__(self, directory: str) -> None:
        self.db = Cache(
            f"{directory}/store", sqlite_synchronous=3, eviction_policy="none", disk_min_file_size=4096
        )

    def write(self, changes: Changes) -> None:
        with self.db.transact():
            for key, value in changes.items():
                if value is None:
                    self.db.delete(key)
                else:
                    self.db.set(key, value)

    def get(self, key: str) -> bytes | None:
        value: bytes | None = self.db.get(key)
        return value

    def maintain(self) -> None:
        pass

    def close(self) -> None:
        self.db.close()


serve(Store, "transaction")

"""A key-value adapter for Ladybug."""

import ladybug  # type: ignore
from key_value import Changes, serve


class Store:
    def __init__(self, directory: str) -> None:
        self.db = ladybug.Database(f"{directory}/store", buffer_pool_size=1 << 28, max_db_size=1 << 30)
        self.connection = ladybug.Connection(self.db)
        columns = "key string primary key, value string"
        self.connection.execute(f"create node table if not exists Entry({columns})")

    def write(self, changes: Changes) -> None:
        self.connection.execute("begin transaction")
        for key, value in changes.items():
            if value is None:
                self.connection.execute("match (e:Entry {key: $k}) delete e", {"k": key})
            else:
                query = "merge (e:Entry {key: $k}) set e.value = $v"
                self.connection.execute(query, {"k": key, "v": value.hex()})
        self.connection.execute("commit")

    def get(self, key: str) -> bytes | None:
        rows = self.connection.execute("match (e:Entry {key: $k}) return e.value", {"k": key}).get_all()
        return bytes.fromhex(rows[0][0]) if rows else None

    def maintain(self) -> None:
        self.connection.execute("checkpoint")

    def close(self) -> None:
        self.connection.close()
        self.db.close()


serve(Store, "transaction maintain max-value=65536")

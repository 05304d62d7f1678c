# mypy: disable-error-code="import-not-found, misc"
"""The ledger of `api.py` in PostgreSQL."""

import threading

import psycopg
from api import retry

# Without keepalives, a client would wait for ever for a server that has lost power.
URL = (
    "postgresql://postgres@db/postgres"
    "?connect_timeout=2&tcp_user_timeout=5000&keepalives_idle=2&keepalives_interval=1"
)


class PostgresLedger(threading.local):
    connection: psycopg.Connection | None = None

    def execute(self, statement: str, *values: object) -> psycopg.Cursor:
        if self.connection is None or self.connection.closed:
            self.connection = psycopg.connect(URL, autocommit=True)
        return self.connection.execute(statement, values or None)

    def create(self) -> None:
        retry(lambda: self.execute("CREATE TABLE IF NOT EXISTS ledger (state text, key int, value int)"))

    def add(self, state: str, key: int, value: int) -> None:
        self.execute("INSERT INTO ledger VALUES (%s, %s, %s)", state, key, value)

    def values(self, state: str, key: int) -> list[int]:
        rows = self.execute("SELECT DISTINCT value FROM ledger WHERE state = %s AND key = %s", state, key)
        return [value for (value,) in rows]

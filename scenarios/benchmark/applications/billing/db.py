"""A pool of PostgreSQL connections, which are opened on demand."""

import queue
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import psycopg2

DSN = (
    "connect_timeout=3 tcp_user_timeout=5000 keepalives_idle=5 keepalives_interval=1 sslmode=disable "
    "options='-c statement_timeout=5s -c idle_in_transaction_session_timeout=5s'"
)
ERRORS = (psycopg2.Error, queue.Empty)

slots: queue.LifoQueue[Any] = queue.LifoQueue()
for _ in range(10):
    slots.put(None)


@contextmanager
def transaction() -> Iterator[Any]:
    connection = slots.get(timeout=2)
    try:
        if connection is None or connection.closed:
            connection = psycopg2.connect(DSN)
        with connection, connection.cursor() as cursor:
            yield cursor
    finally:
        slots.put(connection)

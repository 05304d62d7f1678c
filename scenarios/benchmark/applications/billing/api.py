"""Accepts and lists invoices. Clients choose the ID of an invoice, and may repeat a request."""

import time

import db
import web

SCHEMA = """
CREATE TABLE IF NOT EXISTS invoices (
    id text PRIMARY KEY,
    number bigserial,
    card text NOT NULL,
    cents integer NOT NULL,
    status text NOT NULL DEFAULT 'open',
    attempts integer NOT NULL DEFAULT 0
);
CREATE INDEX IF NOT EXISTS open_invoices ON invoices (number) WHERE status = 'open'
"""


class Api(web.Handler):
    def do_POST(self) -> None:
        invoice = self.body()
        try:
            with db.transaction() as cursor:
                cursor.execute(
                    "INSERT INTO invoices (id, card, cents) VALUES (%(id)s, %(card)s, %(cents)s) "
                    "ON CONFLICT (id) DO NOTHING",
                    invoice,
                )
            self.reply(202)
        except db.ERRORS as error:
            self.reply(503, repr(error))

    def do_GET(self) -> None:
        if self.path == "/health":
            return self.reply(200)
        try:
            with db.transaction() as cursor:
                cursor.execute("SELECT id, card, cents, status FROM invoices")
                invoices = {row[0]: row[1:] for row in cursor}
            self.reply(200, invoices)
        except db.ERRORS as error:
            self.reply(503, repr(error))


def migrate() -> None:
    while True:
        try:
            with db.transaction() as cursor:
                cursor.execute(SCHEMA)
            return
        except db.ERRORS as error:
            print(f"cannot migrate: {error!r}")
            time.sleep(1)


migrate()
web.Server(("", 8000), Api).serve_forever()

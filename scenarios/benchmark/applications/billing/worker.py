"""Collects the open invoices, oldest first."""

import json
import os
import time

import urllib3

import db

NEXT = """
UPDATE invoices SET attempts = attempts + 1
WHERE id = (SELECT id FROM invoices WHERE status = 'open' ORDER BY number LIMIT 1)
RETURNING id, card, cents, attempts
"""
OUTCOMES = {201: "paid", 402: "declined"}

provider = urllib3.connection_from_url(f"http://{os.environ['PROVIDER']}", timeout=3, retries=False)


def charge(key: str, invoice: str, card: str, cents: int) -> str | None:
    """Returns the invoice's new status, if the provider has decided."""
    body = json.dumps({"invoice": invoice, "card": card, "cents": cents})
    try:
        response = provider.request("POST", "/charges", body=body, headers={"Idempotency-Key": key})
    except urllib3.exceptions.HTTPError as error:
        print(f"provider: {error!r}")
        return None
    return OUTCOMES.get(response.status)


def collect() -> float:
    """Works on one invoice, and returns how long to rest."""
    with db.transaction() as cursor:
        cursor.execute(NEXT)
        row = cursor.fetchone()
    if row is None:
        return 0.5
    invoice, card, cents, attempts = row
    status = charge(invoice, invoice, card, cents)
    if status is None:
        print(f"attempt {attempts} to collect {invoice} has failed")
        return 1
    with db.transaction() as cursor:
        cursor.execute("UPDATE invoices SET status = %s WHERE id = %s", (status, invoice))
    return 0


while True:
    try:
        time.sleep(collect())
    except db.ERRORS as error:
        print(f"database: {error!r}")
        time.sleep(1)

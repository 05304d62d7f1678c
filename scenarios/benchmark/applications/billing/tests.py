"""`load` submits invoices. `check` compares the accepted ones with the API's and the provider's books."""

import json
import os
import sys
import time
from http.client import HTTPConnection, HTTPException
from typing import Any

ACCEPTED = "/tmp/accepted-invoices"


def call(service: str, method: str, path: str, body: object = None) -> Any:
    connection = HTTPConnection(os.environ[service], timeout=5)
    try:
        connection.request(method, path, None if body is None else json.dumps(body).encode())
        response = connection.getresponse()
        data = response.read()
        if response.status >= 300:
            raise HTTPException(f"{method} {path}: {response.status} {data!r}")
        return json.loads(data) if data else None
    finally:
        connection.close()


def load() -> None:
    end = time.monotonic() + 8
    for n in range(12):
        invoice = {"id": os.urandom(8).hex(), "card": "expired" if n == 11 else "visa", "cents": 500 + n}
        for _ in range(3):
            time.sleep(0.5)
            try:
                call("API", "POST", "/invoices", invoice)
            except (OSError, HTTPException):
                continue
            with open(ACCEPTED, "a") as file:
                file.write(f"{invoice['id']}\n")
            break
        if time.monotonic() > end:
            return


def settled() -> dict[str, Any]:
    """Returns the invoices once none is open. It waits for as long as the worker makes progress."""
    fewest, patience = sys.maxsize, 10
    while patience:
        try:
            invoices: dict[str, Any] = call("API", "GET", "/invoices")
            waiting = sum(status == "open" for _, _, status in invoices.values())
            if not waiting:
                return invoices
            if waiting < fewest:
                fewest, patience = waiting, 10
            problem = f"{waiting} invoices stay open"
        except (OSError, HTTPException) as error:
            problem = f"the API stays unavailable: {error}"
        patience -= 1
        time.sleep(3)
    sys.exit(problem)


def check() -> None:
    invoices = settled()
    charged: dict[str, list[int]] = {}
    for charge in call("PROVIDER", "GET", "/charges"):
        charged.setdefault(charge["invoice"], []).append(charge["cents"])
    with open(ACCEPTED, "a+") as file:
        file.seek(0)
        if lost := {*file.read().split(), *charged} - invoices.keys():
            sys.exit(f"invoices are lost: {sorted(lost)}")
    for invoice, (card, cents, status) in invoices.items():
        expected = ("declined", []) if card == "expired" else ("paid", [cents])
        if (actual := (status, charged.get(invoice, []))) != expected:
            sys.exit(f"invoice {invoice} has the status and charges {actual} instead of {expected}")
    print(f"{len(invoices)} invoices are settled")


{"load": load, "check": check}[sys.argv[1]]()

"""`load` uploads photos, each once. `check` looks for the accepted ones in the albums."""

import json
import os
import sys
import time
from collections import Counter
from http.client import HTTPConnection, HTTPException
from typing import Any

ACCEPTED = "/tmp/accepted-photos"
ALBUMS = ["family", "garden", "travel"]


def call(method: str, album: str, body: object = None) -> Any:
    connection = HTTPConnection(os.environ["API"], timeout=10)
    try:
        connection.request(method, f"/albums/{album}", None if body is None else json.dumps(body).encode())
        response = connection.getresponse()
        data = response.read()
        if response.status >= 300:
            raise HTTPException(f"{method} {album}: {response.status} {data!r}")
        return json.loads(data) if data else None
    finally:
        connection.close()


def upload(album: str) -> None:
    photo = f"{os.urandom(8).hex()}.jpg"
    call("POST", album, photo)
    with open(ACCEPTED, "a") as file:
        file.write(f"{album}/{photo}\n")


def load() -> None:
    end = time.monotonic() + 8
    for album in ALBUMS * 4:
        if time.monotonic() > end:
            return
        time.sleep(0.5)
        try:
            upload(album)
        except (OSError, HTTPException):
            continue


def check() -> None:
    """Waits for as long as the workers make progress."""
    with open(ACCEPTED, "a+") as file:
        file.seek(0)
        accepted = set(file.read().split())
    fewest, patience = sys.maxsize, 15
    while patience:
        try:
            shown = Counter(f"{album}/{photo}" for album in ALBUMS for photo in call("GET", album))
            if repeated := [photo for photo, count in shown.items() if count > 1]:
                sys.exit(f"photos appear more than once: {repeated}")
            missing = sorted(accepted - shown.keys())
            if not missing:
                return print(f"{len(accepted)} photos are in their albums")
            if len(missing) < fewest:
                fewest, patience = len(missing), 15
            problem = f"{len(missing)} accepted photos never appear: {missing[:5]}"
        except (OSError, HTTPException) as error:
            problem = f"the API stays unavailable: {error}"
        patience -= 1
        time.sleep(3)
    sys.exit(problem)


{"load": load, "check": check}[sys.argv[1]]()

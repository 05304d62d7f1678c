"""A correct HTTP server for every generator. It logs each change before it answers."""

import json
import os
import socketserver
import sys
import threading
import time
import zlib

LEASE_SECONDS = 2
generator = os.environ["GENERATOR"]
objects, leases, lock = {}, {}, threading.Lock()


class Refused(Exception):
    pass


def append(log, changes):
    text = json.dumps(changes).encode()
    line = b"%08x %s\n" % (zlib.crc32(text), text)
    if os.write(log, line) < len(line):
        raise OSError("short write")
    os.fsync(log)


def recover():
    """Loads the log and rewrites it: after a failed fsync, cached pages may not be on the disk."""
    try:
        with open("log", "rb") as file:
            lines = file.read().split(b"\n")
    except FileNotFoundError:
        lines = []
    for line in lines:
        if line[:9] != b"%08x " % zlib.crc32(line[9:]):
            break
        objects.update(json.loads(line[9:]))
    log = os.open("new", os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    append(log, objects)
    os.rename("new", "log")
    os.fsync(os.open(".", os.O_RDONLY))
    return log


def perform(changes, f, key, value):
    key = "0" if generator in ("bank", "unique-ids") else str(key)
    items = changes.get(key, objects.get(key, []))
    if f == "setup":
        changes.update({key: value} if generator == "bank" and not items else {})
    elif f == "txn":
        for step in value:
            result = perform(changes, *step)
            step[2] = result if step[0] == "r" else step[2]
        return value
    elif f in ("read", "r"):
        if generator in ("set", "list-append", "bank"):
            return items
        return sum(items) if generator == "counter" else (items or [None])[-1]
    elif f == "transfer":
        if value["amount"] > items[value["from"]]:
            raise Refused
        changes[key] = balances = list(items)
        balances[value["from"]] -= value["amount"]
        balances[value["to"]] += value["amount"]
    elif f == "dequeue":
        changes[key] = items[1:]
        return items[0] if items else None
    elif f == "poll":
        return [record for record in enumerate(items, 1) if record[0] >= value]
    elif f == "cas":
        return items[-1:] == value[:1] and bool(perform(changes, "write", key, value[1]))
    elif f in ("acquire", "generate"):
        # After a restart, any lock may still be held.
        if f == "acquire" and time.monotonic() < leases.get(key, started + LEASE_SECONDS * bool(items)):
            raise Refused
        changes[key] = [sum(items) + 1]
        leases[key] = float("inf")
        return changes[key][0]
    elif f == "release":
        leases.update({key: 0} if items == [value] else {})
    else:
        changes[key] = [*items, value]
        return len(items) + 1
    return None


def commit(request):
    changes = {}
    result = perform(changes, *request)
    try:
        if changes:
            append(log, changes)
    except OSError:
        os._exit(1)
    objects.update(changes)
    leases.update({key: time.monotonic() + LEASE_SECONDS for key in changes})
    return result


class Connection(socketserver.StreamRequestHandler):
    disable_nagle_algorithm = True

    def handle(self):
        try:
            while self.rfile.readline():
                headers = dict(line.lower().split(b":", 1) for line in iter(self.rfile.readline, b"\r\n"))
                request = json.loads(self.rfile.read(int(headers[b"content-length"])))
                try:
                    with lock:
                        status, body = 200, json.dumps({"value": commit(request)}).encode()
                except Refused:
                    status, body = 409, b""
                self.wfile.write(b"HTTP/1.1 %d -\r\ncontent-length: %d\r\n\r\n%s" % (status, len(body), body))
        except (OSError, ValueError, KeyError):
            pass  # The connection broke.


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, request_queue_size = True, 128


try:
    log = recover()
except OSError as error:
    sys.exit(f"cannot recover: {error}")
started = time.monotonic()
Server(("", 8000), Connection).serve_forever()

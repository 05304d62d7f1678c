"""chaosrun's SDK for Python 3.8 and later: assertions, events, histories and random numbers.

    import chaosrun

    chaosrun.setup_complete()
    chaosrun.always(balance >= 0, "no account is overdrawn", {"balance": balance})
    with chaosrun.Operation("kv", process, "read", key) as read:
        read.ok(database.get(key))

Outside chaosrun, messages are discarded and random numbers come from the operating system.

SPDX-License-Identifier: Apache-2.0 OR MIT
"""

from __future__ import annotations

import collections
import ctypes
import json
import mmap
import os
import random as _random
import struct
import sys

_SEND, _RANDOM = 2, 3
_HEADER = struct.Struct("<4sHHIIQ")
_MAX_DETAILS = 32 * 1024

IN_CHAOSRUN = os.path.exists("/run/chaosrun/sdk")

if IN_CHAOSRUN:
    # A hypercall is timestamped at once, which histories need; a line in a pipe is not.
    _code = mmap.mmap(-1, mmap.PAGESIZE, prot=mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC)
    _code.write(bytes.fromhex("66ba5001 31c0 ef c3"))  # mov dx, 0x150; xor eax, eax; out dx, eax; ret
    _hypercall = ctypes.PYFUNCTYPE(None, ctypes.c_void_p)(ctypes.addressof(ctypes.c_char.from_buffer(_code)))


def _call(op: int, payload: bytes) -> int:
    # Writing the block again maps any page that the kernel has taken away.
    for _ in range(8):
        block = ctypes.create_string_buffer(_HEADER.pack(b"CRK1", op, 1, 0, len(payload), 0) + payload)
        _hypercall(block)
        *_, status, _, reply = _HEADER.unpack_from(block)
        if status:
            return int(reply)
    raise OSError("chaosrun did not answer a hypercall")


def _encode(field: int | str) -> bytes:
    if isinstance(field, str):
        text = field.encode(errors="backslashreplace")
        return _encode(len(text)) + text
    return bytes([field]) if field < 128 else bytes([field & 127 | 128]) + _encode(field >> 7)


def _send(*fields: int | str) -> None:
    if IN_CHAOSRUN:
        _call(_SEND, b"".join(map(_encode, (os.getpid(), *fields))))


def _details(details: object) -> str:
    try:
        text = json.dumps(details, default=repr, allow_nan=False)
    except (TypeError, ValueError):
        text = json.dumps(repr(details))
    return text if len(text) <= _MAX_DETAILS else json.dumps(f"{len(text)} bytes were too long")


_counts: collections.Counter[tuple[int, str, bool]] = collections.Counter()


def _assert(kind: int, condition: bool, message: str, details: object) -> None:
    _counts[kind, message, condition] += 1
    if _counts[kind, message, condition] <= (1 if condition else 8):
        caller = sys._getframe(2)
        site = (kind, message, caller.f_code.co_filename, caller.f_code.co_name, caller.f_lineno, 0)
        _send(1, *site, condition, _details(details))


def always(condition: object, message: str, details: object = None) -> None:
    """Asserts that the condition is true every time."""
    _assert(0, bool(condition), message, details)


def sometimes(condition: object, message: str, details: object = None) -> None:
    """Asserts that the condition is true at least once."""
    _assert(2, bool(condition), message, details)


def reachable(message: str, details: object = None) -> None:
    """Reports that this line ran, for the scenario's `reachable` property."""
    _assert(3, True, message, details)


def unreachable(message: str, details: object = None) -> None:
    """Asserts that this line never runs."""
    _assert(4, False, message, details)


def setup_complete(details: object = None) -> None:
    """Reports that the program is ready to be tested."""
    _send(2, _details(details))


def send_event(name: str, details: object = None) -> None:
    """Sends an event that can trigger faults."""
    _send(3, name, _details(details))


def publish(key: str, value: int | str) -> None:
    """Publishes a value for properties such as `progress` and `monotonic`."""
    if isinstance(value, str):
        _send(4, key, 2, value)
    elif value < 0:
        _send(4, key, 0, -2 * value - 1)
    else:
        _send(4, key, 1, value)


class Operation:
    """Records an operation in a history. Its outcome is unknown unless `ok` or `fail` is called."""

    def __init__(self, history: str, process: int, f: str, key: object = None, value: object = None) -> None:
        self._client = (history, process)
        self._target: tuple[int | str, ...] = (f, 0) if key is None else (f, 1, str(key))
        self._record(0, value)

    def _record(self, op: int, value: object) -> None:
        _send(5, *self._client, op, *self._target, json.dumps(value, separators=(",", ":")))
        self._is_open = op == 0

    def ok(self, result: object = None) -> None:
        """Records that the operation took effect."""
        self._record(1, result)

    def fail(self) -> None:
        """Records that the operation did not take effect and never will."""
        self._record(2, None)

    def __enter__(self) -> Operation:
        return self

    def __exit__(self, *_: object) -> None:
        if self._is_open:
            self._record(3, None)


class _TapeRandom(_random.SystemRandom):
    def getrandbits(self, k: int, /) -> int:
        return sum(_call(_RANDOM, b"") << shift for shift in range(0, k, 64)) >> (-k % 64)

    def random(self) -> float:
        return self.getrandbits(53) / (1 << 53)

    def randbytes(self, n: int) -> bytes:
        return self.getrandbits(8 * n).to_bytes(n, "little")


#: A `random.Random` whose numbers the seed decides and a search can vary.
random: _random.Random = _TapeRandom() if IN_CHAOSRUN else _random.SystemRandom()

import json
import os
import sqlite3
import sys
from typing import Any

SAVEPOINT = 4
db = sqlite3.connect("/data/sets.db", isolation_level=None, timeout=1)


def add(op: dict[str, Any]) -> None:
    with db:
        db.execute("begin immediate")
        if op.get("choice", 0) & SAVEPOINT:
            db.execute("savepoint s")
            db.execute("update sets set value = -value, padding = randomblob(9000) where key = :key", op)
            db.execute("rollback to s")
        db.execute("insert into sets values (:key, :value, randomblob(:padding))", op)


def perform(op: dict[str, Any]) -> object:
    pages = os.environ.get("PAGES", "1000")
    db.execute(f"pragma synchronous={os.environ['SYNCHRONOUS']}")
    db.executescript(f"pragma cache_size={pages}; pragma wal_autocheckpoint={pages}")
    match op["f"]:
        case "setup":
            db.execute("pragma journal_mode=wal")
            db.execute("create table if not exists sets (key, value, padding, primary key (key, value))")
        case "add":
            add(op)
        case "read":
            return [row[0] for row in db.execute("select value from sets where key = :key", op)]
        case "checkpoint":
            mode = ["passive", "passive", "full", "restart", "truncate"][op["value"] % 5]
            return f"busy, logged, copied: {db.execute(f'pragma wal_checkpoint({mode})').fetchone()}"
        case "vacuum":
            db.execute("vacuum")
        case "build-index":
            db.executescript("drop index if exists by_value; create index by_value on sets (value)")
        case "backup":
            db.backup(sqlite3.connect(":memory:"))
        case "check" if (found := db.execute("pragma integrity_check").fetchone()[0]) != "ok":
            raise sqlite3.DatabaseError(found)
    return None


for line in sys.stdin:
    op = json.loads(line)
    try:
        print(json.dumps({"type": "ok", "value": perform(op)}))
    except sqlite3.Error as error:
        # Damage is a plain DatabaseError, and a busy or failing disk one of its subclasses.
        is_damage = op["f"] == "check" and type(error) is sqlite3.DatabaseError
        print(json.dumps({"type": "fail" if is_damage else "info", "error": str(error)}))

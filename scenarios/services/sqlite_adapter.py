import json
import os
import sqlite3
import sys

db = sqlite3.connect("/data/sets.db", isolation_level=None)
for line in sys.stdin:
    op, value = json.loads(line), None
    try:
        db.execute(f"pragma synchronous={os.environ['SYNCHRONOUS']}")
        if op["f"] == "setup":
            db.execute("pragma journal_mode=wal")
            db.execute("create table if not exists sets (key, value, padding, primary key (key, value))")
        elif op["f"] == "add":
            db.execute("insert into sets values (:key, :value, zeroblob(:padding))", op)
        elif op["f"] == "read":
            value = [row[0] for row in db.execute("select value from sets where key = :key", op)]
        print(json.dumps({"type": "ok", "value": value}))
    except sqlite3.Error as error:
        print(json.dumps({"type": "info", "error": str(error)}))

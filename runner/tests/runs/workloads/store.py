"""An adapter for every generator, whose data is in a file. $BUG plants a bug."""

import fcntl
import json
import os
import sys

generator, bug, server = os.environ["GENERATOR"], os.environ.get("BUG"), sys.argv[1]
path = f"/tmp/{generator}-{server if bug == 'unreplicated' else ''}"


def perform(objects, f, key, value):
    items = objects.setdefault(str(key), [])
    if f == "txn":
        for step in value:
            step[2] = perform(objects, *step) if step[0] == "r" else perform(objects, *step) and step[2]
        return value
    if f in ("read", "r"):
        if generator in ("set", "list-append"):
            return list(items)
        return sum(items) if generator == "counter" else (items or [None])[-1]
    if f == "transfer":
        balances = items[-1]
        amount = min(value["amount"], balances[value["from"]])
        balances[value["from"]] -= amount
        balances[value["to"]] += 0 if bug == "forgets" else amount
        return None
    if f == "dequeue":
        return items.pop(0) if items else None
    if f == "poll":
        return [record for record in enumerate(items, 1) if record[0] >= value]
    if f == "cas":
        return items[-1:] == value[:1] and bool(perform(objects, "write", key, value[1]))
    if f != "release":
        items.append(value)
    return len(items)


for count, line in enumerate(sys.stdin, 1):
    op = json.loads(line)
    if bug == "logs":
        print("connected")
    if bug == "raises" and op["f"] == "add":
        raise RuntimeError("planted")
    if bug == "read-only" and op["f"] == "add":
        print(json.dumps({"type": "fail", "error": "the disk is read-only"}))
        continue
    with open(path, "a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        objects = json.loads(file.read() or "{}")
        result = perform(objects, op["f"], op["key"], op["value"])
        if bug != "forgets" or count % 3:
            file.truncate(0)
            file.write(json.dumps(objects))
    print(json.dumps({"type": "ok", "value": result}))

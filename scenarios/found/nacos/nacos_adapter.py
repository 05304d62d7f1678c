#!/usr/bin/python3
"""Performs the operations of the workload `set` on Nacos. A set is a group of configurations."""

import json
import sys
from http.client import HTTPConnection, HTTPException
from urllib.parse import urlencode

server = HTTPConnection(sys.argv[1], 8848, timeout=5)


def call(method: str, **parameters: object) -> bytes:
    server.request(method, f"/nacos/v1/cs/configs?{urlencode(parameters)}")
    response = server.getresponse()
    body = response.read()
    if response.status != 200:
        raise HTTPException(f"{response.status}: {body.decode()}")
    return body


for line in sys.stdin:
    op = json.loads(line)
    group, value, outcome = f"set{op['key']}", None, "fail"
    try:
        if server.sock is None:
            server.connect()
        if op["f"] == "read":
            page = json.loads(call("GET", search="accurate", group=group, pageNo=1, pageSize=1000))
            value = [item["dataId"] for item in page["pageItems"]]
        else:
            outcome = "info"
            if call("POST", group=group, dataId=op["value"], content="x" * (op["padding"] + 1)) != b"true":
                raise HTTPException("the answer is not `true`")
        print(json.dumps({"type": "ok", "value": value}))
    except (OSError, HTTPException) as error:
        server.close()
        print(json.dumps({"type": outcome, "error": repr(error)}))

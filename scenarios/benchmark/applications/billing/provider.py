"""Stands in for a payment provider. It makes one charge for each idempotency key."""

import json
import os
import sys
import threading

import web

os.chdir(sys.argv[1])
directory = os.open(".", os.O_RDONLY)
lock = threading.Lock()


class Provider(web.Handler):
    def do_POST(self) -> None:
        charge = self.body()
        if charge["card"] == "expired":
            return self.reply(402)
        with lock:
            with open("new", "w") as file:
                json.dump(charge, file)
                file.flush()
                os.fsync(file.fileno())
            os.replace("new", f"{self.headers['Idempotency-Key'].encode().hex()}.json")
            os.fsync(directory)
        self.reply(201)

    def do_GET(self) -> None:
        charges = []
        with lock:
            for name in os.listdir():
                if name.endswith(".json"):
                    with open(name) as file:
                        charges.append(json.load(file))
        self.reply(200, charges)


web.Server(("", 8001), Provider).serve_forever()

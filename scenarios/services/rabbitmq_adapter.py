"""Performs the operations of the `queue` workload on RabbitMQ."""

import json
import os
import sys

import pika  # type: ignore[import-untyped, import-not-found, unused-ignore]

channel = None
for line in sys.stdin:
    op = json.loads(line)
    queue, value, outcome = f"queue{op['key'] or 0}", None, "fail"
    try:
        if channel is None:
            channel = pika.BlockingConnection(pika.ConnectionParameters(sys.argv[1])).channel()
            channel.confirm_delivery()
        channel.queue_declare(queue, durable=True, arguments={"x-queue-type": os.environ["QUEUE"]})
        outcome = "info"
        if op["f"] == "enqueue":
            channel.basic_publish("", queue, str(op["value"]), pika.BasicProperties(delivery_mode=2))
        elif op["f"] == "dequeue":
            value = json.loads(channel.basic_get(queue, auto_ack=True)[2] or "null")
        print(json.dumps({"type": "ok", "value": value}))
    except (OSError, pika.exceptions.AMQPError) as error:
        channel = None
        print(json.dumps({"type": outcome, "error": repr(error)}))

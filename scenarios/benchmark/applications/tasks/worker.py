"""Renders queued photos into their albums, one at a time."""

import json
import os
import signal
import threading
import time

import redis

from store import client

# Keys: the lock, the album and the list of running tasks. Arguments: the token, the page and the task.
finish = client.register_script("""
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return end
if redis.call('LREM', KEYS[3], 1, ARGV[3]) == 1 then redis.call('SET', KEYS[2], ARGV[2]) end
redis.call('DEL', KEYS[1])
""")
move = client.register_script("""
if redis.call('LREM', KEYS[1], 1, ARGV[1]) == 1 then redis.call('RPUSH', KEYS[2], ARGV[1]) end
""")
stopping = threading.Event()


def render(page: list[str], photo: str) -> list[str]:
    if not photo.endswith(".jpg"):
        raise ValueError(f"{photo} is not a photo")
    print(f"rendering {photo}")
    time.sleep(0.2)  # Stands in for the image processing.
    return [*page, photo]


def run(message: str) -> None:
    task = json.loads(message)
    lock, album, token = f"lock:{task['album']}", f"album:{task['album']}", os.urandom(8).hex()
    while not client.set(lock, token, nx=True, ex=3):
        time.sleep(0.2)
    page = json.loads(client.get(album) or "[]")
    try:
        page = render(page, task["photo"])
    except Exception as error:
        print(f"task {task['id']} has failed: {error!r}")
        move(["running", "failed"], [message])
    finish([lock, album, "running"], [token, json.dumps(page), message])


def requeue_abandoned() -> None:
    """Queues the tasks again that have been running for a whole round."""
    before: set[str] = set()
    while not stopping.wait(10):
        try:
            running = set(client.lrange("running", 0, -1))
            for message in sorted(running & before):
                move(["running", "queue"], [message])
            before = running - before
        except redis.RedisError as error:
            print(f"cannot requeue: {error!r}")


def stop(*_: object) -> None:
    stopping.set()


signal.signal(signal.SIGTERM, stop)
threading.Thread(target=requeue_abandoned, daemon=True).start()
while not stopping.is_set():
    try:
        if message := client.brpoplpush("queue", "running", timeout=2):
            run(message)
    except redis.RedisError as error:
        print(f"redis: {error!r}")
        time.sleep(1)

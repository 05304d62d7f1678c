"""The connection to Redis.

A task is in one of the lists `queue`, `running` and `failed`. `album:NAME` has the page of an album as JSON,
and `lock:NAME` the token of the worker that is changing it.
"""

import os

import redis

client = redis.Redis.from_url(
    os.environ["REDIS_URL"],
    decode_responses=True,
    socket_connect_timeout=3,
    socket_timeout=3,
)

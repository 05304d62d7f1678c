# mypy: disable-error-code="import-not-found, misc"
"""The ledger of `api.py` in Redis."""

from redis import Redis

# Without a timeout, a client would wait for ever for a server that has lost power.
URL = "redis://db?socket_timeout=10&socket_connect_timeout=2"


class RedisLedger:
    def __init__(self) -> None:
        self.redis = Redis.from_url("redis://db?socket_timeout=1")

    def add(self, state: str, key: int, value: int) -> None:
        self.redis.sadd(f"{state}:{key}", value)

    def values(self, state: str, key: int) -> list[int]:
        return [int(value) for value in self.redis.smembers(f"{state}:{key}")]

# mypy: disable-error-code="import-not-found, misc"
"""Accepts jobs for arq. Only app2 runs a worker, because a worker exits at a broken connection."""

import asyncio
import logging
import os
import sys

import api
from arq.connections import ArqRedis
from arq.worker import Worker
from redis_ledger import URL, RedisLedger

logging.basicConfig(level=logging.WARNING)
ledger = RedisLedger()


async def job(_context: object, key: int, value: int) -> None:
    await asyncio.to_thread(api.work, ledger, key, value)


async def main() -> None:
    redis = ArqRedis.from_url(URL)

    async def enqueue(key: int, value: int) -> None:
        queued = await redis.enqueue_job("job", key, value)
        if queued is None and "DISTRUST_NONE" in os.environ:
            raise ConnectionError("the job may not be queued")

    api.serve_beside_loop(ledger, enqueue)
    if sys.argv[1] == "app2":
        await Worker([job], redis_pool=redis).async_run()
    await asyncio.Event().wait()


asyncio.run(main())

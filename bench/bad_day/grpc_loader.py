"""A program that sends concurrent Puts with grpcio. It accepts the arguments of `load` as JSON, and prints the count of each outcome."""

import asyncio
import json
import random
import sys
from collections import Counter
from contextlib import AsyncExitStack
from time import monotonic

import grpc
from etcd3.etcdrpc import KVStub, PutRequest

# Without a local pool, all channels would share one connection.
CHANNEL_OPTIONS = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_retries", 0), ("grpc.enable_http_proxy", 0)]
TIMEOUT_SECONDS = 60


async def load(*, address: str, connections: int, calls_each: int, value_bytes: int, total_bytes: int, seconds: float) -> Counter[str]:
    outcomes = Counter[str]()
    numbers = iter(range(total_bytes // value_bytes))
    end = monotonic() + seconds

    async def work(stub: KVStub) -> None:
        for number in numbers:
            if monotonic() >= end:
                return
            try:
                await stub.Put(PutRequest(key=b"noisy/%d" % number, value=random.randbytes(value_bytes)), timeout=TIMEOUT_SECONDS)
                outcomes["OK"] += 1
            except grpc.aio.AioRpcError as error:
                outcomes[f"{error.code().name} {error.details()}"] += 1

    async with AsyncExitStack() as channels:
        stubs = [KVStub(await channels.enter_async_context(grpc.aio.insecure_channel(address, CHANNEL_OPTIONS))) for _ in range(connections)]
        await asyncio.gather(*(work(stub) for stub in stubs * calls_each))
    return outcomes


if __name__ == "__main__":
    print(json.dumps(asyncio.run(load(**json.loads(sys.argv[1])))))

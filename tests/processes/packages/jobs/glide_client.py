"""Stores names with Valkey Glide's standalone client in its default discovery mode. `any_node.py` describes the protocol."""

import asyncio
import sys

import glide


async def main():
    host, port = sys.argv[1].split(":")
    settings = glide.GlideClientConfiguration([glide.NodeAddress(host, int(port))], request_timeout=10_000)
    client = await glide.GlideClient.create(settings)
    while name := (await asyncio.to_thread(sys.stdin.readline)).strip():
        while True:
            try:
                await client.sadd("glide", [name])
                names = [it.decode() for it in await client.smembers("glide")]
                break
            except glide.RequestError as error:
                print("retrying:", repr(error), flush=True)
                await asyncio.sleep(0.2)
        print("stored:", *sorted(names), flush=True)


asyncio.run(main())

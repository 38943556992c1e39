"""Runs the `quorate` commands of an operator. On a control, these functions do nothing."""

import asyncio
import json
import re
import subprocess

from . import HOST
from .clients import fetch
from .server import Server
from .stores import Quorate, Store

# Matches an output line that mentions the ACL user `noisy`, unless the line reports a passed check.
NOISY_USER = "(?m)^(?!.*  ok  ).*noisy"


async def operate(store: Store, *words: str) -> str:
    """Returns the command's standard output, and records all output and the exit code in the transcript."""
    if not isinstance(store, Quorate):
        return ""
    command = [store.options.binary, *words, "--addr", f"{HOST}:{store.leader.port}"]
    try:
        done = await asyncio.to_thread(subprocess.run, command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60)
    except subprocess.TimeoutExpired as error:
        raise TimeoutError(error) from error
    store.results.transcript.append(f"$ quorate {' '.join(words)}  # exit code {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


async def split_off_noisy(store: Store) -> None:
    """Moves the noisy user's keys to a shard of their own."""
    if isinstance(store, Quorate):
        await operate(store, "shard", "split", "--prefix", "noisy:", "--watch", "1s", "--force", "--yes")


async def diagnose(store: Store, culprit: str = NOISY_USER, after: float = 4) -> None:
    """Requires that the output of `quorate doctor` matches the pattern `culprit`, `after` seconds from now."""
    await asyncio.sleep(after)
    if isinstance(store, Quorate):
        is_named = re.search(culprit, await operate(store, "doctor")) is not None
        store.results.limit("doctor names the culprit", is_named, least=1)
    if store.options.verbose:
        await asyncio.gather(operate(store, "slowlog", "--by", "client"), operate(store, "clients", "--by", "client"))


async def follower_of_noisy_shard(store: Store) -> Server | None:
    """One of the victim's nodes that does not lead the noisy user's shard, or None while the shard has no leader."""
    for shard in json.loads(await fetch(store.leader.port, "/v1/cluster"))["shards"]:
        if "noisy:" in shard["namespace_label"] and shard["leader"]:
            return store.nodes[0] if store.nodes[1].name == shard["leader"] else store.nodes[1]
    return None

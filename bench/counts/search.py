"""Instructions to find one thread's latest LangGraph checkpoint, in a large index relative to an index of a hundredth of its size."""

import json
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from kit.node import Node
from kit.polling import until
from kit.resp import Resp

from . import Row, callgrind
from .instructions import SLOWDOWN
from .nodes import DEADLINE_SECONDS, metric, pipeline

DOCUMENTS, SIZE_RATIO, LIMIT = 1_000_000, 100, 2
CHECKPOINTS_PER_THREAD = 10
RUNS, SEARCHES_PER_RUN = 3, 20
BATCH = 500
PREPARATION_SECONDS = 900
FLAGS = ["--engine=memory", "--max-memory=8gb"]
TAG = "TAG SEPARATOR ,"
FIELDS = {"thread_id": TAG, "run_id": TAG, "checkpoint_ns": TAG, "checkpoint_id": TAG, "parent_checkpoint_id": TAG,
          "checkpoint_ts": "NUMERIC", "source": TAG, "step": "NUMERIC", "has_writes": TAG}
OPTIONS = ("RETURN 7 thread_id checkpoint_ns checkpoint_id parent_checkpoint_id $.checkpoint $.metadata has_writes "
           "SORTBY checkpoint_id DESC DIALECT 2 LIMIT 0 1")


def key(number: int) -> bytes:
    return b"checkpoint:t%07d:__empty__:%036d" % (number // CHECKPOINTS_PER_THREAD, number)


def checkpoint(number: int) -> str:
    thread, step = divmod(number, CHECKPOINTS_PER_THREAD)
    return json.dumps({"thread_id": f"t{thread:07}", "run_id": "", "checkpoint_ns": "__empty__", "checkpoint_id": f"{number:036}",
                       "parent_checkpoint_id": f"{number - 1:036}" if step else "", "checkpoint_ts": 1.8e12 + number,
                       "checkpoint": {"channel_values": {"turn": step}}, "metadata": "{}", "has_writes": False, "source": "loop", "step": step})


def await_index(link: Any, name: str) -> None:
    def is_complete() -> bool:
        info = link.must("FT.INFO", name)
        return info[info.index("indexing") + 1] == 0
    until("the index is complete", is_complete, PREPARATION_SECONDS)


def force_snapshot(node: Any, link: Any) -> None:
    """Grows the log until a snapshot contains the index, so that a restart does not repeat the indexing."""
    applied = metric(node, "applied_index")

    def is_in_snapshot() -> bool:
        link.must("DEL", *[bytes(60_000)] * 64)
        return metric(node, "snapshot_index") >= applied
    until("a snapshot contains the index", is_in_snapshot, PREPARATION_SECONDS)


def prepare(binary: str, data: Path, documents: int) -> None:
    """Fills a data directory without valgrind."""
    node = Node(binary, "n1", str(data), *FLAGS, "--snapshot-log-size=16mb").start("--bootstrap=true")
    try:
        link = node.ready().resp()
        for first in range(0, documents, BATCH):
            pipeline(link, [["JSON.SET", key(number), "$", checkpoint(number)] for number in range(documents)[first:first + BATCH]], BATCH)
        schema = " ".join(f"$.{name} AS {name} {kind}" for name, kind in FIELDS.items())
        link.must(*f"FT.CREATE checkpoint ON JSON PREFIX 1 checkpoint: SCORE 1.0 SCHEMA {schema}".split())
        await_index(link, "checkpoint")
        force_snapshot(node, link)
    finally:
        node.kill()


def instructions(binary: str, work: Path, documents: int) -> float:
    data = Path(tempfile.mkdtemp(dir=work), "data")
    prepare(binary, data, documents)
    with callgrind.running(binary, work, "--tick-ms=5", *FLAGS, slowdown=SLOWDOWN, data=data, ready_seconds=PREPARATION_SECONDS) as node:
        link = Resp(node.port, DEADLINE_SECONDS)

        def search_threads() -> None:
            for number in range(SEARCHES_PER_RUN):
                thread = number * (documents // CHECKPOINTS_PER_THREAD) // SEARCHES_PER_RUN
                reply = link.must("FT.SEARCH", "checkpoint", f"@thread_id:{{t{thread:07}}}", *OPTIONS.split())
                assert reply[:2] == [CHECKPOINTS_PER_THREAD, key((thread + 1) * CHECKPOINTS_PER_THREAD - 1)], reply

        search_threads()
        node.control("instrumentation", "on")
        return min(sum(node.instructions(1, search_threads)) for _ in range(RUNS)) / SEARCHES_PER_RUN


def count(binary: str, work: Path, size: int = DOCUMENTS) -> Iterator[Row]:
    counts = []
    for documents in size // SIZE_RATIO, size:
        counts.append(instructions(binary, work, documents))
        yield f"the latest checkpoint among {documents:,}: thousand instructions", counts[-1] / 1000, None
    yield "the latest checkpoint: instructions, large index to small index", counts[1] / counts[0], LIMIT

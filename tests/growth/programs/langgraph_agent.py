"""A LangGraph agent that counts its turns until standard input closes, and then verifies every acknowledged checkpoint."""

import os
import select
import sys
from typing import Any, TypedDict

from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph
from redis import RedisError
from redisvl.exceptions import RedisVLError

THREAD = {"thread_id": "agent-1", "checkpoint_ns": ""}
PAUSE_SECONDS = 0.01
# The channel values of each acknowledged checkpoint, by checkpoint ID.
ACKNOWLEDGED: dict[str, dict[str, Any]] = {}


class Turns(TypedDict, total=False):
    planned: int
    completed: int


class RecordingSaver(RedisSaver):
    """Records which checkpoints the package has saved, without changing the commands that it sends."""

    def put(self, config: Any, checkpoint: Any, metadata: Any, new_versions: Any) -> Any:
        saved = super().put(config, checkpoint, metadata, new_versions)
        ACKNOWLEDGED[checkpoint["id"]] = dict(checkpoint["channel_values"])
        return saved


def take_turns(saver: RedisSaver) -> None:
    plan = lambda state: {"planned": state.get("completed", 0) + 1}
    act = lambda state: {"completed": state["planned"]}
    graph = StateGraph(Turns).add_sequence([("plan", plan), ("act", act)]).add_edge(START, "plan").compile(saver)
    previous, failures = 0, 0
    while not select.select([sys.stdin], [], [], PAUSE_SECONDS)[0]:
        try:
            turn = graph.invoke({}, {"configurable": THREAD}, durability="sync")["completed"]
        except (RedisError, RedisVLError) as error:
            print(f"retrying after {error!r}")
            failures += 1
            continue
        # The outcome of a failed turn is unknown, so each failure may have advanced the count.
        assert previous < turn <= previous + 1 + failures, f"turn {turn} follows turn {previous} after {failures} failures"
        previous, failures = turn, 0
        print(f"done {turn}")


def verify(saver: RedisSaver) -> None:
    """Reads each checkpoint both by its key and through the index."""
    history = {it.checkpoint["id"]: it for it in saver.list({"configurable": THREAD})}
    for checkpoint_id, values in ACKNOWLEDGED.items():
        by_key = saver.get_tuple({"configurable": {**THREAD, "checkpoint_id": checkpoint_id}})
        for command, saved in [("JSON.GET", by_key), ("FT.SEARCH", history.get(checkpoint_id))]:
            found = saved.checkpoint["channel_values"] if saved else None
            assert found == values, f"{command} returns {found} for the acknowledged checkpoint {checkpoint_id}, expected {values}"
    assert ACKNOWLEDGED, "the agent has recorded no checkpoint"
    print(f"LangGraph has kept all {len(ACKNOWLEDGED)} acknowledged checkpoints")


if __name__ == "__main__":
    with RecordingSaver.from_conn_string(os.environ["REDIS_URL"]) as recorder:
        recorder.setup()
        take_turns(recorder)
        verify(recorder)

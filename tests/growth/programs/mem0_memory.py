"""Checks mem0's main paths through a follower. With the argument `turns`, adds and searches memories until standard input closes."""

import json
import os
import random
import re
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from mem0 import Memory
from mem0.exceptions import VectorStoreError
from program_checks import expect, run_cases, turns
from redis import RedisError
from redisvl.exceptions import RedisVLError

FOLLOWER_URL = os.environ["FOLLOWER_URL"]
DIMENSIONS = 32
SYNONYMS = {"kitten": "cat", "voyage": "trip"}
ANN = {"user_id": "u-1"}
BOB = {"user_id": "u-12"}


def embed(text: str) -> list[float]:
    """Only the last word determines the vector, so a case can vary the keywords and the meaning of a text separately."""
    word = re.findall(r"\w+", text)[-1]
    numbers = random.Random(SYNONYMS.get(word, word))
    return [numbers.gauss() for _ in range(DIMENSIONS)]


class FixedModels(BaseHTTPRequestHandler):
    """Replaces OpenAI's API, which is mem0's default provider. The chat model extracts the text that follows `Remember:`."""

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        reply: dict[str, Any]
        if self.path == "/embeddings":
            reply = {"data": [{"index": index, "embedding": embed(text)} for index, text in enumerate(request["input"])]}
        else:
            # The prompt contains earlier messages before the new message.
            fact = re.findall("Remember: (.+)", request["messages"][-1]["content"])[-1]
            reply = {"choices": [{"message": {"role": "assistant", "content": json.dumps({"memory": [{"text": fact}]})}}]}
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(reply).encode())

    def log_message(self, *_: Any, **__: Any) -> None:
        pass


MODELS = ThreadingHTTPServer(("127.0.0.1", 0), FixedModels)


def connect(collection: str, url: str = FOLLOWER_URL) -> Memory:
    models = {"provider": "openai", "config": {"api_key": "unused", "openai_base_url": f"http://127.0.0.1:{MODELS.server_port}"}}
    store = {"provider": "redis", "config": {"redis_url": url, "collection_name": collection, "embedding_model_dims": DIMENSIONS}}
    return Memory.from_config({"llm": models, "embedder": models, "vector_store": store, "history_db_path": ":memory:"})


def remember(memory: Memory, fact: str, user: dict[str, str] = ANN) -> str:
    """Returns the ID of the new memory."""
    [added] = memory.add(f"Remember: {fact}", **user)["results"]
    expect(added["memory"], fact)
    return added["id"]


def texts(reply: Any) -> list[str]:
    return [it["memory"] for it in reply["results"]]


def mem0_adds_updates_and_deletes_the_memories_of_one_user() -> None:
    # redis-py 8 defaults to RESP3, but mem0's extra `vector-stores` installs redis-py 5, which uses RESP2.
    for collection, options in [("resp3", ""), ("resp2", "?protocol=2")]:
        memory = connect(collection, FOLLOWER_URL + options)
        cat, car = remember(memory, "Has a cat"), remember(memory, "Drives a car")
        remember(memory, "Wants a kitten", BOB)
        # mem0 recognizes the duplicate among the results of a vector search.
        expect(texts(memory.add("Remember: Has a cat", **ANN)), [])
        expect(texts(memory.search("kitten", filters=ANN, threshold=0.9)), ["Has a cat"])
        memory.update(car, "Rides a bicycle")
        expect(memory.get(car)["memory"], "Rides a bicycle")
        expect(texts(memory.search("bicycle", filters=ANN, threshold=0.9)), ["Rides a bicycle"])
        expect(texts(memory.search("car", filters=ANN, threshold=0.9)), [])
        memory.delete(cat)
        expect(texts(memory.get_all(filters=ANN)), ["Rides a bicycle"])
        memory.delete_all(**ANN)
        expect([texts(memory.get_all(filters=user)) for user in [ANN, BOB]], [[], ["Wants a kitten"]])
        memory.reset()
        expect(texts(memory.get_all(filters=BOB)), [])


def mem0_prefers_the_memory_with_the_keyword() -> None:
    memory = connect("keywords")
    # All these memories have the same vector.
    facts = {"österreich": "Österreich was the best trip", "running": "Runs on every trip", "Who lost the men's jacket": "Lost a jacket on a trip"}
    for fact in facts.values():
        remember(memory, fact)
    for words, fact in facts.items():
        first, second = memory.search(f"{words} voyage", filters=ANN, top_k=2)["results"]
        expect(first["memory"], fact)
        assert first["score"] > second["score"], f"{first} must have a higher score than {second}"


def mem0_receives_the_best_keyword_matches_first() -> None:
    memory = connect("ranks")
    ranked = ["Likes green tea", "Likes green apples", "Likes tea", "Likes tea with milk, honey, lemon, ginger and mint"]
    for fact in [*ranked, *(f"Bought tea in shop {number} last winter" for number in range(8))]:
        remember(memory, fact)
    # `Memory.search` uses only the set of the best 60 matches, so the order is visible only in the vector store.
    found = [it.payload["data"] for it in memory.vector_store.keyword_search("green tea", top_k=20, filters=ANN)]
    expect((len(found), found[:3], found[-1]), (12, ranked[:3], ranked[-1]))


def mem0_searches_immediately_after_a_restart() -> None:
    facts = [f"Expects parcel p{number}" for number in range(2000)]
    payloads = [{"data": fact, **ANN} for fact in facts]
    connect("restart").vector_store.insert([embed(fact) for fact in facts], payloads, [str(number) for number in range(len(facts))])
    # Each new instance drops the index and creates it again, but does not wait for the build.
    memory = connect("restart")
    expect(texts(memory.search("p999", filters=ANN, top_k=1)), [facts[999]])
    expect(sorted(texts(memory.get_all(filters=ANN, top_k=len(facts)))), sorted(facts))


CASES = [
    mem0_adds_updates_and_deletes_the_memories_of_one_user,
    mem0_prefers_the_memory_with_the_keyword,
    mem0_receives_the_best_keyword_matches_first,
    mem0_searches_immediately_after_a_restart,
]


def expect_parcel(memory: Memory, turn: int) -> None:
    [found] = memory.search(f"p{turn}", filters=ANN, top_k=1, explain=True)["results"]
    expect(found["memory"], f"Expects parcel p{turn}")
    assert found["score_details"]["bm25_score"] > 0, f"the keyword search has missed {found}"


def take_turns() -> None:
    """Two instances use different nodes. In each turn, one instance adds a memory, and the other instance must find it."""
    memories = [connect("turns", url) for url in [os.environ["REDIS_URL"], FOLLOWER_URL]]
    acknowledged = []
    for turn in turns():
        try:
            remember(memories[turn % 2], f"Expects parcel p{turn}")
            acknowledged.append(turn)
            expect_parcel(memories[1 - turn % 2], turn)
        except (RedisError, RedisVLError, VectorStoreError) as error:
            # The outcome of a failed write is unknown, so the turn is not repeated.
            print(f"turn {turn} has failed: {error!r}")
            continue
        print(f"done {turn}")
    for turn in acknowledged:
        expect_parcel(memories[turn % 2], turn)
    assert acknowledged, "mem0 has added no memory"
    print(f"mem0 has kept all {len(acknowledged)} acknowledged memories")


if __name__ == "__main__":
    threading.Thread(target=MODELS.serve_forever, daemon=True).start()
    if "turns" in sys.argv:
        take_turns()
    else:
        sys.exit(run_cases(CASES))

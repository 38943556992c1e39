"""Checks the main paths of packages that store and search documents. `documents.py` runs this program."""

import operator
import os
import sys
from typing import Annotated, Any, TypedDict

from langchain_core.embeddings import Embeddings
from langchain_redis import RedisChatMessageHistory, RedisVectorStore
from langgraph.checkpoint.redis import RedisSaver
from langgraph.checkpoint.redis.shallow import ShallowRedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore
from langgraph.types import Command, interrupt
from program_checks import expect, run_cases
from redis_om import EmbeddedJsonModel, Field, HashModel, JsonModel, Migrator
from redisvl.extensions.cache.llm import SemanticCache
from redisvl.query.filter import Num, Tag, Text
from redisvl.utils.vectorize import CustomVectorizer

URL = os.environ["REDIS_URL"]
# The cosine distances from "kitten" are 0.04 to "cat", 0.2 to "dog" and 1 to "car".
VECTORS = {"kitten": [0.96, 0.28, 0.0], "cat": [1.0, 0.0, 0.0], "dog": [0.6, 0.8, 0.0], "car": [0.0, 0.0, 1.0]}


class FixedEmbeddings(Embeddings):
    def embed_query(self, text: str) -> list[float]:
        # The packages embed a sample text that is not in VECTORS, to determine the vector dimension.
        return VECTORS.get(text, [-1.0, 0.0, 0.0])

    def embed_documents(self, texts: list[str]) -> list[list[float]]:
        return [self.embed_query(text) for text in texts]


class Conversation(TypedDict):
    lines: Annotated[list[str], operator.add]


def thread(name: str) -> Any:
    return {"configurable": {"thread_id": name}}


def resume_on_new_connection(saver_class: Any, name: str) -> None:
    builder = StateGraph(Conversation).add_edge(START, "draft")
    builder.add_sequence([("draft", lambda _: {"lines": ["draft"]}), ("approve", lambda _: {"lines": [interrupt("send?")]})])
    with saver_class.from_conn_string(URL) as saver:
        saver.setup()
        for each in [name, f"{name}-other"]:
            builder.compile(saver).invoke({"lines": [each]}, thread(each), durability="sync")
    with saver_class.from_conn_string(URL) as saver:
        saver.setup()
        graph = builder.compile(saver)
        expect([it.value for it in graph.get_state(thread(name)).interrupts], ["send?"])
        expect(graph.invoke(Command(resume="oui, à 9 h"), thread(name)), {"lines": [name, "draft", "oui, à 9 h"]})


def the_checkpointer_resumes_a_thread_and_keeps_its_history() -> None:
    resume_on_new_connection(RedisSaver, "full")
    with RedisSaver.from_conn_string(URL) as saver:
        saver.setup()
        steps = lambda name, **options: [it.metadata["step"] for it in saver.list(thread(name), **options)]
        expect(steps("full"), [2, 1, 0, -1])
        expect(steps("full", limit=1), [2])
        expect(steps("full", filter={"source": "input"}), [-1])
        expect(steps("full", filter={"step": 1}), [1])
        saver.delete_thread("full")
        expect(steps("full"), [])
        expect(steps("full-other"), [1, 0, -1])


def the_shallow_checkpointer_resumes_a_thread_and_keeps_one_checkpoint() -> None:
    resume_on_new_connection(ShallowRedisSaver, "shallow")
    with ShallowRedisSaver.from_conn_string(URL) as saver:
        expect([it.metadata["step"] for it in saver.list(thread("shallow"))], [2])


def the_store_finds_only_the_memories_of_one_user() -> None:
    first, second = ("users", "u-1"), ("users", "u-2")
    with RedisStore.from_conn_string(URL, index={"dims": 3, "embed": FixedEmbeddings(), "fields": ["text"]}) as store:
        store.setup()
        for text in ["car", "dog", "cat"]:
            store.put(first, text, {"text": text})
        store.put(second, "cat", {"text": "kitten"})
        store.put(first, "dog", {"text": "dog", "age": 3}, ttl=60)
        expect([it.key for it in store.search(first, filter={"age": 3})], ["dog"])
        expect([(it.key, round(it.score, 3)) for it in store.search(first, query="kitten", limit=2)], [("cat", 0.96), ("dog", 0.8)])
        expect(store.list_namespaces(prefix=("users",)), [first, second])
        store.delete(first, "cat")
        expect(sorted(it.key for it in store.search(first)), ["car", "dog"])
        expect([it.value for it in store.search(second)], [{"text": "kitten"}])


def the_store_gets_an_item_from_a_nested_namespace() -> None:
    # `get` searches for a phrase with escaped punctuation. Redis Stack 7.4 (search 2.10.5) finds nothing, and fails this case.
    with RedisStore.from_conn_string(URL) as store:
        store.setup()
        for team in ["t-1", "t-12"]:
            store.put(("teams", team), "profile", {"name": team})
        expect(getattr(store.get(("teams", "t-1"), "profile"), "value", None), {"name": "t-1"})
        expect(store.get(("teams", "t-2"), "profile"), None)


def the_semantic_cache_answers_only_similar_prompts() -> None:
    vectorizer = CustomVectorizer(FixedEmbeddings().embed_query)
    connect = lambda: SemanticCache(redis_url=URL, vectorizer=vectorizer, ttl=3600, filterable_fields=[{"name": "user", "type": "tag"}])
    connect().store("cat", "meow", filters={"user": "u-1"})
    # The second instance compares its schema with the reply of FT.INFO.
    cache = connect()
    cache.store("dog", "woof", filters={"user": "u-2"})
    responses = lambda prompt, **options: [it["response"] for it in cache.check(prompt, num_results=5, **options)]
    expect(responses("kitten"), ["meow"])
    expect(responses("car"), [])
    expect(responses("kitten", distance_threshold=0.5), ["meow", "woof"])
    expect(responses("kitten", distance_threshold=0.5, filter_expression=Tag("user") == "u-2"), ["woof"])
    cache.delete()
    expect(cache.index.exists(), False)
    expect(connect().check("cat"), [])


def hash_models_are_found_by_tags_ranges_and_stems() -> None:
    class Customer(HashModel, index=True):  # type: ignore[call-arg]
        email: str = Field(index=True)
        age: int = Field(index=True, sortable=True)
        hobby: str = Field(index=True, full_text_search=True)

    Migrator().run()
    for name, age, hobby in [("ann", 41, "running races"), ("bob", 9, "runs daily"), ("eve", 30, "chess")]:
        Customer(pk=name, email=f"{name}@example.com", age=age, hobby=hobby).save()
    names = lambda *conditions: [it.pk for it in Customer.find(*conditions).sort_by("age").all()]
    expect(names(), ["bob", "eve", "ann"])
    expect(names(Customer.email != "eve@example.com", Customer.age > 9), ["ann"])
    expect(names((Customer.age < 30) | (Customer.email == "ann@example.com")), ["bob", "ann"])
    expect(names(Customer.hobby % "run"), ["bob", "ann"])
    Customer.get("bob").update(age=50)
    Customer.find(Customer.age == 30).delete()
    expect(names(), ["ann", "bob"])
    expect(Customer.find().count(), 2)


def json_models_are_found_by_nested_fields_and_arrays() -> None:
    class Address(EmbeddedJsonModel, index=True):  # type: ignore[call-arg]
        city: str = Field(index=True)

    class Shop(JsonModel, index=True):  # type: ignore[call-arg]
        address: Address
        goods: list[str] = Field(index=True)
        rating: float = Field(index=True, sortable=True)

    Migrator().run()
    rows = [("deli", "New York", ["tea", "jam"], 3.5), ("kiosk", "York", ["tea"], 4.5), ("mill", "York", ["flour"], 2.0)]
    Shop.add([Shop(pk=name, address=Address(city=city), goods=goods, rating=rating) for name, city, goods, rating in rows])
    names = lambda *conditions: [it.pk for it in Shop.find(*conditions).sort_by("-rating").all()]
    expect(names(Shop.address.city == "New York"), ["deli"])
    expect(names(operator.lshift(Shop.goods, ["tea"])), ["kiosk", "deli"])
    Shop.get("deli").update(address__city="York")
    expect(names(Shop.address.city == "York", Shop.rating <= 3.5), ["deli", "mill"])
    expect(Shop.find(Shop.rating > 4).only("rating").first().rating, 4.5)
    Shop.delete("kiosk")
    expect(sorted(Shop.all_pks()), ["deli", "mill"])


def the_vector_store_finds_the_nearest_texts() -> None:
    schema = [{"name": "kind", "type": "tag"}, {"name": "weight", "type": "numeric"}]
    metadata = [{"kind": "vehicle", "weight": 900}, {"kind": "pet", "weight": 20}, {"kind": "pet", "weight": 4}]
    for storage in ["hash", "json"]:
        store = RedisVectorStore(FixedEmbeddings(), redis_url=URL, index_name=f"texts_{storage}", storage_type=storage, metadata_schema=schema)
        store.add_texts(["car", "dog", "cat"], metadata, keys=["1", "2", "3"])
        texts = lambda **options: [it.page_content for it in store.similarity_search("kitten", **options)]
        nearest = store.similarity_search_with_score("kitten", k=2)
        expect([(it.page_content, round(distance, 3)) for it, distance in nearest], [("cat", 0.04), ("dog", 0.2)])
        expect(texts(filter=(Tag("kind") == "pet") & (Num("weight") > 4)), ["dog"])
        expect(texts(filter=Text("text") == "car"), ["car"])
        expect([it.page_content for it in store.get_by_ids(["2"])], ["dog"])
        store.delete(["3"])
        expect(texts(), ["dog", "car"])


def the_chat_history_keeps_the_messages_of_each_session_in_order() -> None:
    # The package cannot parse the RESP3 reply of FT.INFO, also with Redis.
    first, second = [RedisChatMessageHistory(name, redis_url=URL, protocol=2) for name in ["s-1", "s-2"]]
    first.add_user_message("Where are my parcels?")
    second.add_user_message("Another parcel")
    first.add_ai_message("In Zürich.")
    expect([it.content for it in first.messages], ["Where are my parcels?", "In Zürich."])
    first.clear()
    expect((len(first), len(second)), (0, 1))


CASES = [
    the_checkpointer_resumes_a_thread_and_keeps_its_history,
    the_shallow_checkpointer_resumes_a_thread_and_keeps_one_checkpoint,
    the_store_finds_only_the_memories_of_one_user,
    the_store_gets_an_item_from_a_nested_namespace,
    the_semantic_cache_answers_only_similar_prompts,
    hash_models_are_found_by_tags_ranges_and_stems,
    json_models_are_found_by_nested_fields_and_arrays,
    the_vector_store_finds_the_nearest_texts,
    the_chat_history_keeps_the_messages_of_each_session_in_order,
]


if __name__ == "__main__":
    sys.exit(run_cases(CASES))

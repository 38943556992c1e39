"""Checks the search commands on three nodes with permissions, RESP3, transactions and scripts, before and after the cluster gets shards."""

import base64
import json
from typing import Any

from kit.cluster import COMMAND_SECONDS_MAX, Cluster
from kit.errors import Dead, Failed
from kit.http import http_
from kit.node import Node
from kit.resp import ReplyError

from . import FLAGS

SEARCH = "FT.SEARCH books @g:{x} NOCONTENT"
FOUND = [1, b"book:1"]


def expect(link: Any, line: str, expected: object) -> None:
    if (reply := link.must(*line.split())) != expected:
        raise Failed(f"{line}: expected {expected!r}, got {reply!r}")


def expect_error(reply: object, text: str) -> None:
    if not (isinstance(reply, ReplyError) and text in reply):
        raise Failed(f"expected an error with `{text}`, got {reply!r}")


def refused(link: Any, line: str, text: str) -> None:
    expect_error(link(*line.split()), text)


def queue(link: Any, *lines: str) -> None:
    expect(link, "MULTI", "OK")
    for line in lines:
        expect(link, line, "QUEUED")


def log_in(node: Node, user: str) -> Any:
    link = node.resp()
    expect(link, f"AUTH {user} secret", "OK")
    return link


def a_user_needs_permission_for_all_keys_of_an_index(node: Node) -> None:
    reader, partial = log_in(node, "reader"), log_in(node, "partial")
    expect(reader, SEARCH, FOUND)
    expect(reader, "FT._LIST", [b"books"])
    refused(reader, "FT.DROPINDEX books DD", "NOPERM")
    refused(reader, "FT.CREATE other PREFIX 1 book: SCHEMA g TAG", "NOPERM")
    expect(partial, "FT._LIST", [])
    refused(partial, SEARCH, "NOPERM")
    refused(partial, "FT.INFO books", "NOPERM")


def http_checks_the_same_permissions(node: Node, is_atomic: bool) -> None:
    body = json.dumps({"commands": [SEARCH.split()], "transaction": is_atomic})
    for user, expected in ("reader", b"book:1"), ("partial", b"all keys of the index"):
        headers = {"Authorization": "Basic " + base64.b64encode(f"{user}:secret".encode()).decode(), "Content-Type": "application/json"}
        if expected not in (response := http_("POST", node.port, "/v1/commands", body, headers).body):
            raise Failed(f"{body} as {user}: expected {expected!r}, got {response!r}")


def a_transaction_checks_the_same_permissions(node: Node) -> None:
    reader, partial = log_in(node, "reader"), log_in(node, "partial")
    queue(reader, SEARCH)
    expect(reader, "EXEC", [FOUND])
    for link, line in (partial, SEARCH), (reader, "FT.DROPINDEX books DD"):
        queue(link, line)
        expect_error(link.must("EXEC")[0], "NOPERM")


def resp3_replies_are_maps_and_sets(node: Node) -> None:
    link = node.resp()
    link.must("HELLO", 3)
    row = ["%", "+id", "$book:1", "+extra_attributes", ["%", "$g", "$x"], "+values", ["*"]]
    field = ["%", "+identifier", "$g", "+attribute", "$g", "+type", "$TAG", "+SEPARATOR", "$,", "+flags", ["*"]]
    for line, kind, item in ("FT.SEARCH books *", "%", ["*", row]), ("FT.INFO books", "%", ["*", field]), ("FT._LIST", "~", "$books"):
        link.send(*line.split())
        reply = link.read_raw()
        if reply[0] != kind or item not in reply:
            raise Failed(f"{line}: expected the type {kind} with {item}, got {reply}")


def scripts_and_writing_transactions_cannot_search(link: Any) -> None:
    refused(link, "EVAL redis.call('FT.SEARCH','books','*') 0", "not allowed from script")
    queue(link, "DEL book:1", SEARCH)
    refused(link, "EXEC", "writes or watches")
    expect(link, "WATCH book:1", "OK")
    queue(link, SEARCH)
    refused(link, "EXEC", "writes or watches")
    queue(link)
    refused(link, "FT.CREATE other SCHEMA g TAG", "transaction")
    refused(link, "EXEC", "EXECABORT")
    expect(link, SEARCH, FOUND)


def a_split_cannot_divide_an_index(machines: Cluster, *commands: str) -> None:
    for words in commands:
        command = machines.begin(f"{words} --yes --force")
        _, error = command.communicate(timeout=COMMAND_SECONDS_MAX)
        if not command.returncode or "the search index `books` would span" not in error:
            raise Failed(f"quorate {words} was not refused because of the index: {error}")


def an_index_follows_its_prefix_to_a_new_shard(machines: Cluster, link: Any) -> None:
    machines.order("shard split --prefix book: --yes --watch 1s")
    expect(link, "HSET book:2 g x", 1)
    for node in machines.members:
        expect(node.resp(), SEARCH, [2, b"book:1", b"book:2"])
    expect(link, "DEL book:2", 1)


def a_transaction_searches_within_its_namespace(link: Any) -> None:
    queue(link, "HGET book:1 g", SEARCH)
    expect(link, "EXEC", [b"x", FOUND])
    queue(link, "HGET film:1 g", SEARCH)
    refused(link, "EXEC", "different shards")


def an_index_has_one_namespace_and_a_unique_name(link: Any) -> None:
    refused(link, "FT.CREATE other PREFIX 2 book: film: SCHEMA g TAG", "must be on one shard")
    refused(link, "FT.CREATE other SCHEMA g TAG", "must be on one shard")
    refused(link, "FT.CREATE books PREFIX 1 film: SCHEMA g TAG", "Index already exists")
    expect(link, "FT.DROPINDEX books", "OK")
    expect(link, "FT.CREATE books PREFIX 1 film: SCHEMA g TAG", "OK")
    expect(link, SEARCH, [1, b"film:1"])


def run(machines: Cluster) -> None:
    node = machines.members[-1]
    link = node.resp()
    expect(link, "ACL SETUSER reader on >secret +@all %R~book:*", "OK")
    expect(link, "ACL SETUSER partial on >secret +@all ~book:1*", "OK")
    expect(link, "FT.CREATE books PREFIX 1 book: SCHEMA g TAG", "OK")
    expect(link, "HSET book:1 g x", 1)
    expect(link, "HSET film:1 g x", 1)
    a_user_needs_permission_for_all_keys_of_an_index(node)
    a_transaction_checks_the_same_permissions(node)
    http_checks_the_same_permissions(node, is_atomic=False)
    http_checks_the_same_permissions(node, is_atomic=True)
    resp3_replies_are_maps_and_sets(node)
    scripts_and_writing_transactions_cannot_search(link)
    a_split_cannot_divide_an_index(machines, "shard grow 2", "shard split --prefix book:1")

    an_index_follows_its_prefix_to_a_new_shard(machines, link)
    a_user_needs_permission_for_all_keys_of_an_index(node)
    http_checks_the_same_permissions(node, is_atomic=False)
    resp3_replies_are_maps_and_sets(node)
    a_transaction_searches_within_its_namespace(link)
    a_split_cannot_divide_an_index(machines, "shard grow 2 --prefix book:", "shard split --prefix book:1")
    an_index_has_one_namespace_and_a_unique_name(link)


def check(binary: str, engine: str) -> list[str]:
    """Runs the test, and returns its faults."""
    machines = Cluster(binary, *FLAGS, "--engine", engine).form_for_growth()
    try:
        run(machines)
    except (Dead, Failed) as failure:
        return [str(failure)]
    finally:
        for node in machines.members:
            node.kill()
    return []

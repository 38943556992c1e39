"""Shorthands for the kinds of rows that several lists contain."""

from collections.abc import Callable, Sequence
from typing import Any

from ..loads import Commands, Load, Requests
from ..rounds import cpu_per_operation
from ..row import AHEAD, DEFAULT, HTTP, Limit, Row
from ..servers import Data


def commands(name: str, shape: str, data: Data | None, operation: Callable[[], str], kind: type[Commands] = Commands, *,
             ours: str = "memory", peer: str = "Valkey", limit: Limit = DEFAULT, **options: Any) -> Row:
    """A `shape` of `16x8` means 16 connections with pipelines of 8 operations. `options` are those of `kind`."""
    connections, depth = map(int, shape.split("x"))
    return Row(name, cpu_per_operation(kind(operation, connections=connections, depth=depth, data=data, **options)), ours, peer, limit=limit)


def over_http(name: str, request: Callable[[], Sequence[str]], equivalent: Commands) -> Row:
    return Row(name, cpu_per_operation(Requests(request, connections=equivalent.operations, data=equivalent.data), equivalent), limit=HTTP)


def versioned(name: str, load: Load, equivalent: Load | None = None) -> Row:
    return Row(name, cpu_per_operation(load, equivalent), peer="etcd", limit=AHEAD)

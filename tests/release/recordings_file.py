"""Reads and writes recordings.jsonl, which stores the responses of the latest release.

The first line is the release's version. Every other line is one response, `[PATH, VALUE]`, so that a new release leaves unchanged lines alone."""

import json
import os
from collections.abc import Iterator
from typing import Any

FILE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "recordings.jsonl")


def flatten(value: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Divides a release's recording into responses. The parts `offers` and `cli` group their responses by topic."""
    is_topic = len(path) == 2 and (path[0] == "offers" or path == ("cli", "commands"))
    if isinstance(value, dict) and value and (len(path) < 2 or is_topic):
        for name, child in value.items():
            yield from flatten(child, (*path, name))
    else:
        yield path, value


def load() -> tuple[str, dict[str, Any]]:
    """Returns the version, and its responses by part."""
    with open(FILE, encoding="utf-8") as file:
        version, *records = map(json.loads, file)
    recording: dict[str, Any] = {}
    for path, value in records:
        parent = recording
        for name in path[:-1]:
            parent = parent.setdefault(name, {})
        parent[path[-1]] = value
    return version, recording


def save(version: str, recording: dict[str, Any]) -> None:
    with open(FILE, "w", encoding="utf-8") as file:
        for line in [version, *sorted(flatten(recording), key=lambda record: record[0])]:
            print(json.dumps(line, ensure_ascii=False), file=file)

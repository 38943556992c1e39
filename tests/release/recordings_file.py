"""Reads and writes recordings.jsonl, which stores each distinct response once for all releases.

The first line lists the releases, oldest first. Every other line is one record, `[PATH, FIRST, LAST, VALUE]`: the releases from FIRST to LAST
have VALUE at PATH in their recording. LAST is null if the newest release still has the value, so a new release leaves unchanged lines alone."""

import json
import os
from collections.abc import Iterator
from typing import Any, NamedTuple

FILE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "recordings.jsonl")
# The responses of each release, by version and then by part.
Recordings = dict[str, dict[str, Any]]


class Record(NamedTuple):
    path: tuple[str, ...]
    first: str
    last: str | None
    value: Any


def flatten(value: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Divides a release's recording into responses. The parts `offers` and `cli` group their responses by topic."""
    is_topic = len(path) == 2 and (path[0] == "offers" or path == ("cli", "commands"))
    if isinstance(value, dict) and value and (len(path) < 2 or is_topic):
        for name, child in value.items():
            yield from flatten(child, (*path, name))
    else:
        yield path, value


def load() -> Recordings:
    with open(FILE, encoding="utf-8") as file:
        versions, *records = map(json.loads, file)
    recordings: Recordings = {version: {} for version in versions}
    for path, first, last, value in records:
        for version in versions[versions.index(first):versions.index(last or versions[-1]) + 1]:
            parent = recordings[version]
            for name in path[:-1]:
                parent = parent.setdefault(name, {})
            if path[-1] in parent:
                raise ValueError(f"{FILE} has two values of {path} for {version}: restore the file from git")
            parent[path[-1]] = value
    return recordings


def save(recordings: Recordings) -> None:
    histories: dict[tuple[str, ...], list[Record]] = {}
    previous_version = None
    for version, recording in recordings.items():
        for path, value in flatten(recording):
            history = histories.setdefault(path, [])
            # Compare the JSON texts, because Python considers 1, 1.0 and True equal.
            if history and history[-1].last == previous_version and json.dumps(history[-1].value) == json.dumps(value):
                history[-1] = history[-1]._replace(last=version)
            else:
                history.append(Record(path, version, version, value))
        previous_version = version
    versions = list(recordings)
    with open(FILE, "w", encoding="utf-8") as file:
        print(json.dumps(versions), file=file)
        for path in sorted(histories):
            for record in histories[path]:
                last = None if record.last == versions[-1] else record.last
                print(json.dumps(record._replace(last=last), ensure_ascii=False), file=file)

"""Finds the data commands of the command reference that are not measured on both a small and a large value."""

import re
from collections.abc import Iterator, Sequence

from kit import TESTS

from .row import Row
from .table import SIZES

REFERENCE = TESTS.parent / "docs" / "reference" / "commands.md"
# Command groups that are not measured per command with a small and a large value: their commands access no value, or are
# benchmarked together.
OTHER_GROUPS = {"connection", "server", "transactions", "pubsub"}
# These commands manage scripts and imports, and access no value.
OTHER_COMMANDS = {"SCRIPT", "FUNCTION", "IMPORT"}


def data_commands() -> Iterator[str]:
    """A command with subcommands is listed as, for example, `XINFO GROUPS` and `XINFO STREAM`."""
    for group, cell in re.findall(r"^\| ([a-z-]+) \| (`.*) \|$", REFERENCE.read_text(), re.MULTILINE):
        for command, subcommands in re.findall(r"`([^`]+)`(?: \((.*?)\))?", cell):
            if group not in OTHER_GROUPS and command not in OTHER_COMMANDS:
                yield from [f"{command} {name}" for name in re.findall(r"`([^`]+)`", subcommands)] or [command]


def gaps(rows: Sequence[Row]) -> list[str]:
    commands = list(data_commands())
    assert "GET" in commands and "XINFO STREAM" in commands, f"the table in {REFERENCE} has an unknown format"
    covered = {row.covers for row in rows}
    return [f"{command}, on a {size} value" for command in commands for size in SIZES if (command, size) not in covered]

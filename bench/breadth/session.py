"""Measures rows one after another, and keeps the servers running while consecutive rows use them."""

import sys
from collections.abc import Sequence
from typing import NamedTuple, Self

from kit.errors import Dead, Failed

from .options import Options
from .row import Pair, Row
from .servers import Servers
from .sides import SIDES, program_of

FAILURES = (Failed, Dead, OSError)


class Wanted(NamedTuple):
    """Identifies running servers. `is_peer` keeps the sides apart if a binary is compared with itself."""

    name: str
    program: str
    is_peer: bool


class Session:
    def __init__(self, options: Options, rows: Sequence[Row]) -> None:
        self.options = options
        self.running: dict[Wanted, Servers] = {}
        # Report a missing program before the first row, instead of after many minutes.
        for row in rows:
            self.wanted(row)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def wanted(self, row: Row) -> list[Wanted]:
        ours = Wanted(row.ours, program_of(row.ours, self.options), is_peer=False)
        if self.options.before:
            return [ours, Wanted(row.ours, self.options.before, is_peer=True)]
        return [ours, Wanted(row.peer, program_of(row.peer, self.options), is_peer=True)]

    def measure(self, row: Row) -> Pair | Exception:
        """Repeats a failed row once on new servers, because a busy host can cause an election."""
        result = self.attempt(row)
        if isinstance(result, Exception):
            print(f"{row.name}: {result}; repeating the row", file=sys.stderr)
            result = self.attempt(row)
        return result

    def attempt(self, row: Row) -> Pair | Exception:
        try:
            ours, theirs = self.servers_for(row)
            leaders = ours.leader, theirs.leader
            figures = row.measure(ours, theirs)
            if self.options.effort.measures and (ours.find_leader(), theirs.find_leader()) != leaders:
                raise Failed("the leader changed")
            return figures
        except FAILURES as error:
            for servers in self.running.values():
                servers.folder.keep = True
            self.stop()
            return error

    def servers_for(self, row: Row) -> list[Servers]:
        wanted = self.wanted(row)
        for side in list(self.running):
            if row.needs_new_servers or side not in wanted:
                self.running.pop(side).close()
        for side in wanted:
            if side not in self.running:
                self.running[side] = SIDES[side.name].create(side.program, self.options)
                self.running[side].start()
            self.running[side].disconnect()
            self.running[side].leader = self.running[side].find_leader()
        return [self.running[side] for side in wanted]

    def stop(self) -> None:
        while self.running:
            self.running.popitem()[1].close()

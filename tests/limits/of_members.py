"""Cases for the size of a cluster."""

from pathlib import Path
from typing import Any

from . import stated
from .limit import Refusal
from .trial import Trial, until
from .wire import DEADLINE_SECONDS


def join(t: Trial, name: str, *flags: str) -> Any:
    return t.nodes.add(name, f"--join={t.nodes.leader.addr}", *flags)


def check_all_serve(t: Trial, nodes: list[Any]) -> None:
    for number, node in enumerate(nodes, 1):
        assert node.ready(DEADLINE_SECONDS).resp().must("INCR", "n") == number


@stated.VOTERS.case(None, single=True)
def many_voters(t: Trial, size: int) -> None:
    for number in range(3, size):
        join(t, f"n{number + 1}").ready(DEADLINE_SECONDS)
    until("all vote", lambda: sum(member["voter"] for member in t.nodes.members()) == size)
    join(t, "extra", "--learner=true")
    check_all_serve(t, t.nodes.all)
    try:
        t.http().ask("POST", "/v1/cluster/members/extra/promote")
    except Refusal as refusal:
        assert str(refusal).startswith("409") and str(size) in str(refusal), refusal
    else:
        raise AssertionError("one voter too many")


@stated.MEMBERS.case(None, single=True)
def many_members(t: Trial, size: int) -> None:
    for number in range(3, size):
        join(t, f"n{number + 1}", "--learner=true").ready(DEADLINE_SECONDS)
    check_all_serve(t, t.nodes.all)
    extra = join(t, "extra", "--learner=true")
    until("the next one is refused", lambda: f"at most {size} members" in extra.tail())
    assert len(t.nodes.members()) == size


@stated.NODE_NAME.case(None, single=True, short=True)
def a_long_name_of_a_node(t: Trial, size: int) -> None:
    check_all_serve(t, [join(t, "n" * size, "--learner=true")])
    assert "n" * size in [member["id"] for member in t.nodes.members()]
    extra = join(t, "n" * (size + 1))
    assert extra.process.wait(DEADLINE_SECONDS) and f"1 to {size} letters" in Path(extra.log).read_text()

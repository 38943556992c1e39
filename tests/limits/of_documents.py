"""Cases for the limits of JSON documents and paths."""

from . import stated
from .limit import MIB
from .trial import Trial, pieces

# The binary form of `[null,"..."]` has this many bytes besides those of a long string.
OVERHEAD = 15


def document(size: int) -> bytes:
    """Returns JSON text whose binary form has `size` bytes."""
    return b'[null,"%s"]' % (b"x" * (size - OVERHEAD))


def nested(levels: int) -> bytes:
    return b"[" * levels + b"7" + b"]" * levels


@stated.DOCUMENT.case("JSON document would exceed")
def a_large_document(t: Trial, size: int) -> None:
    t.ask("JSON.SET", "k", "$", document(size))
    assert t.ask("JSON.DEBUG", "MEMORY", "k") == size


@stated.DOCUMENT_DEPTH.case("recursion limit", short=True)
def a_deep_document(t: Trial, size: int) -> None:
    t.ask("JSON.SET", "k", "$", nested(size))
    assert t.ask("JSON.GET", "k") == nested(size)


@stated.DOCUMENT_NUMBER.case("invalid JSON", short=True)
def a_long_number(t: Trial, size: int) -> None:
    t.ask("JSON.SET", "k", "$", "0.5".ljust(size, "0"))
    assert t.ask("JSON.GET", "k") == b"0.5"


@stated.DOCUMENT_PATH.case("JSON path exceeds", short=True)
def a_long_json_path(t: Trial, size: int) -> None:
    name = b"a" * size
    t.prepare([["JSON.SET", "k", "$", b'{"%s":7}' % name]])
    assert t.ask("JSON.GET", "k", name) == b"7"


@stated.DOCUMENT_STEPS.case("JSON path exceeds", short=True)
def a_json_path_with_many_steps(t: Trial, size: int) -> None:
    t.prepare([["JSON.SET", "k", "$", "7"]])
    assert t.ask("JSON.GET", "k", "$" + "[?@]" * size) == b"[7]"


@stated.DOCUMENT_FILTERS.case("JSON path exceeds", short=True)
def a_nested_json_filter(t: Trial, size: int) -> None:
    t.prepare([["JSON.SET", "k", "$", "[6,7]"]])
    assert t.ask("JSON.GET", "k", "$[?" + "(" * (size - 1) + "@>6" + ")" * (size - 1) + "]") == b"[7]"


@stated.DOCUMENT_MATCHES.case("matches more than")
def a_json_path_with_many_matches(t: Trial, size: int) -> None:
    t.prepare([["JSON.SET", "k", "$", "[" + ",".join("1" * size) + "]"]])
    assert t.ask("JSON.CLEAR", "k", "$[*]") == size


@stated.DOCUMENT_MSET.case("one JSON.MSET")
def a_write_to_several_large_documents(t: Trial, size: int) -> None:
    sizes = {f"{{k}}{number}": part for number, part in enumerate(pieces(size, 8 * MIB))}
    t.prepare([["JSON.SET", key, "$", document(part)] for key, part in sizes.items()])
    t.ask("JSON.MSET", *(word for key in sizes for word in (key, "$[0]", "true")))
    assert t.ask("JSON.MGET", *sizes, "$[0]") == [b"[true]"] * len(sizes)


@stated.DOCUMENT_RESP.case("JSON.RESP returns at most", short=True)
def a_deep_document_as_nested_arrays(t: Trial, size: int) -> None:
    t.prepare([["JSON.SET", "k", "$", nested(size)]])
    [reply] = t.ask("JSON.RESP", "k", "$")
    for _ in range(size):
        [_, reply] = reply
    assert reply == 7

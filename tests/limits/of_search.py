"""Cases for the limits of search indexes and queries."""

from . import stated
from .limit import KIB, MIB, RESP
from .trial import Trial, chunks, names, pieces
from .wire import checked

# The hash tag keeps the index on one shard.
CREATE = ("FT.CREATE", "i", "PREFIX", "1", "{k}", "SCHEMA")
OPTIONS = ("NOCONTENT", "DIALECT", "2")
FOUND = [1, b"{k}"]
# Evaluating a clause on this many bytes of a field is one unit of work.
UNIT_BYTES = 256


def index_one_hash(t: Trial, value: str = "x") -> None:
    t.prepare([[*CREATE, "g", "TAG", "t", "TEXT"], ["HSET", "{k}", "g", value, "t", value]])


def find(t: Trial, query: str, *options: bytes | str | int) -> object:
    """Returns the number of matches, followed by the keys."""
    reply = t.ask("FT.SEARCH", "i", query, *OPTIONS, *options)
    if t.protocol == RESP:
        return reply
    # HTTP responses have the shape of RESP3.
    fields = dict(zip(reply[::2], reply[1::2], strict=True))
    return [fields["total_results"], *(row[1] for row in fields["results"])]


@stated.INDEXES.case("at most 128 indexes")
def many_indexes(t: Trial, size: int) -> None:
    t.run([["FT.CREATE", name, "PREFIX", 1, b"{k}" + name, "SCHEMA", "g", "TAG"] for name in names(size)])
    assert sorted(t.ask("FT._LIST")) == names(size)


@stated.INDEXES_PER_KEY.case("at most 8 indexes")
def many_indexes_on_one_key(t: Trial, size: int) -> None:
    t.run([["FT.CREATE", name, *CREATE[2:], "g", "TAG"] for name in names(size)])
    assert sorted(t.ask("FT._LIST")) == names(size)


@stated.INDEX_BYTES.case("the definition exceeds")
def a_large_index_definition(t: Trial, size: int) -> None:
    t.ask(*CREATE, "g" * (size - len("".join(CREATE[1:]) + "TAG")), "TAG")
    assert find(t, "*") == [0]


@stated.INDEX_FIELDS.case("maximum of 1024;")
def an_index_with_many_fields(t: Trial, size: int) -> None:
    t.prepare([["HSET", "{k}", f"f{size - 1}", "x"]])
    t.ask(*CREATE, *(word for number in range(size) for word in (f"f{number}", "TAG")))
    assert find(t, f"@f{size - 1}:{{x}}") == FOUND


@stated.INDEX_DIMENSION.case("maximum of 32768;")
def a_long_vector(t: Trial, size: int) -> None:
    vector = b"AAAA" * size
    t.prepare([["HSET", "{k}", "v", vector]])
    t.ask(*CREATE, "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", size, "DISTANCE_METRIC", "L2")
    assert find(t, "*=>[KNN 1 @v $v]", "PARAMS", 2, "v", vector) == FOUND


@stated.SEARCH_LIST.case("maximum of 1024;")
def an_index_with_many_prefixes(t: Trial, size: int) -> None:
    prefixes = [b"{k}" + name for name in names(size)]
    t.prepare([["HSET", prefixes[-1], "g", "x"]])
    t.ask("FT.CREATE", "i", "PREFIX", size, *prefixes, "SCHEMA", "g", "TAG")
    assert find(t, "*") == [1, prefixes[-1]]


@stated.SEARCH_ARGUMENTS.case("maximum of 1048576;")
def a_search_with_large_arguments(t: Trial, size: int) -> None:
    index_one_hash(t)
    words = ("*", "PARAMS", "2", "unused")
    assert find(t, *words, "x" * (size - len("".join([*words, *OPTIONS])))) == FOUND


@stated.QUERY_BYTES.case("maximum of 524288;")
def a_long_query(t: Trial, size: int) -> None:
    index_one_hash(t)
    assert find(t, "@g:{x|".ljust(size - 1, "y") + "}") == FOUND


@stated.QUERY_ITEMS.case("maximum of 16384;")
def a_query_with_many_tags(t: Trial, size: int) -> None:
    index_one_hash(t)
    # The clause, the field name and the first tag are three items.
    assert find(t, "@g:{x" + "".join(f"|y{number}" for number in range(size - 3)) + "}") == FOUND


@stated.QUERY_DEPTH.case("maximum of 128;", far=100, short=True)
def a_nested_query(t: Trial, size: int) -> None:
    index_one_hash(t)
    assert find(t, "(y|x " * (size - 1) + ")" * (size - 1)) == FOUND


@stated.SEARCH_ROWS.case("maximum of 1000000;")
def a_search_with_a_high_limit(t: Trial, size: int) -> None:
    index_one_hash(t)
    assert find(t, "*", "LIMIT", 0, size) == FOUND


@stated.SEARCH_SORTED.case("keys and sort values")
def a_search_that_sorts_large_values(t: Trial, size: int) -> None:
    sizes = {b"{k}%02d" % number: part for number, part in enumerate(pieces(size, MIB))}
    t.prepare([[*CREATE, "t", "TEXT"]])
    t.prepare([["HSET", key, "t", key.ljust(part - len(key))] for key, part in sizes.items()])
    assert find(t, "*", "SORTBY", "t", "DESC", "LIMIT", 0, len(sizes)) == [len(sizes), *reversed(sizes)]


@stated.SEARCH_WORK.case("Timeout limit was reached", slack=128 * KIB)
def a_search_with_much_work(t: Trial, size: int) -> None:
    """Tests one long value repeatedly. The tags end at the NUL byte, so the search counts the work without taking that long."""
    value_bytes = 4 * MIB
    index_one_hash(t, "x\0".ljust(value_bytes))
    assert find(t, "(@g:{x}) " * (size * UNIT_BYTES // value_bytes)) == FOUND


@stated.DROPPED_KEYS.case("DD supports at most")
def an_index_that_is_dropped_with_many_documents(t: Trial, size: int) -> None:
    for some in chunks(names(size), 1000):
        t.link.run([["HSET", b"{k}" + name, "t", "x"] for name in some])
    t.prepare([[*CREATE, "t", "TEXT"]])
    checked(t.link.run([["MULTI"], ["FT.DROPINDEX", "i", "DD"], ["EXEC"]])[-1][0])
    assert t.ask("DBSIZE") == 0

"""Cases for the limits of scripts, functions and users."""

from . import stated
from .limit import KIB, MIB, RESP
from .trial import Trial, chunks, names, pieces

TOO_MUCH = "[Nn]othing was changed"
# The part of a script's log entry that is reserved for housekeeping and for the headers of the entry's parts.
SPARE = 96 * KIB
# The overhead that is counted for a library and its function in addition to their text.
LIBRARY_BYTES = 2 * 256


def overwrite(size: int) -> str:
    """Returns Lua code that writes about `size` bytes, of which only a 64th stays stored."""
    return f"local w = string.rep('w', {-(-size // 64)}) for i = 1, 64 do redis.call('SET', 'k', w) end"


@stated.SCRIPT.case(TOO_MUCH, slack=SPARE, far=2)
def a_script_that_writes_large_values(t: Trial, size: int) -> None:
    assert t.ask("EVAL", f"{overwrite(size)} return redis.call('STRLEN', 'k')", 0) == -(-size // 64)


@stated.SCRIPT.case(TOO_MUCH, [RESP], slack=SPARE)
def a_script_with_a_large_reply(t: Trial, size: int) -> None:
    script = f"{overwrite(size - 64 * MIB)} local v, r = string.rep('v', {MIB}), {{}} for i = 1, 64 do r[i] = v end return r"
    assert t.ask("EVAL", script, 0) == [b"v" * MIB] * 64


@stated.SCRIPT.case(TOO_MUCH, [RESP], slack=SPARE)
def a_script_that_publishes(t: Trial, size: int) -> None:
    script = f"{overwrite(size - 16 * MIB)} local v = string.rep('v', {MIB}) for i = 1, 16 do redis.call('PUBLISH', 'c', v) end return 1"
    assert t.ask("EVAL", script, 0) == 1


# The entry contains a few additional commands, such as the one that stores the script.
@stated.SCRIPT_WRITES.case(TOO_MUCH, slack=8)
def a_script_with_many_writes(t: Trial, size: int) -> None:
    assert t.ask("EVAL", f"for i = 1, {size} do redis.call('INCR', 'n') end return redis.call('GET', 'n')", 0) == b"%d" % size


@stated.NESTING.case("stack|nested|deep", short=True)
def a_nested_reply(t: Trial, size: int) -> None:
    reply = t.ask("EVAL", f"local r = 7 for i = 2, {size} do r = {{r}} end return r", 0)
    for _ in range(size - 1):
        [reply] = reply
    assert reply == 7


def library(name: bytes, size: int) -> bytes:
    """Returns the code of a library that counts as `size` bytes."""
    code = b"#!lua name=%s\nredis.register_function('%s', function() return 7 end) --" % (name, name)
    return code.ljust(size - LIBRARY_BYTES - len(name), b"-")


@stated.LIBRARIES.case("libraries")
def one_large_library(t: Trial, size: int) -> None:
    assert t.run([["FUNCTION", "LOAD", library(b"f", size)], ["FCALL", "f", 0]]) == [b"f", 7]


@stated.LIBRARIES.case("libraries", [RESP])
def many_small_libraries(t: Trial, size: int) -> None:
    parts = pieces(size, 2 * KIB)
    all_names = [b"f" + name for name in names(len(parts))]
    for some in chunks([["FUNCTION", "LOAD", library(name, part)] for name, part in zip(all_names, parts, strict=True)], 64):
        t.run(some)
    assert t.ask("FUNCTION", "RESTORE", t.ask("FUNCTION", "DUMP"), "FLUSH") == "OK"
    assert len(t.ask("FUNCTION", "LIST")) == len(parts) and t.ask("FCALL", all_names[-1], 0) == 7


@stated.FUNCTION_NAME.case("name", short=True)
def a_long_name_of_a_function(t: Trial, size: int) -> None:
    assert t.run([["FUNCTION", "LOAD", library(b"f" * size, 0)], ["FCALL", b"f" * size, 0]])[1] == 7


@stated.USERS.case("that is the most")
def many_users(t: Trial, size: int) -> None:
    users = names(size)
    t.callback(lambda: t.nodes.links[0].run([["ACL", "DELUSER", *some] for some in chunks(users, 1000)]))
    links = [t.resp() for _ in range(100)]
    for some in chunks(users, len(links)):
        # Each change copies the user table, so measure only the last changes, when the table has the tested size.
        if users[-10 * len(links)] in some:
            t.start()
        for link, user in zip(links, some, strict=False):
            link.send("ACL", "SETUSER", user, "on", ">secret", "~*", "+@all")
        for link, _ in zip(links, some, strict=False):
            link.exchange(b"", 1)
    assert len(t.ask("ACL", "LIST")) == size + 1 and t.resp().ask("AUTH", users[-1], "secret") == "OK"


@stated.USER_NAME.case("name has at most", short=True)
def a_long_name_of_a_user(t: Trial, size: int) -> None:
    t.ask("ACL", "SETUSER", b"u" * size, "on", ">secret")
    assert t.resp().ask("AUTH", b"u" * size, "secret") == "OK"


@stated.USER_RULES.case("its rules", slack=64, step=8, far=32, short=True)
def many_rules_of_a_user(t: Trial, size: int) -> None:
    # Each pattern takes 8 bytes, including its `~` and a space.
    patterns = [b"~" + name for name in names(size // 8, 6)]
    t.ask("ACL", "SETUSER", "u", "reset", *patterns)
    assert any(patterns[-1] in line for line in t.ask("ACL", "LIST"))

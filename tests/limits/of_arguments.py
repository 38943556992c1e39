"""One case for each kind of variadic command, because any of them might compare all pairs of arguments."""

from . import stated
from .limit import Request
from .trial import Trial, names
from .wire import Command

# Command templates. The keys `h`, `s`, `z`, `l`, `x` and `b` exist. The part in `<...>` is repeated, `#` in that part is a new number in each
# repetition, and `N` is the number of repetitions.
LINES = [
    "EXISTS <#>", "TOUCH <#>", "UNLINK <#>", "MSETNX <# v>", "MSETEX N <# v> EX 1000", "BITOP OR b <#>", "BITFIELD b <INCRBY u8 # 1>",
    "PFADD p <#>", "PFCOUNT <#>", "PFMERGE p <#>", "HMGET h <#>", "HDEL h <#>", "LPUSH l <#>", "LMPOP N <#> LEFT", "SORT l BY nosort <GET #*>",
    "SREM s <#>", "SMISMEMBER s <#>", "SUNION <#>", "SINTERSTORE d <s>", "SDIFF s <#>", "SINTERCARD N <s>",
    "ZREM z <#>", "ZMSCORE z <#>", "ZUNIONSTORE d N <#>", "ZINTER N <z>", "ZDIFF N <#>", "ZMPOP N <#> MIN", "GEOADD g <1 1 #>", "GEOPOS z <#>",
    "XADD x * <# v>", "XDEL x <#>", "XACK x g <#>", "XCLAIM x g c 0 <#>", "XREAD STREAMS <#> <0>", "XREADGROUP GROUP g c STREAMS <x> <0>",
    "SCRIPT EXISTS <#>", "PUBSUB NUMSUB <#>", "ACL DELUSER <#>", "COMMAND GETKEYS DEL <#>",
]
SEARCHES = ["CLIENT LIST ID <#>", "CONFIG GET <#*>", "INFO <#>", "COMMAND INFO <acl>", "COMMAND DOCS <get>", "LATENCY HISTOGRAM <#>",
            "COMMAND GETKEYSANDFLAGS DEL <#>"]
KEYS = ["HSET h f v", "SADD s m", "ZADD z 1 m", "RPUSH l 1", "XGROUP CREATE x g 0 MKSTREAM", "SET b v"]


def widened(line: str, size: int) -> Command:
    """Expands the template `line` with as many repetitions as fit in `size` arguments."""
    parts = [part.split() for part in line.replace(">", "<").split("<")]
    count = (size - sum(map(len, parts[::2]))) // sum(map(len, parts[1::2]))
    words = list[bytes | str | int]()
    for at, part in enumerate(parts):
        if at % 2:
            words += [word.replace("#", str(number)) for number in range(1, count + 1) for word in part]
        else:
            words += [count if word == "N" else word for word in part]
    return words


def request_of(line: str) -> Request:
    def request(t: Trial, size: int) -> None:
        t.prepare([key.split() for key in KEYS])
        # The decoder rejects a request by its declared argument count, whatever the command is.
        t.ask(*(widened(line, size) if size <= stated.ARGUMENTS.size else ["EXISTS", *names(size - 1, 1)]))
    request.__name__ = "a_long_" + "_".join(word.lower() for word in line.split()[:2] if word.isupper() and word.isalpha() and word != "N")
    return request


for line in LINES:
    stated.ARGUMENTS.case("multibulk length")(request_of(line))
for line in SEARCHES:
    stated.SEARCHES.case("at most 1024 arguments", far=8, short=line.startswith("CONFIG"))(request_of(line))

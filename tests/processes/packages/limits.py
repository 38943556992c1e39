"""Tests that each rate limiting strategy of the `limits` package enforces one shared limit across two nodes."""

import sys
from concurrent.futures import ThreadPoolExecutor

from limits import parse, storage, strategies


def check(found, expected):
    assert found == expected, f"{found!r}, expected {expected!r}"


def hold(name, near, far):
    limit = parse("7/day")
    near.clear(limit, name)
    with ThreadPoolExecutor(8) as threads:
        hits = list(threads.map(lambda limiter: limiter.hit(limit, name), [near, far] * 10))
    check(hits.count(True), 7)
    check([near.test(limit, name), far.test(limit, name)], [False, False])
    check(far.get_window_stats(limit, name).remaining, 0)
    near.clear(limit, name)
    check(far.hit(limit, name, cost=7), True)
    check(near.hit(limit, name), False)


def main():
    near, far = (storage.storage_from_string(f"redis://{addr}") for addr in sys.argv[1:])
    for name, strategy in strategies.STRATEGIES.items():
        hold(name, strategy(near), strategy(far))
    assert near.reset() > 0, "its script has found no keys"
    check(far.reset(), 0)
    print("all is well")


main()

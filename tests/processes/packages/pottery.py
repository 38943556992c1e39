"""Pottery's containers, written through one node and read through another."""

import os
import sys
import warnings

# pottery connects to this URL for containers that are created without a client.
os.environ["REDIS_URL"] = f"redis://{sys.argv[1]}"

import pottery
import redis


def check(found, expected):
    assert found == expected, f"{found!r}, expected {expected!r}"


def hashes(near, far):
    near = pottery.RedisDict({"a": 1, "b": [2]}, redis=near, key="dict")
    far = pottery.RedisDict(redis=far, key="dict")
    check(dict(far), {"a": 1, "b": [2]})
    del far["a"]
    near.update(c=3)
    check(dict(far), {"b": [2], "c": 3})


def sets(near, far):
    near = pottery.RedisSet("abc", redis=near, key="set")
    far = pottery.RedisSet(redis=far, key="set")
    far.update("cd")
    near.remove("a")
    check(sorted(far), ["b", "c", "d"])
    check(["a" in near, "d" in near], [False, True])


def lists(near, far):
    near = pottery.RedisList([1, 2, 3], redis=near, key="list")
    far = pottery.RedisList(redis=far, key="list")
    far.insert(1, 9)
    del near[0]
    far.extend([4, 5])
    near[0] = 8
    check(near.pop(), 5)
    check(list(far), [8, 2, 3, 4])
    check(far[1:3], [2, 3])


def locks(near, far):
    near = pottery.Redlock(key="lock", masters={near}, auto_release_time=60)
    far = pottery.Redlock(key="lock", masters={far}, auto_release_time=60)
    check([near.acquire(blocking=False), far.acquire(blocking=False)], [True, False])
    near.extend()
    near.release()
    check(far.acquire(blocking=False), True)
    far.release()


def numbers(near, far):
    near = pottery.NextID(key="id", masters={near})
    far = pottery.NextID(key="id", masters={far})
    check([next(near), next(far), next(near)], [1, 2, 3])


def main():
    # pottery warns about every O(N) command.
    warnings.simplefilter("ignore")
    near, far = (redis.Redis.from_url(f"redis://{addr}") for addr in sys.argv[1:])
    near.flushdb()
    for job in (hashes, sets, lists, locks, numbers):
        job(near, far)
    print("all is well")


main()

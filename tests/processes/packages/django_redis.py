"""Tests that django-redis clients on different nodes share the same cache."""

import sys

import django
from django.conf import settings
from django.core.cache import caches


def check(found, expected):
    assert found == expected, f"{found!r}, expected {expected!r}"


def cache(addr):
    return {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"redis://{addr}/1"}


def values(near, far):
    near.set("key", {"x": [1, 2]}, timeout=60)
    check(far.get("key"), {"x": [1, 2]})
    check([far.add("key", 1), far.add("count", 1)], [False, True])
    check([near.incr("count"), far.decr("count", 5)], [2, -3])
    check([near.persist("key"), far.ttl("key")], [True, None])
    near.set_many({f"many{number}": number for number in range(50)})
    check(sum(far.get_many(far.keys("many*")).values()), sum(range(50)))
    check([far.delete_pattern("many*"), near.keys("many*")], [50, []])


def locks(near, far):
    """Tests the lock, which like INCR above is implemented with scripts."""
    lock = near.lock("lock", timeout=60)
    check(lock.acquire(blocking=False), True)
    check(far.lock("lock", timeout=60).acquire(blocking=False), False)
    lock.release()
    with far.lock("lock", timeout=60):
        pass


def sets(near, far):
    near.sadd("set", "a", "b")
    far.sadd("other", "b", "c")
    check(far.smembers("set"), {"a", "b"})
    check([near.sinter("set", "other"), far.sdiff("set", "other")], [{"b"}, {"a"}])


def main():
    near, far = sys.argv[1:]
    settings.configure(CACHES={"default": cache(near), "far": cache(far)})
    django.setup()
    near, far = caches["default"], caches["far"]
    near.clear()
    for job in (values, locks, sets):
        job(near, far)
    near.clear()
    check(far.get("key"), None)
    print("all is well")


main()

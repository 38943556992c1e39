"""python_programs.py rq|celery|django producer|worker: the Python programs of `application.py`, with default settings."""

import hashlib
import os
import random
import sys
import time

URL = os.environ["REDIS_URL"]
DATABASE = int(URL.rpartition("/")[2])
SENTINELS = [addr.split(":") for addr in os.environ["SENTINELS"].split(",") if addr]


def note(event, detail):
    # Celery's workers replace `sys.stdout`.
    os.write(1, f"{event} {detail}\n".encode())


def perform(job):
    note("done", job)


def produce(send, pause):
    while True:
        job = time.time_ns() // 1_000_000
        try:
            send(job)
            note("sent", job)
        except Exception as error:
            note("ERROR", repr(error))
        time.sleep(pause)


def run_rq(role):
    import redis
    import rq

    connection = redis.Sentinel(SENTINELS).master_for("jobs", db=DATABASE) if SENTINELS else redis.Redis.from_url(URL)
    queue = rq.Queue(connection=connection)
    if role == "producer":
        # RQ forks for each job, and falls behind at higher rates on a busy host.
        produce(lambda job: queue.enqueue("python_programs.perform", job), 1)
    rq.Worker([queue], connection=queue.connection).work()


def run_celery(role):
    import celery

    app = celery.Celery("jobs", broker=URL)
    if SENTINELS:
        app.conf.broker_url = ";".join(f"sentinel://{host}:{port}/{DATABASE}" for host, port in SENTINELS)
        app.conf.broker_transport_options = {"master_name": "jobs"}
    task = app.task(name="perform")(perform)
    if role == "producer":
        produce(task.delay, 0.2)
    app.worker_main(["worker"])


def run_django(_role):
    from django.conf import settings
    from django.core.cache import cache

    settings.configure(CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}})

    def use_cache(job):
        keys = [f"page:{number}" for number in random.sample(range(20_000), 20)]
        pages = {key: hashlib.shake_128(f"{key} {job}".encode()).digest(8000) for key in keys}
        cache.set_many(pages)
        found = cache.get_many(keys)
        # Some of the pages that were just written may have been evicted, but not all of them.
        assert found and found.items() <= pages.items(), "get_many does not return what set_many has written"
        cache.delete_many(keys[:3])
        assert not cache.get_many(keys[:3]), "delete_many has left a page"
        perform(job)

    produce(use_cache, 0.05)


if __name__ == "__main__":
    {"rq": run_rq, "celery": run_celery, "django": run_django}[sys.argv[1]](sys.argv[2])

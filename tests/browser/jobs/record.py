"""Runs jobs with the real BullMQ, Sidekiq, Celery and RQ, and saves their keys in recorded.json.

Usage: PORT=7400 NODE_PATH=$PWD/target/packages/node/node_modules \\
    target/packages/python/bin/python tests/browser/jobs/record.py
The node on PORT must be empty. The CI step `applications` installs the packages.
"""

import base64
import json
import os
import subprocess
import time
from pathlib import Path

import celery
import redis
import rq
from celery.contrib.testing.worker import start_worker

HERE = Path(__file__).parent
URL = f"redis://127.0.0.1:{os.environ['PORT']}"
store = redis.Redis.from_url(URL, protocol=2)


def output(*command):
    environment = {**os.environ, "REDIS_URL": URL}
    return subprocess.check_output(command, cwd=HERE, env=environment, text=True, timeout=60).strip()


def run_rq():
    queue = rq.Queue("reports", connection=store)
    queue.enqueue("operator.truediv", 1, 0, job_id="ratio", retry=rq.Retry(max=2))
    queue.enqueue("operator.add", 1, 2, job_id="sum")
    rq.SimpleWorker([queue], connection=store, name="worker").work(burst=True, logging_level="CRITICAL")
    queue.enqueue("reports.build", "2026-12", pages=3, job_id="monthly")
    worker = rq.SimpleWorker([queue], connection=store, name="busy")
    started = queue.enqueue("reports.build", "2026-11", job_id="running")
    queue.remove(started)
    worker.prepare_execution(started)
    as_json = rq.Queue("exports", connection=store, serializer=rq.serializers.JSONSerializer)
    as_json.enqueue("exports.run", "users", job_id="export")


def run_celery():
    app = celery.Celery(broker=URL, backend=URL)
    app.conf.result_extended = True

    @app.task(name="shop.charge", autoretry_for=[ValueError], max_retries=1, default_retry_delay=0)
    def charge(order):
        raise ValueError(f"card declined for order {order}")

    with start_worker(app, perform_ping_check=False, loglevel="CRITICAL"):
        result = charge.apply_async([41], task_id="declined")
        deadline = time.monotonic() + 30
        while not result.failed():
            assert time.monotonic() < deadline
            time.sleep(0.1)
    app.send_task("shop.reserved", [1], queue="held")
    app.send_task("shop.ship", [42], {"express": True}, queue="shop")
    app.send_task("shop.pickled", [43], queue="shop", serializer="pickle", priority=3)
    app.send_task("shop.compressed", [44], queue="shop", compression="zlib", priority=3)
    return app


def commands_of(key):
    match store.type(key):
        case b"string":
            return [["SET", key, store.get(key)]]
        case b"list":
            return [["RPUSH", key, it] for it in store.lrange(key, 0, -1)]
        case b"set":
            return [["SADD", key, *sorted(store.smembers(key))]]
        case b"zset":
            return [["ZADD", key, str(score), it] for it, score in store.zrange(key, 0, -1, withscores=True)]
        case b"hash":
            return [["HSET", key, *sum(store.hgetall(key).items(), ())]]
        case _:
            return [["XADD", key, at, *sum(it.items(), ())] for at, it in store.xrange(key)]


def encoded(value):
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(value).decode()}


assert store.dbsize() == 0, "the node must be empty"
versions = {
    "BullMQ": output("node", "bullmq.cjs"),
    "Sidekiq": output("ruby", "sidekiq.rb"),
    "Celery": celery.__version__,
    "RQ": rq.VERSION,
}
run_rq()
with run_celery().connection() as connection:
    # The message stays unacknowledged until the connection closes.
    connection.default_channel.basic_get("held")
    keys = [it for it in sorted(store.keys()) if not it.startswith(b"rq:worker")]
    lines = ",\n".join(json.dumps(it, default=encoded) for key in keys for it in commands_of(key))
(HERE / "recorded.json").write_text(f'{{"versions": {json.dumps(versions)}, "commands": [\n{lines}\n]}}\n')

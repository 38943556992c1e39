"""The Python clients for trial.py. Usage: clients.py PACKAGE WAY"""

import itertools
import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

PACKAGE, WAY = sys.argv[1:]
HOSTS, PORT = os.environ["NODES"].split(","), int(os.environ["PORT"])
NODES = [(host, PORT) for host in HOSTS]
PASSWORD, CA = os.environ.get("PASSWORD"), os.environ.get("CA")
TLS: dict[str, Any] = {"ssl": True, "ssl_ca_certs": CA} if CA else {}
OPTIONS: dict[str, Any] = {"password": PASSWORD, "socket_timeout": 5, "socket_connect_timeout": 1, **TLS}

Write = Callable[[str, int], object]


def say(text: str) -> None:
    # Print the line with a single write, because a worker also prints to this output.
    os.write(1, (" ".join(text.split()) + "\n").encode())


def redis_py() -> Write:
    import redis

    if WAY == "sentinel":
        return redis.Sentinel(NODES, sentinel_kwargs=OPTIONS, **OPTIONS).master_for("quorate").set
    if WAY == "cluster":
        return redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(*node) for node in NODES], **OPTIONS).set
    return redis.Redis(HOSTS[0], PORT, **OPTIONS).set


def django_redis() -> Write:
    from django.conf import settings

    options = {
        "CLIENT_CLASS": "django_redis.client.SentinelClient",
        "CONNECTION_FACTORY": "django_redis.pool.SentinelConnectionFactory",
        "SENTINELS": NODES,
        "SENTINEL_KWARGS": OPTIONS,
        "PASSWORD": PASSWORD,
        "SOCKET_TIMEOUT": 5,
        "SOCKET_CONNECT_TIMEOUT": 1,
        "CONNECTION_POOL_KWARGS": TLS,
    }
    settings.configure(CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": "redis://quorate/0", "OPTIONS": options}})
    from django.core.cache import cache

    return lambda key, number: cache.set(key, number)


def celery() -> Write:
    from urllib.parse import quote

    from celery import Celery

    login = f":{quote(PASSWORD)}@" if PASSWORD else ""
    app = Celery(broker=";".join(f"sentinel://{login}{host}:{PORT}" for host in HOSTS))
    timeouts = {"socket_timeout": 5, "socket_connect_timeout": 1, "health_check_interval": 5}
    app.conf.broker_transport_options = {"master_name": "quorate", "sentinel_kwargs": OPTIONS, **timeouts}
    # Without this setting, the worker exits on an error such as CLUSTERDOWN.
    app.conf.broker_channel_error_retry = True
    if CA:
        app.conf.broker_use_ssl = {"ssl_ca_certs": CA, "ssl_cert_reqs": "required"}
    app.conf.worker_redirect_stdouts = False

    def work(number: int) -> None:
        say(f"done {number}")

    job = app.task(work)
    if os.fork() == 0:
        app.worker_main(["--quiet", "worker", "--pool", "solo", "--without-mingle", "--without-gossip"])
        os._exit(1)
    threading.Thread(target=end_with_child, daemon=True).start()
    return lambda _, number: job.delay(number)


def end_with_child() -> None:
    os.wait()
    os._exit(1)


def glide() -> Write:
    import glide_sync as glide

    settings: dict[str, Any] = {
        "addresses": [glide.NodeAddress(*node) for node in NODES],
        "credentials": glide.ServerCredentials(PASSWORD) if PASSWORD else None,
        "use_tls": bool(CA),
        "request_timeout": 5000,
    }
    tls = glide.TlsAdvancedConfiguration(root_pem_cacerts=open(CA, "rb").read()) if CA else None
    if WAY == "cluster":
        advanced = glide.AdvancedGlideClusterClientConfiguration(tls_config=tls)
        settings["periodic_checks"] = glide.PeriodicChecksManualInterval(1)
        client = glide.GlideClusterClient.create(glide.GlideClusterClientConfiguration(advanced_config=advanced, **settings))
    else:
        settings["advanced_config"] = glide.AdvancedGlideClientConfiguration(tls_config=tls)
        client = glide.GlideClient.create(glide.GlideClientConfiguration(**settings))
    return lambda key, number: client.set(key, str(number))


write = {"redis-py": redis_py, "django-redis": django_redis, "celery": celery, "glide": glide}[PACKAGE]()
for number in itertools.count(1):
    try:
        write(f"{PACKAGE}/{WAY}:{number}", number)
        say(f"ok {number}")
    except Exception as error:
        say(f"error {number} {error!r}")
    time.sleep(0.1)

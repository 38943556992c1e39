"""Laravel's queue keeps delayed jobs in a sorted set, from which its worker moves them to a list with a Lua script."""

import time

import laravel
from kit.application import Application
from kit.polling import PATIENCE, holds_within
from outages import OUTAGE_SECONDS, TwoFollowerStore

STORE = TwoFollowerStore


def run(store: TwoFollowerStore) -> str:
    application = Application("laravel", str(store.work), command=laravel.command(store.work))
    application.start("worker", store.receiver.addr)
    application.start("producer", store.sender.addr)

    def await_jobs(outage: str) -> None:
        application.await_job_since("sent", time.time())
        sent = set(application.jobs["sent"])
        holds_within(lambda: sent.isdisjoint(application.missing()), PATIENCE)
        missing = sorted(sent.intersection(application.missing()))
        assert not missing, f"{outage}, and {PATIENCE:.0f} s later {len(missing)} of {len(sent)} delayed jobs have not run: {missing[:10]}"

    await_jobs("nothing failed")
    outages = store.disturb_each(lambda: None, lambda: time.sleep(OUTAGE_SECONDS), await_jobs)
    application.stop("producer")
    holds_within(lambda: not application.missing(), PATIENCE)
    assert not application.missing(), f"these delayed jobs have not run: {application.missing()[:10]}"
    application.stop()
    return f"all {len(application.jobs['sent'])} delayed jobs ran despite {outages} outages; the worker was restarted {application.restarts} times"

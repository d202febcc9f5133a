"""RQ's features, as an application and its producer. Usage: rq_features.py PRODUCER_URL WORKER_URL

The worker is a process of its own, started as RQ's documentation shows.
"""
import subprocess
import sys
import time
from datetime import timedelta

from redis import Redis
from rq import Queue, Retry, Worker, get_current_job
from rq.command import send_shutdown_command

from waiting import PATIENCE_SECONDS, until


def note(key, value):
    get_current_job().connection.rpush(key, value)
    return time.time()


def flaky(failures):
    job = get_current_job()
    job.meta["attempts"] = job.meta.get("attempts", 0) + 1
    job.save_meta()
    if job.meta["attempts"] <= failures:
        raise ValueError("not yet")
    return job.meta["attempts"]


def on_success(job, connection, result):
    connection.set("rq-test:callback", result)


def result_of(job):
    until(lambda: job.get_status() == "finished")
    return job.return_value(refresh=True)


def main():
    redis = Redis.from_url(sys.argv[1])
    high, default, unused = (Queue(name, connection=redis) for name in ("high", "default", "unused"))

    # A worker took this job and died. The next worker to start finds it in the registry.
    abandoned = default.enqueue("operator.add", 20, 22, retry=Retry(max=1))
    default.pop_job_id()
    redis.zadd(default.started_job_registry.key, {abandoned.id: 1})

    ranked = [
        default.enqueue("rq_features.note", "rq-test:order", "last"),
        high.enqueue("rq_features.note", "rq-test:order", "second"),
        high.enqueue("rq_features.note", "rq-test:order", "first", at_front=True),
    ]
    worker = subprocess.Popen(["rq", "worker", "--url", sys.argv[2], "--with-scheduler", "--quiet", "high", "default"])

    for job in ranked:
        result_of(job)
    assert redis.lrange("rq-test:order", 0, -1) == [b"first", b"second", b"last"]
    print("passed: priorities")

    assert result_of(abandoned) == 42
    print("passed: abandoned jobs")

    assert result_of(default.enqueue("rq_features.flaky", 2, retry=Retry(max=2))) == 3
    hopeless = default.enqueue("rq_features.flaky", 1)
    until(lambda: hopeless.id in default.failed_job_registry)
    assert "not yet" in hopeless.latest_result().exc_string
    default.failed_job_registry.requeue(hopeless.id)
    assert result_of(hopeless) == 2
    print("passed: retries")

    # RQ rounds the time down to a second.
    due = int(time.time() + 1)
    assert result_of(default.enqueue_in(timedelta(seconds=1), "rq_features.note", "rq-test:delayed", 1)) >= due
    print("passed: delays")

    parent = unused.enqueue("rq_features.note", "rq-test:flow", "parent")
    child = high.enqueue("rq_features.note", "rq-test:flow", "child", depends_on=parent)
    assert child.get_status() == "deferred"
    unused.remove(parent)
    default.enqueue_job(parent)
    result_of(child)
    assert redis.lrange("rq-test:flow", 0, -1) == [b"parent", b"child"]
    print("passed: dependencies")

    jobs = default.enqueue_many([Queue.prepare_data("operator.add", (n, 1)) for n in range(10)])
    assert [result_of(job) for job in jobs] == list(range(1, 11))
    print("passed: bulk adds")

    import rq_features

    default.enqueue("operator.add", 1, 2, on_success=rq_features.on_success)
    until(lambda: redis.get("rq-test:callback") == b"3")
    [registered] = Worker.all(connection=redis)
    send_shutdown_command(redis, registered.name)
    assert worker.wait(PATIENCE_SECONDS) == 0
    print("passed: callbacks and commands")

    for n in range(3):
        unused.enqueue("operator.add", n, n)
    assert unused.empty() == 3
    default.finished_job_registry.cleanup(time.time() + 3600)
    assert default.finished_job_registry.count == 0
    print("passed: cleaning")


if __name__ == "__main__":
    main()

"""Celery's features, as an application and its producer. Usage: celery_features.py PRODUCER_URL WORKER_URL

The worker is a process of its own, started as Celery's documentation shows.
"""
import os
import subprocess
import sys
import tempfile
import threading
import time

from celery import Celery, chain, chord, group
from celery.beat import Service

from waiting import PATIENCE_SECONDS, until

URL = sys.argv[1] if __name__ == "__main__" else os.environ["REDIS_URL"]
app = Celery("celery_features", broker=URL, backend=URL)
app.conf.worker_prefetch_multiplier = 1
app.conf.beat_schedule = {"tick": {"task": "note", "schedule": 0.1, "args": ["ticks", "tick"]}}
redis = app.backend.client


@app.task(name="add")
def add(a, b):
    return a + b


@app.task(name="total")
def total(numbers):
    return sum(numbers)


@app.task(name="note")
def note(key, value):
    redis.rpush(key, value)
    return time.time()


@app.task(name="flaky", bind=True, max_retries=2, default_retry_delay=0.05)
def flaky(self, failures):
    if self.request.retries < failures:
        raise self.retry(exc=ValueError("not yet"))
    return self.request.retries


def result_of(promise, **options):
    return promise.get(timeout=PATIENCE_SECONDS, **options)


def abandon_a_task():
    """Takes a task as a worker does, and dies without acknowledging it. A worker restores it after the visibility timeout."""
    promise = add.delay(20, 22)
    if os.fork() == 0:
        with app.connection_for_read() as connection:
            message = app.amqp.queues["celery"](connection.default_channel).get(no_ack=False)
            # Backdate the delivery, instead of waiting for an hour.
            redis.zadd("unacked_index", {message.delivery_tag: 1})
            os._exit(0)
    os.wait()
    assert (redis.llen("celery"), redis.hlen("unacked")) == (0, 1)
    return promise


def main():
    abandoned = abandon_a_task()
    ranked = [note.apply_async(["order", priority], priority=priority) for priority in (9, 0, 6, 3)]
    command = [sys.executable, "-m", "celery", "-A", "celery_features", "worker", "--concurrency=1", "--events"]
    worker = subprocess.Popen(command, env={**os.environ, "REDIS_URL": sys.argv[2], "C_FORCE_ROOT": "1"})

    for promise in ranked:
        result_of(promise)
    assert redis.lrange("order", 0, -1) == [b"0", b"3", b"6", b"9"]
    print("passed: priorities")

    assert result_of(flaky.delay(2)) == 2
    assert isinstance(result_of(flaky.delay(3), propagate=False), ValueError)
    print("passed: retries")

    due = time.time() + 0.3
    assert result_of(note.apply_async(["delayed", 1], countdown=0.3)) >= due
    print("passed: delays")

    assert result_of(chain(add.s(1, 2), add.s(3), add.s(4))()) == 10
    assert result_of(chord(add.s(n, n) for n in range(5))(total.s())) == 20
    print("passed: chains and chords")

    assert result_of(group(add.s(n, 1) for n in range(40))()) == list(range(1, 41))
    print("passed: groups")

    with tempfile.TemporaryDirectory() as folder:
        beat = Service(app, max_interval=0.1, schedule_filename=f"{folder}/schedule")
        thread = threading.Thread(target=beat.start, daemon=True)
        thread.start()
        until(lambda: redis.llen("ticks") >= 3)
        beat.stop()
        thread.join()
    print("passed: periodic tasks")

    assert list(app.control.ping(limit=1, timeout=PATIENCE_SECONDS)[0].values()) == [{"ok": "pong"}]
    events = []
    with app.connection_for_read() as connection:
        receiver = app.events.Receiver(connection, handlers={"task-succeeded": events.append})
        threading.Thread(target=receiver.capture, daemon=True).start()
        until(lambda: result_of(add.delay(1, 1)) and events)
        receiver.should_stop = True
    print("passed: events and remote control")

    assert result_of(abandoned) == 42
    print("passed: unacknowledged tasks")

    abandoned.forget()
    assert app.AsyncResult(abandoned.id).state == "PENDING"
    for _ in range(3):
        add.apply_async([1, 1], queue="unused")
    with app.connection_for_write() as connection:
        assert connection.default_channel.queue_purge("unused") == 3
    print("passed: cleaning")

    assert worker.poll() is None


if __name__ == "__main__":
    main()

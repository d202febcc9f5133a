"""A producer or a worker of Celery or RQ. Usage: driver.py LIBRARY produce|work URL. driver.mjs describes the output."""
import os
import sys
import time

LIBRARY, ROLE, URL = sys.argv[1:4]
# Celery redirects sys.stdout to its log.
OUTPUT = os.dup(1)


def say(line):
    os.write(OUTPUT, f"{line}\n".encode())


def run(n):
    say(f"ran {n}")


def celery():
    from celery import Celery

    def on_failure(_task, _error, _id, args, *_):
        say(f"failed {args[0]}")

    app = Celery("driver", broker=URL)
    task = app.task(run, name="run", acks_late=True, on_failure=on_failure)
    if ROLE == "work":
        say("ready")
        app.worker_main(["--quiet", "worker", "--concurrency=2", "--without-mingle", "--without-gossip"])
    return task.delay


def rq():
    from redis import Redis
    from rq import Queue, Worker

    queue = Queue(connection=Redis.from_url(URL))
    if ROLE == "work":
        say("ready")
        Worker([queue], connection=queue.connection).work(logging_level="WARNING")
    return lambda n: queue.enqueue("__main__.run", n, result_ttl=0)


add = {"celery": celery, "rq": rq}[LIBRARY]()
if ROLE == "produce":
    say("ready")
    for line in sys.stdin:
        while True:
            try:
                add(int(line))
                break
            except Exception as error:
                print(repr(error), file=sys.stderr)
                time.sleep(0.1)
        say(f"acknowledged {int(line)}")

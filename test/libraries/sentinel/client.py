"""Like client.mjs, for redis-py and Celery. The jobs of `celery` are printed by `celery-worker`."""
import os
import sys

LIBRARY, *PORTS = sys.argv[1:]
# Celery redirects sys.stdout to its log.
OUTPUT = os.dup(1)


def done(line):
    os.write(OUTPUT, f"done {line}\n".encode())


if LIBRARY == "redis-py":
    from redis.sentinel import Sentinel

    client = Sentinel([("127.0.0.1", int(port)) for port in PORTS], min_other_sentinels=2).master_for("mymaster")

    def send(line):
        client.set(LIBRARY, line)
        done(client.get(LIBRARY).decode())

else:
    from celery import Celery

    app = Celery("client", broker=";".join(f"sentinel://127.0.0.1:{port}/1" for port in PORTS))
    app.conf.broker_transport_options = {"master_name": "mymaster"}
    send = app.task(done, name="done").delay
    if LIBRARY == "celery-worker":
        # kombu 5.2's event loop stops polling permanently if an idle connection is closed or garbage-collected
        # (https://github.com/celery/kombu/pull/2492). The blocking loop uses Sentinel in the same way.
        app.Worker(
            use_eventloop=False,
            pool_cls="solo",
            quiet=True,
            without_mingle=True,
            without_gossip=True,
            without_heartbeat=True,
        ).start()
        sys.exit()

for line in sys.stdin:
    try:
        send(line.strip())
    except Exception as error:
        print(repr(error), file=sys.stderr)

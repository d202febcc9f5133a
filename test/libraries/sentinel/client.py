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
        app.worker_main(["--quiet", "worker", "--concurrency=1", "--without-mingle", "--without-gossip"])
        sys.exit()

for line in sys.stdin:
    try:
        send(line.strip())
    except Exception as error:
        print(repr(error), file=sys.stderr)

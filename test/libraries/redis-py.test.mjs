/** redis-py (Debian's python3-redis): its lock, its default pipeline, which is a transaction, and its messages. */
import { spawnSync } from 'node:child_process';
import { expect, inject, it } from 'vitest';

const PYTHON = '/usr/bin/python3';
const isInstalled = spawnSync(PYTHON, ['-c', 'import redis']).status === 0;

const PROGRAM = `
import sys
import redis

first, second = (redis.Redis(port=int(port), decode_responses=True) for port in sys.argv[1:3])

with first.lock("py:lock", timeout=600) as lock:
    assert not second.lock("py:lock", timeout=600, blocking=False).acquire()
    lock.extend(10)
    lock.reacquire()
assert second.lock("py:lock", timeout=600, blocking=False).acquire()

pipe = first.pipeline()
assert pipe.set("py:{t}", 1).incr("py:{t}").get("py:{t}").execute() == [True, 2, "2"]

def double(pipe):
    value = int(pipe.get("py:{t}"))
    pipe.multi()
    pipe.set("py:{t}", value * 2)
assert first.transaction(double, "py:{t}") == [True]
assert second.get("py:{t}") == "4"

with second.pubsub() as messages:
    messages.subscribe("py:news")
    assert messages.get_message(timeout=90)["type"] == "subscribe"
    assert first.publish("py:news", "hello") == 1
    assert messages.get_message(timeout=90)["data"] == "hello"

assert redis.Redis(port=int(sys.argv[1]), db=3).register_script("return KEYS[1]")(keys=["a"]) == b"a"
print("all is well")
`;

it('a Python program', (context) => {
  if (!isInstalled) context.skip('redis-py is not installed (apt-get install python3-redis)');
  const ports = inject('nodes').map(({ port }) => String(port));
  const ran = spawnSync(PYTHON, ['-c', PROGRAM, ...ports], { encoding: 'utf8', timeout: 200_000 });
  expect([ran.stdout, ran.stderr]).toEqual(['all is well\n', '']);
});

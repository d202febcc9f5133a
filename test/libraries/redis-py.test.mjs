/**
 * redis-py (Debian's python3-redis): its lock, its default pipeline (a transaction), WATCH across shards, and pub/sub.
 */
import { spawnSync } from 'node:child_process';
import { expect, inject, it } from 'vitest';

const PYTHON = '/usr/bin/python3';
const isInstalled = spawnSync(PYTHON, ['-c', 'import redis']).status === 0;

const PROGRAM = `
import sys
from concurrent.futures import ThreadPoolExecutor
import redis

first, second = (redis.Redis(port=int(port), decode_responses=True) for port in sys.argv[1:3])

with first.lock("py:lock", timeout=600) as lock:
    assert not second.lock("py:lock", timeout=600, blocking=False).acquire()
    lock.extend(10)
    lock.reacquire()
assert second.lock("py:lock", timeout=600, blocking=False).acquire()

pipe = first.pipeline()
assert pipe.set("py:a", 1).incr("py:b").mget("py:a", "py:b").execute() == [True, 1, ["1", "1"]]

accounts = [f"py:account:{i}" for i in range(4)]
first.mset({account: 100 for account in accounts})

def transfer(i):
    source, target = accounts[i % 4], accounts[(i + 1) % 4]
    def move(pipe):
        left, right = int(pipe.get(source)), int(pipe.get(target))
        pipe.multi()
        pipe.set(source, left - i).set(target, right + i)
    client = (first, second)[i % 2]
    assert client.transaction(move, source, target) == [True, True]
    assert sum(map(int, client.mget(accounts))) == 400

with ThreadPoolExecutor(4) as pool:
    list(pool.map(transfer, range(20)))
assert second.mget(accounts) == ["115", "95", "95", "95"]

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

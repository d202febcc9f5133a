/** Scripts and transactions that pause across turns, while elections, snapshots and other requests happen. */
import { expect, test } from 'vitest';
import { must } from '../../../src/foundation/base/index.js';
import { TRIALS } from '../../../src/server/gateway/routing/script-trials.js';
import { SCRIPT_KEPT_MS, type Kv } from '../../../src/shard/kv/index.js';
import { whatIsMissing } from '../checks/converge.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';
import { HttpWorld } from '../worlds/http-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { pausingNode, type Pace } from '../worlds/pausing-node.js';
import { PlainWorld } from '../worlds/plain-world.js';

const SHARDS = 2;
const [KEY, OTHER_KEY] = keysOf(1, SHARDS, 2) as [string, string];
const [KEY_OF_SHARD_2] = keysOf(2, SHARDS, 1) as [string];
/** At this pace, using up a budget takes more than six seconds. */
const SLOW: Pace = { sliceSteps: 100, turnMs: 8, speedup: 0 };
const FAST: Pace = { sliceSteps: 200_000, turnMs: 0.1, speedup: 0 };
const WRITE_FOREVER = "redis.call('SET', KEYS[1], 'partial') while true do end";
const READ_SLOWLY = "local value = redis.call('GET', KEYS[1]) for i = 1, ARGV[1] + 0 do end return value";

class SlowWorld extends PlainWorld {
  constructor(
    options: ConstructorParameters<typeof PlainWorld>[2] = {},
    paceOf: Parameters<typeof pausingNode>[1] = () => SLOW,
  ) {
    const createNode = pausingNode(nodeUnderTest(null), paceOf);
    super(SHARDS, 5, { createNode, ...options });
    // Wait until the leaders are balanced.
    this.run(12_000);
  }

  askAt(via: Machine, ...words: string[]): string {
    return askRedis(this, via, words);
  }

  followerOf(group: number): Machine {
    const leader = this.leaderOf(group);
    return must(
      this.cluster.machines.find((machine) => machine !== leader),
      'follower',
    );
  }

  untilPaused(machine: Machine, isPaused: boolean): void {
    this.until('paused', 10_000, () => (firstShard(machine).isPaused === isPaused ? null : 'not yet'));
  }

  untilConverged(): void {
    this.until('converged', 30_000, () => whatIsMissing(this.cluster));
    expect(this.cluster.failure).toBeNull();
  }
}

function firstShard({ life }: Machine): Kv {
  return must(
    life?.kvs.findLast(({ firstSlot }) => firstSlot === 0),
    'first shard',
  );
}

test('a long script causes no election, and another shard keeps serving', () => {
  const world = new SlowWorld();
  const leader = world.leaderOf(1);
  const { elections } = world.checkers;
  sendRedis(world, leader, [['EVAL', WRITE_FOREVER, '1', KEY]]);
  world.untilPaused(leader, true);
  for (let count = 1; count <= 5; count++) {
    world.run(1000);
    expect(world.askAt(leader, 'INCR', KEY_OF_SHARD_2)).toBe(String(count));
  }
  expect(firstShard(leader).isPaused).toBe(true);
  expect(world.askAt(leader, 'GET', KEY)).toBe('(nil)');
  expect(world.checkers.elections).toBe(elections);
  world.untilConverged();
});

/** At the slow pace, it runs for longer than a request's timeout. */
const SPIN = 'for i = 1, 75000 do end';

test.each(['leader', 'follower'])(
  'C7 through the %s, a long script and the requests behind it get their results',
  (role) => {
    const world = new SlowWorld({}, () => ({ ...SLOW, turnMs: 24, sliceSteps: 200 }));
    const via = role === 'leader' ? world.leaderOf(1) : world.followerOf(1);
    const { elections } = world.checkers;
    const long = sendRedis(world, via, [['EVAL', `${SPIN} return redis.call('INCR', KEYS[1])`, '1', KEY]]);
    world.untilPaused(world.leaderOf(1), true);
    const inLog = sendRedis(world, via, [['INCR', KEY]]);
    const read = sendRedis(world, via, [['EXISTS', KEY]]);
    // The leader now rejects new writes.
    world.run(3500);
    const later = sendRedis(world, via, [
      ['INCR', KEY],
      ['INCRBY', KEY, '10'],
      ['GET', KEY],
    ]);
    expect(world.askAt(via, 'INCR', KEY_OF_SHARD_2)).toBe('1');
    world.run(5000);
    expect(firstShard(world.leaderOf(1)).isPaused).toBe(true);
    expect([long(), inLog(), read(), later()]).toEqual([['1'], ['2'], ['1'], ['3', '13', '13']]);
    expect(world.checkers.elections).toBe(elections);
  },
);

test.each(['quorum', 'lease'] as const)(
  'C7 long reads at a follower get their results, and hold up no other connection (reads: %s)',
  (reads) => {
    const world = new SlowWorld({ reads }, () => ({ ...SLOW, turnMs: 24, sliceSteps: 200 }));
    const via = world.followerOf(1);
    world.askAt(via, 'SET', KEY, 'old');
    // A trial would go to the leader, because requests wait behind it.
    for (let i = 0; i < TRIALS; i++) world.askAt(via, 'EVAL_RO', READ_SLOWLY, '1', KEY, '1');
    world.run(500);
    const long = sendRedis(world, via, [
      ['EVAL_RO', READ_SLOWLY, '1', KEY, '75000'],
      ['EVAL_RO', READ_SLOWLY, '1', KEY, '1000'],
      ['GET', KEY],
    ]);
    world.run(500);
    const beginMs = world.loop.now();
    expect(world.askAt(via, 'SET', KEY, 'new')).toBe('OK');
    expect(world.askAt(via, 'GET', KEY)).toBe('new');
    expect(world.loop.now() - beginMs).toBeLessThan(1000);
    world.run(6000);
    expect(long()).toEqual(['old', 'new', 'new']);
  },
);

test('C7 a long script with keys in two shards runs to its end', () => {
  const world = new SlowWorld({}, () => ({ ...SLOW, turnMs: 24, sliceSteps: 200 }));
  const via = world.followerOf(1);
  const script = `for i = 1, 55000 do end return redis.call('INCR', KEYS[1]) + redis.call('INCR', KEYS[2])`;
  expect(world.askAt(via, 'EVAL', script, '2', KEY, KEY_OF_SHARD_2)).toBe('2');
  expect(world.askAt(via, 'MGET', KEY, KEY_OF_SHARD_2)).toBe('[1 1]');
});

test.each([
  ['participant', KEY],
  ['primary shard', KEY_OF_SHARD_2],
])('C7 a batch of cross-shard transactions waits for a long script in its %s', (_, key) => {
  const world = new SlowWorld({}, () => ({ ...SLOW, turnMs: 24, sliceSteps: 200 }));
  const via = world.followerOf(2);
  sendRedis(world, via, [['EVAL', SPIN, '1', key]]);
  world.run(50);
  const increment = [['MULTI'], ['INCR', KEY], ['INCR', KEY_OF_SHARD_2], ['EXEC']];
  const replies = sendRedis(world, via, [...increment, ...increment])();
  expect([replies[3], replies[7]]).toEqual(['[1 1]', '[2 2]']);
});

test('requests time out once a busy shard is cut off', () => {
  const world = new SlowWorld();
  const via = world.followerOf(1);
  const long = sendRedis(world, via, [['EVAL', WRITE_FOREVER, '1', KEY]]);
  world.run(2000);
  world.network.isolate(via.nodeId);
  expect(long()[0]).toMatch(/^OUTCOMEUNKNOWN/);
});

test('a snapshot replaces an entry that is paused', () => {
  const world = new SlowWorld({ checkpointEntries: 16 }, ({ grpc }) =>
    grpc.startsWith('n3:') ? SLOW : FAST,
  );
  const { cluster, network } = world;
  const [via, , slow] = cluster.machines as [Machine, Machine, Machine];
  cluster.transfer(world.leaderOf(1), 1, via.nodeId);
  world.run(500);
  expect(world.askAt(via, 'EVAL', WRITE_FOREVER, '1', KEY)).toContain('work budget');
  world.untilPaused(slow, true);
  network.isolate(slow.nodeId);
  for (let count = 1; count <= 80; count++) expect(world.askAt(via, 'INCR', OTHER_KEY)).toBe(String(count));
  const kv = firstShard(slow);
  const discardState = kv.discardState.bind(kv);
  const wasPaused: boolean[] = [];
  kv.discardState = () => {
    wasPaused.push(kv.isPaused);
    discardState();
  };
  network.heal();
  world.untilConverged();
  expect(wasPaused).toEqual([true]);
  cluster.transfer(via, 1, slow.nodeId);
  world.run(500);
  expect(world.leaderOf(1)).toBe(slow);
  expect(world.askAt(slow, 'MGET', KEY, OTHER_KEY)).toBe('[(nil) 80]');
});

test('a read that arrives after the lease has run out is not served behind a paused read that had the lease', () => {
  const world = new SlowWorld({ reads: 'lease' });
  const [leader, follower] = [world.leaderOf(1), world.followerOf(1)];
  expect(world.askAt(leader, 'SET', KEY, 'old')).toBe('OK');
  // The group was quiesced, so it has no lease until a quorum has confirmed a read.
  expect(world.askAt(leader, 'GET', KEY)).toBe('old');
  const paused = sendRedis(world, leader, [['EVAL_RO', READ_SLOWLY, '1', KEY, '50000']]);
  world.run(50);
  world.network.isolate(leader.nodeId);
  world.until('new leader', 5000, () => (world.cluster.leaders(1).some((m) => m !== leader) ? null : 'none'));
  expect(world.askAt(follower, 'SET', KEY, 'new')).toBe('OK');
  const later = sendRedis(world, leader, [['GET', KEY]]);
  // The first read began before the write, so it may return the old value.
  expect(paused()).toHaveLength(1);
  expect(later()).toEqual([expect.stringMatching(/^CLUSTERDOWN/)]);
  world.network.heal();
  world.untilConverged();
  expect(world.askAt(leader, 'GET', KEY)).toBe('new');
});

test('a long read finishes while the keys that it reads keep expiring', () => {
  const world = new SlowWorld({ network: { delayMs: [5, 10] } }, () => ({ ...SLOW, sliceSteps: 2000 }));
  const leader = world.leaderOf(1);
  const keys = Array.from({ length: 700 }, (_, i) => `{${KEY}}${i}`);
  sendRedis(
    world,
    leader,
    keys.map((key, i) => ['SET', key, '1', 'PX', String(1000 + 4 * i)]),
  )();
  world.run(1000);
  expect(Number(world.askAt(leader, 'EXISTS', ...keys))).toBeGreaterThan(0);
});

test('replicas agree on a transaction that reads an expiry time after the clocks were set back', () => {
  const world = new PlainWorld(1, 3);
  const { cluster } = world;
  const leader = world.leaderOf(1);
  const follower = must(
    cluster.machines.find((machine) => machine !== leader),
    'follower',
  );
  expect(askRedis(world, follower, ['SET', 'n', '0'])).toBe('OK');
  cluster.machines.forEach(({ clock }, i) => (clock.wallOffsetMs -= 60_000 + 40 * i));
  world.run(3000);
  const expiryMs = follower.clock.wallMs() + 600_000;
  expect(askRedis(world, follower, ['SET', 'k', 'v', 'PXAT', String(expiryMs)])).toBe('OK');

  const replies = sendRedis(world, follower, [['MULTI'], ['INCR', 'n'], ['PEXPIRETIME', 'k'], ['EXEC']])();
  const [, reported] = must(/^\[1 (\d+)\]$/.exec(replies[3] ?? ''), 'the reply to EXEC');
  expect(Math.abs(Number(reported) - expiryMs)).toBeLessThan(500);
  // The result is kept in the follower's session, which is part of the hash.
  expect(firstShard(leader).figures().sessions).toBeGreaterThan(0);
  world.until('converged', 30_000, () => whatIsMissing(cluster));
  expect(new Set(cluster.machines.map((machine) => firstShard(machine).stateHash())).size).toBe(1);
});

test('a script in use is renewed without its text, and unused scripts make room for new ones', () => {
  const limits = { storedScriptsMax: 2 };
  const world = new PlainWorld(1, 3, {
    createNode: (ports, settings, onRaft, onKv) =>
      nodeUnderTest(null)(ports, settings, onRaft, onKv, { limits }),
  });
  const via = world.leaderOf(1);
  const kv = firstShard(via);
  const apply = kv.apply.bind(kv);
  let log = '';
  kv.apply = (index, term, data, results) => {
    log += Buffer.from(data).toString('latin1');
    apply(index, term, data, results);
  };
  /** Runs a script a few times, and returns whether the last run wrote the script's text to the log. */
  const sendsText = (name: string): boolean => {
    for (let i = 0; i < 3; i++) {
      log = '';
      expect(askRedis(world, via, ['EVAL', `return '${name}'`, '0'])).toBe(name);
    }
    return log.includes(name);
  };
  expect(['used', 'idle', 'third'].map(sendsText)).toEqual([false, false, true]);
  for (let ms = 0; ms <= SCRIPT_KEPT_MS; ms += 40_000) {
    world.run(40_000);
    log = '';
    expect(askRedis(world, via, ['EVAL', "return 'used'", '0'])).toBe('used');
    expect(log).not.toContain('used');
  }
  expect(['third', 'used', 'idle'].map(sendsText)).toEqual([false, false, true]);
});

test("the SDK's pops on one key wait behind a long request, and none is left in doubt", async () => {
  const world = new CacheWorld({
    shards: 1,
    requestTimeoutMs: 5000,
    createNode: pausingNode(nodeUnderTest(null), () => SLOW),
  });
  const leader = world.leaderOf(1);
  const client = await world.play(() => world.connect({ deadline: 30_000 }));
  await world.play(() => client.call('RPUSH', 'q', 'a', 'b', 'c'));
  // This takes over two seconds, but leaves no work debt, for which the shard would reject writes.
  sendRedis(world, leader, [['EVAL', "redis.call('SET', KEYS[1], 1) for i = 1, 30000 do end", '1', KEY]]);
  world.run(100);
  expect(firstShard(leader).isPaused).toBe(true);
  const popped = await world.play(() => Promise.all([1, 2, 3].map(() => client.call('LPOP', 'q'))));
  expect(popped).toEqual(['a', 'b', 'c']);
});

/** On these nodes, `SPIN` takes about four times a request's timeout. */
const VERY_SLOW_NODES = {
  requestTimeoutMs: 5000,
  createNode: pausingNode(nodeUnderTest(null), () => ({ ...SLOW, turnMs: 50, sliceSteps: 200 })),
};
const LONG_INCREMENT = `${SPIN} return redis.call('INCR', KEYS[1])`;

test.each([{}, { deadline: 60_000 }])(
  "with the options %o, the SDK's long script and the calls behind it get their results",
  async (options) => {
    const world = new CacheWorld({ shards: SHARDS, ...VERY_SLOW_NODES });
    world.run(12_000);
    await world.play(async () => {
      const client = await world.connect(options);
      await client.call('RPUSH', OTHER_KEY, 'a', 'b', 'c');
      const long = client.eval(LONG_INCREMENT, { keys: [KEY] });
      const duration = world.timeOf(long);
      await world.sleep(100);
      const inLog = [
        client.call('LPOP', OTHER_KEY),
        client.call('LPOP', OTHER_KEY),
        client.call('INCR', KEY),
      ];
      const acrossShards = client.call('MSET', KEY_OF_SHARD_2, '1', `{${KEY}}m`, '1');
      // The leader now rejects new writes, and several of the circuit breaker's probes have timed out.
      await world.sleep(8000);
      const later = [client.call('LPOP', OTHER_KEY), client.call('INCR', KEY)];
      expect(await Promise.all([long, ...inLog, ...later])).toEqual([1, 'a', 'b', 2, 'c', 3]);
      expect(await acrossShards).toBe('OK');
      expect(await duration).toBeGreaterThan(15_000);
    });
  },
);

test("a long request doesn't extend a get, a deadline that the caller chose, or an outage", async () => {
  const world = new CacheWorld({ shards: 1, ...VERY_SLOW_NODES });
  await world.play(async () => {
    const client = await world.connect({ breaker: false });
    const long = client.eval(LONG_INCREMENT, { keys: [KEY] });
    await world.sleep(100);
    const calls = [client.get(KEY), client.set(OTHER_KEY, '1', { deadline: 7000 })];
    const durations = await Promise.all(calls.map((call) => world.timeOf(call)));
    expect(durations.map((ms) => Math.round(ms / 1000))).toEqual([5, 7]);
    world.killAllBut(0);
    expect(await world.timeOf(long)).toBeLessThan(5100);
    await expect(long).rejects.toMatchObject({ code: 'OUTCOME_UNKNOWN' });
  });
});

test.each([{}, { deadline: 60_000 }])(
  "with the options %o, the SDK's long blocking stream read gets its entries",
  async (options) => {
    const ENTRIES = 200;
    const world = new CacheWorld({ shards: 1, ...VERY_SLOW_NODES });
    await world.play(async () => {
      const client = await world.connect();
      await client.call('XGROUP', 'CREATE', KEY, 'group', '0', 'MKSTREAM');
      await Promise.all(Array.from({ length: ENTRIES }, () => client.call('XADD', KEY, '*', 'a', 'b')));
      const read = client.call(
        'XREADGROUP',
        'GROUP',
        'group',
        'worker',
        'BLOCK',
        '1',
        'STREAMS',
        KEY,
        '>',
        options,
      );
      expect(await world.timeOf(read)).toBeGreaterThan(7000);
      expect(((await read) as Map<string, unknown>).get(KEY)).toHaveLength(ENTRIES);
    });
  },
);

test("another client's long request opens no circuit breaker, and holds up no other shard", async () => {
  const world = new CacheWorld({ shards: SHARDS, nodes: 1, ...VERY_SLOW_NODES });
  await world.play(async () => {
    const [client, other] = [await world.connect(), await world.connect()];
    const long = other.eval(LONG_INCREMENT, { keys: [KEY] });
    await world.sleep(200);
    await expect(client.get(KEY)).rejects.toMatchObject({ code: 'DEADLINE_EXCEEDED' });
    const writes = Array.from({ length: 30 }, (_, i) => client.set(`{${KEY}}${i}`, 'x'.repeat(50_000)));
    await world.sleep(2000);
    expect(await world.timeOf(client.get(KEY_OF_SHARD_2))).toBeLessThan(1000);
    await Promise.all([long, ...writes]);
  });
});

test('HTTP requests wait for a long request', async () => {
  const world = new HttpWorld(1, 1, 3, VERY_SLOW_NODES);
  const long = world.begin('POST /v1/call', { command: 'EVAL', args: [LONG_INCREMENT, '1', KEY] });
  await world.runUntil(() => firstShard(world.leaderOf(1)).isPaused);
  const behind = world.three.map((via, i) => world.begin(`PUT /v1/keys/k${i}`, {}, via));
  const calls = [long, ...behind];
  await world.runUntil(() => calls.every(({ status }) => status !== 0));
  expect(calls.filter(({ status }) => status >= 300).map(({ text }) => text)).toEqual([]);
});

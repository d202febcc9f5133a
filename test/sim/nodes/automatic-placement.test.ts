/** Automatic placement on real nodes in simulated time (docs/design/moving-keys.md#automatic-placement). */
import { expect, test } from 'vitest';

import { USER_MOVES_MAX } from '../../../src/server/admin/automatic-placements.js';
import { describePlaced, LINK_KEPT_MS, META_GROUP } from '../../../src/foundation/base/index.js';
import { SHARED_PLACEMENTS_MAX } from '../../../src/cluster/coordinator/planning/key-placement.js';
import { TRIALS } from '../../../src/server/gateway/routing/script-trials.js';
import { EMPTY_META, openSlotMigration, placementsOf } from '../../../src/cluster/meta/index.js';
import { sendRedis } from '../clients/resp-call.js';
import { BackupWorld } from '../worlds/backup-world.js';
import { playing } from '../worlds/cache-world.js';
import type { PlainWorld } from '../worlds/plain-world.js';

const ADD_JOB = "local id = redis.call('INCR', KEYS[1]) redis.call('SET', ARGV[1] .. id, 'job') return id";
const NO_ORDER = ['CLIENT', 'NO-ORDER', 'ON'];
const INCREMENT = "return redis.call('INCR', ARGV[1])";

const stateOf = (world: PlainWorld) => world.checkers.truth.state ?? EMPTY_META;
const placed = (world: PlainWorld): string[] => placementsOf(stateOf(world)).list.map(describePlaced);
const plansOf = (world: PlainWorld): string[] =>
  stateOf(world).plans.map(({ kind, state }) => `${kind} ${state}`);
const range = <T>(length: number, each: (i: number) => T): T[] => Array.from({ length }, (_, i) => each(i));
const numbersOf = (replies: string[]): unknown[] =>
  replies.map((reply) => (reply.includes('error') ? reply : (JSON.parse(reply) as { value: unknown }).value));
/** With more keys, the script is a cross-shard transaction at first. */
const addJob = (prefix: string, ...more: string[]): string[] => [
  'EVAL',
  ADD_JOB,
  String(1 + more.length),
  ...['id', ...more].map((name) => prefix + name),
  prefix,
];

/** These keys are in four different shards, unless their database is placed. */
const SPREAD_KEYS = ['a:{a}', 'a:{b}', 'a:{c}', 'a:{d}'];

test.each([
  ['one shard', []],
  ['several shards', ['wait', 'meta', 'events']],
])(
  'a pipeline of scripts with declared keys in %s waits for its undeclared keys, and stays in order',
  async (_, more) => {
    const world = new BackupWorld(4, 1);
    for (const queue of ['bull:a:', 'bull:b:']) {
      const pipeline = range(40, (i) => [addJob(queue, ...more), ['DEL', `${queue}${i + 1}`]]).flat();
      expect(numbersOf(world.ask(...pipeline))).toEqual(range(40, (i) => [i + 1, 1]).flat());
    }
    expect((await world.quorate('place list')).out).toMatch(
      /\nprefix bull:a: .* automatic: scripts.*\nprefix bull:b: /,
    );
    const { placements } = (await world.json('place list')) as { placements: { shard: number }[] };
    expect(new Set(placements.map(({ shard }) => shard)).size).toBe(2);
    expect((await world.quorate('events')).out).toMatch(
      /prefix \(hidden\) is placed in shard \d \(automatic/,
    );
    expect((await world.quorate('rules list')).out).not.toContain('bull');
    world.run(1000);
    expect(await world.json('place prefix bull:a:')).not.toHaveProperty('automatic');
    await world.json('place bullmq');
    expect(placed(world)).toEqual(['prefix bull:', 'prefix bull:a:']);
  },
);

test('a script that a later command has overtaken is not run after it', () => {
  const world = new BackupWorld(4, 2);
  const increment = (key: string): string[] => ['EVAL', INCREMENT, '1', '{a}', key];
  world.ask(...range(TRIALS, () => increment('{a}')));
  const [, script, set] = world.ask(NO_ORDER, increment('{b}'), ['SET', '{b}', '10']);
  expect([script, set]).toEqual([expect.stringContaining('TRYAGAIN'), expect.stringContaining('OK')]);
  expect(numbersOf(world.ask(increment('{b}'), increment('{c}')))).toEqual([11, 1]);
});

test('a command for another shard waits for a script whose keys are being placed', () => {
  const world = new BackupWorld(4, 2);
  const increment = (key: string): string[] => ['EVAL', INCREMENT, '1', '{a}', key];
  world.ask(...range(TRIALS, () => increment('{a}')));
  expect(numbersOf(world.ask(increment('{b}'), ['INCRBY', '{b}', '10']))).toEqual([1, 11]);
});

test("that also holds if the later command's key isn't in the script's link", () => {
  const world = new BackupWorld(4, 2);
  const script = "redis.call('INCR', ARGV[1]) return redis.call('INCR', ARGV[2])";
  const increment = (...keys: string[]): string[] => ['EVAL', script, '1', '{a}', ...keys];
  world.ask(...range(TRIALS, () => increment('{a}', '{a}')));
  const [, reply] = world.ask(NO_ORDER, increment('{b}', '{c}'), ['SET', '{c}', '10']);
  expect([reply, placed(world)]).toEqual([expect.stringContaining('TRYAGAIN'), ['prefix {a}', 'prefix {b}']]);
  expect(world.number('INCR', '{c}')).toBe(11);
});

test('queues that start together on 16 shards are placed within a second, while their clients compete for locks', () => {
  const world = new BackupWorld(16, 11, undefined, { requestTimeoutMs: 1000 });
  const clients = range(8, (queue) => {
    world.run(15);
    const job = addJob(`bull:q${queue}:`, ...range(9, (i) => `key${i}`));
    return world.cluster.machines.map((machine) => sendRedis(world, machine, [job, job]));
  });
  for (const ofQueue of clients)
    expect(ofQueue.flatMap((replies) => replies()).sort()).toEqual(range(6, (i) => String(i + 1)));
  expect(placed(world)).toHaveLength(8);
});

test('every way to use an undeclared key works', () => {
  const world = new BackupWorld(4, 3);
  const exists = "return redis.pcall('EXISTS', unpack(ARGV))";
  expect(world.number('EVAL_RO', exists, '1', 'read:0', ...world.fill('read:', 20))).toBe(20);
  world.fill('listed:', 20);
  expect(world.number('EVAL', "return #redis.call('KEYS', 'listed:*')", '0')).toBe(20);
  expect(world.number('EVAL', INCREMENT, '1', '', '{a}empty')).toBe(1);
  expect(
    world.number('EVAL', "redis.call('INCR', '{b}x') return redis.call('INCR', '{d}x')", '0', 'read:'),
  ).toBe(1);
  const multi = [
    ['MULTI'],
    ['SET', 'x', '1'],
    ['RENAME', 'x', 'z'],
    ...range(9, () => addJob('multi:')),
    ['EXEC'],
  ];
  expect(world.ask(...multi).join()).not.toContain('error');
  expect(placed(world).join()).not.toContain('database');
});

test('a script that keeps using new names gets them placed, and then its database', () => {
  const world = new BackupWorld(4, 3, undefined, { nodes: 1 });
  const addJobs = (count: number) => numbersOf(world.ask(...range(count, () => addJob('job'))));
  expect(addJobs(20)).toEqual(range(20, (i) => i + 1));
  expect(placed(world).filter((each) => !each.startsWith('key job'))).toEqual([]);
  expect(addJobs(100)).toEqual(range(100, (i) => i + 21));
  expect(placed(world)).toContain('database 0');
});

test.each([1, 4])(
  'a script with a prefix for each user gets their common prefix (%i shards)',
  async (shards) => {
    const world = new BackupWorld(shards, 3, undefined, { nodes: 1 });
    const users = 3 * SHARED_PLACEMENTS_MAX;
    world.number(...addJob('app:queue:'));
    expect(range(users, (i) => world.number(...addJob(`app:user:${i}:`)))).toEqual(range(users, () => 1));
    if (shards === 1) await world.json('shard split 1');
    expect(placed(world).filter((each) => each !== 'prefix app:queue:')).toEqual(['prefix app:user:']);
  },
);

test('SWAPDB still works after one of its databases was placed automatically', () => {
  const world = new BackupWorld(4, 3);
  const keys = range(20, (i) => `a:${i}`);
  world.ask(
    ...keys.map((key) => ['SET', key, '0']),
    ['SELECT', '2'],
    ...range(30, (i) => ['SET', `b:${i}`, '2']),
  );
  expect(world.number('EVAL', "return redis.call('DBSIZE')", '0')).toBe(20);
  expect(placed(world)).toEqual(['database 0']);
  const replies = world.ask(['SWAPDB', '0', '2'], ['SELECT', '2'], ['DBSIZE'], ['EXISTS', ...keys]);
  expect(replies.join()).not.toContain('error');
  expect(numbersOf(replies.slice(-2))).toEqual([20, 20]);
});

test.each([1, 2])('concurrent swaps that share a database run in one order (seed %i)', (seed) => {
  const world = new BackupWorld(8, seed);
  const keys = range(40, (i) => `k${i}`);
  const databases = range(4, String);
  for (const database of databases)
    world.ask(['SELECT', database], ...keys.map((key) => ['SET', key, database]));
  const swaps = world.cluster.machines.map((machine, i) =>
    sendRedis(world, machine, [['SWAPDB', '0', `${i + 1}`]]),
  );
  expect(swaps.flatMap((replies) => replies())).toEqual(['OK', 'OK', 'OK']);
  for (const database of databases)
    expect(new Set(world.ask(['SELECT', database], ...keys.map((key) => ['GET', key])).slice(1)).size).toBe(
      1,
    );
});

test('a blocked client gets the element that SWAPDB brings, before a command that is pipelined behind the swap', () => {
  const world = new BackupWorld(4, 3);
  for (const machine of world.three) {
    for (const removal of ['SWAPDB 0 1', 'LPOP l', 'DEL l a b']) {
      world.ask(['SELECT', '1'], ['RPUSH', 'l', 'job']);
      const blocked = sendRedis(world, machine, [['BLPOP', 'l', '2']]);
      world.run(200);
      sendRedis(world, machine, [['SWAPDB', '0', '1'], removal.split(' ')])();
      expect(blocked().join()).toContain('job');
    }
  }
});

test('a transaction with a command on all keys runs after its placement', () => {
  const world = new BackupWorld(4, 3, undefined, { nodes: 1 });
  const machine = world.machineOf(1);
  const cases = [
    ['RANDOMKEY', 'b0:{b}'],
    ['KEYS *', '[b1:{b}]'],
    ['DBSIZE', '1'],
    ['FLUSHDB', 'OK'],
    ['SCAN 0', '[cursor []]'],
  ] as const;
  for (const [i, [command, reply]] of cases.entries()) {
    const script = ['EVAL', INCREMENT, '1', `a${i}:{a}`, `b${i}:{b}`];
    const replies = sendRedis(world, machine, [
      ['FLUSHDB'],
      ['MULTI'],
      script,
      command.split(' '),
      ['EXEC'],
    ])();
    expect(replies.at(-1)?.replace(/\d{4,}/, 'cursor')).toBe(`[1 ${reply}]`);
    expect(placed(world)).toHaveLength(2 * (i + 1));
  }
});

test('MOVE and COPY leave and enter a placed database, but not from a script', () => {
  const world = new BackupWorld(4, 3, undefined, { nodes: 1 });
  world.number('EVAL', "return redis.call('DBSIZE')", '0');
  const scripts = SPREAD_KEYS.map((key) => {
    world.ask(['SET', key, 'v']);
    expect(world.number('MOVE', key, '2')).toBe(1);
    expect(numbersOf(world.ask(['SELECT', '2'], ['COPY', key, key, 'DB', '0']).slice(1))).toEqual([1]);
    return ['EVAL', "return redis.call('MOVE', KEYS[1], 3)", '1', key];
  });
  expect(world.ask(...scripts).filter((reply) => reply.includes('CROSSSLOT'))).toHaveLength(3);
  expect(placed(world)).toEqual(['database 0']);
});

test('a script with keys in several shards gets CROSSSLOT for MOVE and COPY ... DB, and places nothing', () => {
  const world = new BackupWorld(4, 3, undefined, { nodes: 1 });
  world.ask(...SPREAD_KEYS.map((key) => ['SET', key, '1']));
  for (const call of ["'MOVE', KEYS[1], 1", "'COPY', KEYS[1], KEYS[2], 'DB', 1"]) {
    const script = `redis.call('INCR', KEYS[3]) return redis.pcall(${call})`;
    expect(world.ask(['EVAL', script, '4', ...SPREAD_KEYS]).join()).toContain('CROSSSLOT');
  }
  const copy = "return redis.call('COPY', KEYS[1], KEYS[2], 'DB', 0, 'REPLACE')";
  expect(world.number('EVAL', copy, '4', ...SPREAD_KEYS)).toBe(1);
  expect([world.number('INCR', 'a:{c}'), placed(world)]).toEqual([2, []]);
});

test('only a real hash tag ends a prefix', () => {
  const world = new BackupWorld(4, 3, undefined, { nodes: 1 });
  for (const prefix of ['a}b:', 'c{}d:', 'e}{f}:']) world.number(...addJob(prefix, 'a', 'b', 'c'));
  world.number('EVAL', INCREMENT, '1', 'e}{a}:', 'e}{b}:');
  expect(placed(world)).toEqual(['a}b:', 'c{}d:', 'e}{a}', 'e}{b}'].map((prefix) => `prefix ${prefix}`));
});

test('SWAPDB swaps in all shards or in none if its node crashes', () => {
  const world = new BackupWorld(4, 3);
  const machine = world.machineOf(2);
  const outcomes = [0, 1, 2, 4, 6, 9, 50].map((ms) => {
    const keys = world.fill('k', 20);
    sendRedis(world, machine, [['SWAPDB', '2', '3'], ['DBSIZE']])();
    sendRedis(world, machine, [['SWAPDB', '0', '1']]);
    world.run(ms);
    world.cluster.crash(machine, 'kill');
    world.run(3000);
    const counts = sendRedis(world, world.machineOf(1), [
      ['DEL', ...keys],
      ['SELECT', '1'],
      ['DEL', ...keys],
    ])();
    world.cluster.start(machine);
    world.run(2000);
    return counts.join(' ');
  });
  expect(new Set(outcomes)).toEqual(new Set(['20 OK 0', '0 OK 20']));
});

test('many large keys are moved together by their prefix, or the error names the command that does it', async () => {
  const world = new BackupWorld(8, 4, undefined, { nodes: 1 });
  const deleteAll = (prefix: string): string[] => {
    const keys = range(24, (i) => prefix + i);
    for (const key of keys) world.ask(['SETRANGE', key, '1500000', 'x']);
    return ['EVAL', "return redis.call('DEL', unpack(KEYS))", '24', ...keys];
  };
  expect([world.number(...deleteAll('day:')), placed(world)]).toEqual([24, ['prefix day:']]);
  const request = deleteAll('large');
  expect(world.ask(request).join()).toMatch(/CROSSSLOT.*quorate place/);
  world.run(1000);
  await world.json('place prefix large');
  expect(world.number(...request)).toBe(24);
});

test('keys that are too large to copy for each request are moved together', async () => {
  const world = new BackupWorld(2, 4, undefined, { nodes: 1 });
  for (const key of ['a', 'b']) world.ask(...range(17, () => ['RPUSH', key, 'x'.repeat(2 ** 20)]));
  expect(
    world.number('EVAL', "return redis.call('LLEN', KEYS[1]) + #redis.call('LPOP', KEYS[2])", '2', 'a', 'b'),
  ).toBe(17 + 2 ** 20);
  expect(placed(world)).toEqual(['key a', 'key b']);
  world.ask(['DEL', 'a', 'b']);
  world.run(1000);
  await world.json('place remove key a');
  expect(placed(world)).toEqual(['key b']);
});

test('a large RENAME or SUNIONSTORE places its keys by name, and leaves the rest of their prefix alone', () => {
  const world = new BackupWorld(8, 4, undefined, { nodes: 1 });
  for (const key of ['set:a', 'set:b'])
    world.ask(...range(17, (i) => ['SADD', key, String(i).padEnd(2 ** 20, 'x')]));
  expect(world.number('SUNIONSTORE', 'set:new', 'set:a', 'set:b')).toBe(17);
  expect(world.ask(['RENAME', 'set:new', 'set:live']).join()).toContain('OK');
  expect(world.number('SCARD', 'set:live')).toBe(17);
  expect(placed(world)).toEqual(['a', 'b', 'new', 'live'].map((name) => `key set:${name}`));
});

test.each(['the balancer', 'an operator'])('keys are placed before %s splits their shard', async (who) => {
  const world = new BackupWorld(1, 5);
  world.ask(addJob('bull:q:'), ['MULTI'], ['INCR', 'account:1'], ['DECR', 'account:2'], ['EXEC']);
  world.set('internal.loadWindowMs', '3000');
  world.fill('k', 300, 4000);
  world.run(5000);
  expect(placed(world)).toEqual([]);
  if (who === 'an operator') await world.json('shard split 1');
  else world.set('shards.splitBytes', '1mb');
  world.stepUntil('split', 30_000, () => plansOf(world).includes('split done'));
  expect(placed(world)).toEqual(['prefix bull:q:']);
  expect(numbersOf(world.ask(...range(9, () => addJob('bull:q:'))))).toEqual(range(9, (i) => i + 2));
  expect(plansOf(world)).toEqual(['split done']);
});

test("an automatic split yields to a waiting request, and an operator's split makes it fail at its deadline", () => {
  const world = new BackupWorld(2, 6, undefined, { requestTimeoutMs: 5000 });
  const jobs = (queue: string): string => world.ask(addJob(queue, 'a', 'b', 'c', 'd')).join();
  const isCopying = (): boolean => openSlotMigration(stateOf(world))?.slotMigration.phase === 'copying';
  world.set('shards.copyBytesPerSecondMax', '64kb');
  for (const prefix of ['a', 'b', 'c']) world.fill(prefix, 300, 4000);
  const id = world.beginSlotMigration({
    action: 'split',
    group: 1,
    at: 0,
    parts: 0,
    nodes: [],
    force: false,
  });
  const beganMs = world.loop.now();
  expect(jobs('q:a:')).toContain('TRYAGAIN');
  expect(world.loop.now() - beganMs).toBeGreaterThan(4900);
  world.finish(id);
  world.stepUntil('placed', 5000, () => plansOf(world).includes('place done'));

  world.set('internal.loadWindowMs', '3000');
  world.set('shards.splitBytes', '1mb');
  world.stepUntil('splitting', 30_000, isCopying);
  expect(jobs('q:b:')).not.toContain('error');
  world.stepUntil('splitting again', 10_000, isCopying);
  expect(plansOf(world).slice(2)).toEqual(['split aborted', 'place done', 'split running']);
});

test.each([0, 25, 40, 60])('a waiting script runs once if the coordinator crashes after %i ms', (ms) => {
  const world = new BackupWorld(4, 7, undefined, { requestTimeoutMs: 9000 });
  world.cluster.transfer(world.leaderOf(META_GROUP), META_GROUP, 2);
  world.run(200);
  world.loop.schedule(world.loop.owner(), ms, () => world.cluster.crash(world.machineOf(2), 'kill'));
  expect(numbersOf(world.ask(...range(9, () => addJob('q:'))))).toEqual(range(9, (i) => i + 1));
});

test("a user gets an error that names the cause instead of moving another user's keys", () => {
  const world = new BackupWorld(4, 8);
  world.ask(['ACL', 'SETUSER', 'tenant', 'on', '>a-long-password', '+@all', '~own:*', '%R~*']);
  const asTenant = (...commands: string[][]) =>
    world.ask(['AUTH', 'tenant', 'a-long-password'], ...commands).slice(1);
  expect(asTenant(['EVAL', "return redis.call('KEYS', 'other:*')", '1', 'own:1']).join()).toMatch(
    /not done automatically, because the user/,
  );
  expect(numbersOf(asTenant(...range(9, () => addJob('own:q:'))))).toEqual(range(9, (i) => i + 1));
  expect(asTenant(['EVAL', "return redis.call('DBSIZE')", '1', 'own:1']).join()).toContain('would miss');
  expect(placed(world)).toEqual(['prefix own:']);
});

test("a queue can use its rule's whole memory limit", async () => {
  const world = new BackupWorld(4, 9);
  await world.json("rules set 'bull:*' --max-memory 1mb --evict never --yes");
  world.ask(...range(9, () => addJob('bull:q:')));
  world.run(3000);
  expect(world.number('EXISTS', ...world.fill('bull:q:', 90, 10_000))).toBe(90);
});

test('a placement is removed once no script has needed it for three days', () => {
  const world = new BackupWorld(2, 10, undefined, { nodes: 1 });
  const skipTime = (): void => {
    world.machineOf(1).clock.wallOffsetMs += 0.6 * LINK_KEPT_MS;
    world.ask(addJob('busy:'), ['RENAME', 'idle:1', 'idle:1']);
    world.run(610_000);
  };
  for (const queue of ['busy:', 'idle:']) world.ask(...range(9, () => addJob(queue)));
  skipTime();
  expect(placed(world)).toHaveLength(2);
  skipTime();
  expect([placed(world), world.number('DBSIZE')]).toEqual([['prefix busy:'], 22]);
});

test(
  "the SDK's scripts wait too, and the SDK finds a placed key",
  playing(async (cache) => {
    const add = (): Promise<unknown> => cache.eval(ADD_JOB, { keys: ['id'], args: ['job:'] });
    expect(new Set(await Promise.all(range(30, add)))).toEqual(new Set(range(30, (i) => i + 1)));
    expect(await cache.call('GET', 'id')).toBe('30');
    for (let i = 0; i < 9; i++) expect(await cache.call('INCR', `id${i}`)).toBe(1);
    const read = "return redis.call('EXISTS', unpack(ARGV))";
    expect(await cache.eval(read, { keys: ['r:'], args: range(9, (i) => `r:${i}`), readOnly: true })).toBe(0);
  }),
);

test(
  "the SDK's concurrent scripts stay in order, and its scripts without keys reach placed keys",
  playing(
    async (cache, world) => {
      const add = "redis.call('SET', ARGV[1], 1) return redis.call('INCR', KEYS[1])";
      for (const queue of ['a:', 'b:']) {
        const jobs = range(30, (i) => cache.eval(add, { keys: [`${queue}id`], args: [queue + i] }));
        expect(await Promise.all(jobs)).toEqual(range(30, (i) => i + 1));
      }
      await world.sleep(1000);
      for (const key of ['a:id', 'b:id']) expect(await cache.eval(INCREMENT, { args: [key] })).toBe(31);
    },
    { shards: 2, nodes: 1 },
  ),
);

test("a placement that would evict much of a node's cache is refused", () => {
  const world = new BackupWorld(2, 11, undefined, { nodes: 1 });
  world.set('eviction.policy', 'lru');
  world.set('memory.max', '4mb');
  world.run(5000);
  for (const prefix of ['k:a', 'k:b', 'k:c']) world.fill(prefix, 100, 10_000);
  world.run(5000);
  const [reply] = world.ask(['EVAL', "return #redis.call('KEYS', 'k:*')", '0']);
  expect([reply, world.number('DBSIZE')]).toEqual([expect.stringContaining("nodes' memory"), 300]);
});

test("a user can't cause one slot migration after another", () => {
  const world = new BackupWorld(2, 12, undefined, { nodes: 1 });
  world.ask(['ACL', 'SETUSER', 'tenant', 'on', '>a-long-password', '+@all', '~t:*']);
  const list = (prefix: string): string[] => [
    'EVAL',
    "return redis.call('KEYS', KEYS[1] .. '*')",
    '1',
    prefix,
  ];
  const widening = range(USER_MOVES_MAX + 2, (i) => list(`t${':'.repeat(100 - i)}`));
  const replies = world.ask(['AUTH', 'tenant', 'a-long-password'], ...widening);
  expect(replies.filter((reply) => reply.includes('too many placements this hour'))).toHaveLength(2);
  expect(world.ask(list('other:')).join()).not.toContain('error');
  world.machineOf(1).clock.wallOffsetMs += 3_600_000;
  world.run(2000);
  expect(world.ask(['AUTH', 'tenant', 'a-long-password'], list('t:')).join()).not.toContain('error');
});

test("a backup's placement replaces an automatic one", async () => {
  const world = new BackupWorld(2, 13, undefined, { nodes: 1 });
  await world.json('place celery');
  await world.json('backup create backups');
  const other = new BackupWorld(2, 14, world.store, { nodes: 1 });
  other.ask(['EVAL', "return redis.call('DBSIZE')", '0']);
  other.run(1000);
  await other.json('restore backups --yes');
  expect(placementsOf(stateOf(other)).isQueue(0)).toBe(true);
});

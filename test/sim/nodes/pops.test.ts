/** A popped element is never lost inside the cluster, whichever leader, node or client fails (docs/design/guarantees.md, "Popped elements"). */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import { REDELIVER_AFTER_MS } from '../../../src/replication/shard-replica/background/redelivery.js';
import type { Kv } from '../../../src/shard/kv/index.js';
import type { LocalState } from '../../../src/shard/kv/commands/command-context.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

const SHARD = 1;
/** A silently broken link is closed after this long, which leaves time to retry its commands before their deadlines. */
const NOTICED_MS = 1000;
const LARGE = 'x'.repeat(100_000);

function setUp(seed: number, elements: readonly string[], redelivers = false) {
  const world = new PlainWorld(1, seed, { network: { idleMs: NOTICED_MS } });
  if (redelivers) world.set('rule:q*', 'redeliver=true');
  world.run(2000);
  const leader = world.leaderOf(SHARD);
  const [follower, third] = world.cluster.machines.filter((each) => each !== leader) as [Machine, Machine];
  if (elements.length > 0) askRedis(world, leader, ['RPUSH', 'q', ...elements]);
  return { world, leader, follower, third };
}

const kvOf = (machine: Machine): Kv & LocalState => machine.life?.kvs.at(-1) as Kv & LocalState;

/** Stops right after the event in which the leader applies the next change, before it sends the reply. */
function untilApplied(world: PlainWorld, leader: Machine, changes = 1): void {
  const version = kvOf(leader).lastVersion + changes;
  world.stepUntil('the change', 5000, () => kvOf(leader).lastVersion >= version);
}

function connect(world: PlainWorld, via: Machine, onReply: (reply: RespReply) => void = () => undefined) {
  const parser = new RespReplies();
  const client = {
    isClosed: false,
    send: (...commands: string[][]) => stream.write(Buffer.concat(commands.map(encodeRequest))),
    close: () => stream.destroy(),
    pause: () => stream.pause(),
  };
  const stream = world.network.connectStream(world.loop.owner(), via.settings.resp[0]?.address ?? '', {
    onData: (bytes) => parser.push(bytes).forEach(onReply),
    onDrain: () => undefined,
    onClose: () => void (client.isClosed = true),
  });
  return client;
}

const listAt = (world: PlainWorld, via: Machine): string => askRedis(world, via, ['LRANGE', 'q', '0', '-1']);

test.each([
  ['LPOP', [['LPOP', 'q']]],
  ['a script', [['EVAL', "return redis.call('LPOP', KEYS[1])", '1', 'q']]],
  ['EXEC', [['MULTI'], ['LPOP', 'q'], ['EXEC']]],
])(
  'the leader dies after it committed %s of 100 KB: the client gets that element, once',
  (_what, commands) => {
    const { world, leader, follower } = setUp(1, [LARGE, 'next']);
    const replies = sendRedis(world, follower, commands);
    untilApplied(world, leader);
    world.cluster.crash(leader, 'kill');
    expect(replies().at(-1)?.includes(LARGE)).toBe(true);
    expect(kvOf(world.leaderOf(SHARD)).figures().sessionDuplicates).toBe(1);
    expect(listAt(world, follower)).toBe('[next]');
  },
);

test.each(['own node', 'other node'])(
  'the leader (the client’s %s) is replaced during a pipeline of pushes',
  (where) => {
    const { world, leader, follower, third } = setUp(2, []);
    const numbers = Array.from({ length: 3000 }, (_, i) => i + 1);
    const pushes = numbers.map((number) => ['RPUSH', 'q', String(number)]);
    const replies: unknown[] = [];
    const client = connect(world, where === 'own node' ? leader : follower, (reply) =>
      replies.push(reply.kind === 'int' ? reply.value : reply),
    );
    client.send(...pushes.slice(0, 1500));
    untilApplied(world, leader);
    world.cluster.pause(leader);
    // The old leader either appends these pushes when it resumes, or never receives them.
    client.send(...pushes.slice(1500));
    world.until('a new leader', 5000, () =>
      world.cluster.leaders(SHARD).some((each) => each !== leader) ? null : 'none',
    );
    if (where === 'own node') world.cluster.resume(leader);
    else world.cluster.crash(leader, 'kill');
    world.until('the replies', 5000, () => (replies.length < numbers.length ? 'missing' : null));
    expect(replies).toEqual(numbers);
    expect(listAt(world, third)).toBe(`[${numbers.join(' ')}]`);
  },
);

test.each([false, true])(
  'the client disconnects while its pops are in flight and the leader dies (redeliver: %s)',
  (redelivers) => {
    const { world, leader, follower } = setUp(3, ['a', 'b', 'c', 'd'], redelivers);
    const client = connect(world, follower);
    client.send(['LPOP', 'q'], ['RPOP', 'q'], ['LPOP', 'q']);
    untilApplied(world, leader, 3);
    world.cluster.crash(leader, 'kill');
    client.close();
    world.run(3000);
    expect(listAt(world, follower)).toBe('[a b c d]');
    world.run(2 * REDELIVER_AFTER_MS);
    expect(listAt(world, follower)).toBe('[a b c d]');
  },
);

test('a pop whose outcome is unknown at its deadline is requeued after the outage', () => {
  const { world, leader, follower, third } = setUp(4, ['a', 'b']);
  const replies = sendRedis(world, follower, [['LPOP', 'q']]);
  untilApplied(world, leader);
  for (const machine of [leader, third]) world.cluster.crash(machine, 'kill');
  expect(replies()[0]).toMatch(/^OUTCOMEUNKNOWN .*requeued/);
  world.run(30_000);
  world.cluster.start(third);
  world.run(8000);
  expect(listAt(world, follower)).toBe('[a b]');
});

test.each([
  [true, '[b c]'],
  [false, '[c]'],
])('the client’s node dies between commit and reply (redeliver: %s)', (redelivers, left) => {
  const { world, leader, follower, third } = setUp(5, ['a', 'b', 'c'], redelivers);
  expect(askRedis(world, follower, ['LPOP', 'q'])).toBe('a');
  connect(world, follower).send(['LPOP', 'q']);
  untilApplied(world, leader);
  world.cluster.crash(follower, 'kill');
  world.cluster.start(follower);
  // The next leader must take over the redelivery, although no client keeps the group from quiescing.
  world.run(3000);
  world.cluster.crash(leader, 'kill');
  world.run(REDELIVER_AFTER_MS + 3000);
  expect(listAt(world, third)).toBe(left);
});

test('a node that was only partitioned doesn’t requeue elements that were redelivered', () => {
  const { world, leader, follower } = setUp(6, ['a', 'b'], true);
  connect(world, follower).send(['LPOP', 'q']);
  untilApplied(world, leader);
  world.network.isolate(follower.nodeId);
  world.run(REDELIVER_AFTER_MS + 2000);
  expect(listAt(world, leader)).toBe('[a b]');
  world.network.heal();
  world.run(10_000);
  expect(listAt(world, leader)).toBe('[a b]');
});

test('nothing is redelivered while a live node waits for a slow client, or after an outage', () => {
  const { world, leader, follower, third } = setUp(7, [LARGE.repeat(4), 'b'], true);
  const client = connect(world, follower);
  client.pause();
  client.send(['LPOP', 'q']);
  world.run(2 * REDELIVER_AFTER_MS);
  for (const machine of [leader, third]) world.cluster.crash(machine, 'kill');
  world.run(2 * REDELIVER_AFTER_MS);
  world.cluster.start(third);
  world.run(2 * REDELIVER_AFTER_MS);
  expect(listAt(world, follower)).toBe('[b]');
  client.close();
  world.run(1000);
  expect(askRedis(world, follower, ['LLEN', 'q'])).toBe('2');
});

test('pops that exceed the capacity wait, and the idle node releases its capacity', () => {
  const { world, leader, follower } = setUp(8, []);
  const count = 5;
  const bytes = 6_000_000;
  for (let i = 0; i < count; i++) askRedis(world, leader, ['SETRANGE', `k${i}`, String(bytes - 1), 'x']);
  const lengths: number[] = [];
  const clients = Array.from({ length: count }, () =>
    connect(world, follower, (reply) => lengths.push('text' in reply ? (reply.text?.length ?? 0) : 0)),
  );
  world.run(100);
  clients.forEach((client, i) => client.send(['GETDEL', `k${i}`]));
  let keptBytesMax = 0;
  world.stepUntil('the replies', 5000, () => {
    keptBytesMax = Math.max(keptBytesMax, kvOf(leader).state.sessions.longBytes);
    return lengths.length === count;
  });
  expect(lengths).toEqual(Array<number>(count).fill(bytes));
  expect(Math.floor(keptBytesMax / bytes)).toBe(4);
  world.run(200);
  expect(kvOf(leader).state.sessions.longBytes).toBe(0);
});

test.each([1, 2].slice(0, seedsToPlay(2)))(
  'workers get every job while nodes are killed and cut off (seed %i)',
  (seed) => {
    const jobs = Array.from({ length: 1500 }, (_, i) => `job ${i}`.padEnd(40, '.'));
    const { world } = setUp(seed, jobs, true);
    const { cluster, network } = world;
    const prng = new Prng(seed);
    const received: string[] = [];
    const startWorker = (via: Machine): ReturnType<typeof connect> =>
      connect(
        world,
        via,
        (reply) => void (reply.kind === 'bulk' && reply.text !== null && received.push(reply.text)),
      );
    const workers = cluster.machines.map(startWorker);
    const work = (ms: number): void => {
      for (let left = ms; left > 0; left -= 50) {
        workers.forEach((worker, i) => {
          if (worker.isClosed) workers[i] = startWorker(cluster.machines[i] as Machine);
          else worker.send(['LPOP', 'q']);
        });
        world.run(left > 50 ? 50 : prng.between(1, 8));
      }
    };
    for (let round = 0; round < 8; round++) {
      work(1000);
      const victim = prng.chance(0.5)
        ? (cluster.leaders(SHARD)[0] ?? prng.pick(cluster.machines))
        : prng.pick(cluster.machines);
      const isKilled = prng.chance(0.6);
      if (isKilled) cluster.crash(victim, 'kill');
      else network.isolate(victim.nodeId);
      work(prng.pick([500, 2000, 6000]));
      if (isKilled) cluster.start(victim);
      else network.heal();
    }
    world.run(3 * REDELIVER_AFTER_MS);
    const left = listAt(world, world.leaderOf(SHARD)).match(/job \d+\.*/g) ?? [];
    expect(new Set([...received, ...left])).toEqual(new Set(jobs));
    // Only the jobs that a node sent just before it failed are delivered twice.
    expect(received.length + left.length).toBeLessThanOrEqual(jobs.length + 8);
    expect(received.length).toBeGreaterThan(300);
  },
);

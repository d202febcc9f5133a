/** What a connection's order across shards costs, and who pays (docs/design/requests.md#order-across-shards). */
import { expect, test } from 'vitest';

import { must } from '../../../src/foundation/base/index.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import { CLOSED, Connection } from '../resumable/program-run.js';
import type { Machine } from '../world/cluster.js';
import { ProxyWorld } from '../worlds/proxy-world.js';
import { A, B, C, PARTICIPANT, PRIMARY, TransactionWorld } from './transaction-world.js';

const TAGS = [A, B, C];
const keyAt = (i: number, tags = TAGS): string => `{${tags[i % tags.length]}}${i}`;
const times = <T>(count: number, make: (i: number) => T): T[] =>
  Array.from({ length: count }, (_, i) => make(i));
const sets = (count: number, tags = TAGS): string[][] => times(count, (i) => ['SET', keyAt(i, tags), `${i}`]);
const gets = (count: number): string[][] => times(count, (i) => ['GET', keyAt(i)]);
const batchedBy = ({ life }: Machine): number => life?.metrics.sum('cross_shard_batched_total') ?? 0;

/** `via` leads none of the three shards. */
function remoteLeaders(electionTicks?: number): {
  world: TransactionWorld;
  via: Machine;
  leaders: Machine[];
} {
  const world = new TransactionWorld(1, 5);
  for (const machine of electionTicks === undefined ? [] : world.cluster.machines) {
    world.cluster.crash(machine, 'kill');
    Object.assign(machine.settings.raft, { electionTicks });
    world.restart(machine);
  }
  world.set('rebalance', 'manual');
  const leaders = [PARTICIPANT, 2, PRIMARY].map((shard) => world.leaderOf(shard));
  const via = must(
    world.cluster.machines.find((machine) => !leaders.includes(machine)),
    'node',
  );
  return { world, via, leaders };
}

test('X11 a pipeline takes a few round trips, however often it changes shards', () => {
  const { world, via } = remoteLeaders();
  const roundTripMs = 60;
  world.network.setQuality({ delayMs: [roundTripMs / 2, roundTripMs / 2] });
  const roundTripsOf = (commands: string[][]): number => {
    world.run(1000);
    const startMs = world.loop.now();
    for (const reply of sendRedis(world, via, commands)()) expect(reply).toMatch(/^(OK|\d+)$/);
    // The simulated client needs half a round trip to connect, and one for its pipeline.
    return Math.floor((world.loop.now() - startMs) / roundTripMs - 1.5);
  };
  roundTripsOf(sets(60));
  expect({
    oneShard: roundTripsOf(sets(60, [A])),
    waived: roundTripsOf([['CLIENT', 'NO-ORDER', 'ON'], ...sets(60)]),
    two: roundTripsOf(sets(2)),
    writes: roundTripsOf(sets(60)),
    mixed: roundTripsOf(sets(60).flatMap((set, i) => [set, ['GET', keyAt(i >> 1)]])),
    reads: roundTripsOf(gets(60)),
  }).toEqual({ oneShard: 2, waived: 2, two: 4, writes: 6, mixed: 6, reads: 5 });
});

test('one shard, a client that waits for each reply, and the waiver need no transactions', () => {
  const world = new TransactionWorld(1);
  const via = world.bystander;
  for (const command of sets(9)) askRedis(world, via, command);
  sendRedis(world, via, sets(30, [A]))();
  sendRedis(world, via, [['CLIENT', 'NO-ORDER', 'ON'], ...sets(30), ...gets(30)])();
  expect(batchedBy(via)).toBe(0);
  for (const end of [['CLIENT', 'NO-ORDER', 'OFF'], ['RESET']]) {
    const before = batchedBy(via);
    sendRedis(world, via, [['CLIENT', 'NO-ORDER', 'ON'], end, ...sets(30)])();
    expect(batchedBy(via) - before).toBe(29);
  }
});

test('callers that share a connection share each batch, which takes one log entry in each shard', () => {
  const world = new TransactionWorld(1);
  const [callers, rounds] = [30, 40];
  let [entries, calls, replies] = [0, 0, 0];
  const parser = new RespReplies();
  const call = (count: number): boolean =>
    stream.write(
      Buffer.concat(
        times(Math.min(count, callers * rounds - calls), () =>
          encodeRequest(['INCR', keyAt(calls++ % callers)]),
        ),
      ),
    );
  const stream = world.network.connectStream(
    world.loop.owner(),
    world.bystander.settings.resp[0]?.address ?? '',
    {
      onData(bytes) {
        const arrived = parser.push(bytes);
        for (const reply of arrived)
          expect(reply).toEqual({ kind: 'int', value: Math.floor(replies++ / callers) + 1 });
        if (calls < callers * rounds) call(arrived.length);
      },
      onDrain: () => undefined,
      onClose: () => undefined,
    },
  );
  world.checkers.onEntry = (group) => void (entries += Number(group > 0));
  call(callers);
  world.until('all replies', 20_000, () => (replies === callers * rounds ? null : `${replies} replies`));
  expect(entries / rounds).toBeLessThan(TAGS.length + 1);
});

test('pipelined reads write nothing to any log', () => {
  const world = new TransactionWorld(1);
  sendRedis(world, world.bystander, sets(30))();
  world.run(3000);
  let entries = 0;
  world.checkers.onEntry = (group) => void (entries += Number(group > 0));
  expect(sendRedis(world, world.bystander, gets(30))()).toEqual(times(30, String));
  expect(entries).toBe(0);
});

test('each command of a pipeline has its own result, and runs once', () => {
  const world = new TransactionWorld(1);
  const failing = "redis.call('INCR', KEYS[1]) error('undo')";
  const commands = times(6, () => [
    ['INCR', A],
    ['LPUSH', A, 'x'],
    ['INCR', B],
    ['EVAL', failing, '1', B],
    ['INCR', C],
  ]).flat();
  const expected = times(6, (i) => {
    const count = String(i + 1);
    return [count, expect.stringMatching(/^WRONGTYPE/), count, expect.stringContaining('undo'), count];
  });
  expect(sendRedis(world, world.bystander, commands)()).toEqual(expected.flat());
});

test.each([7, 31])(
  'a pipeline runs although its client disconnects without reading, except for its pop at %i',
  (at) => {
    const world = new TransactionWorld(1);
    const via = world.bystander;
    sendRedis(world, via, [['RPUSH', 'jobs', 'a'], ...gets(3)])();
    const stream = world.network.connectStream(world.loop.owner(), via.settings.resp[0]?.address ?? '', {
      onData: () => stream.destroy(),
      onDrain: () => undefined,
      onClose: () => undefined,
    });
    const pipeline = [['PING'], ...sets(30), ['SET', 'last', '1']];
    pipeline.splice(at, 0, ['LPOP', 'jobs']);
    stream.write(Buffer.concat(pipeline.map(encodeRequest)));
    world.run(2000);
    const replies = sendRedis(world, via, [...gets(30), ['LLEN', 'jobs'], ['GET', 'last']])();
    expect(replies).toEqual([...times(30, String), '1', '1']);
  },
);

test('the proxy keeps the waiver across a failover', () => {
  const world = new ProxyWorld({}, 1, undefined, { shards: 3 });
  const client = world.connect();
  client.ask('CLIENT NO-ORDER ON');
  world.failOver();
  const commands = sets(30).map((words) => words.join(' '));
  client.ask(...commands);
  expect(batchedBy(world.usedMachine)).toBe(0);
  client.ask('CLIENT NO-ORDER OFF', ...commands);
  expect(batchedBy(world.usedMachine)).toBeGreaterThan(0);
});

/** Eight connections keep 16 writes each in flight, on 900 keys in all shards. Two others never use the shard that is lost. */
function outageOf(lost: number, afterMs: number): Record<string, number> {
  const world = new TransactionWorld(1, 5);
  const { prng, loop } = world;
  const { participantOnly, primaryOnly } = world.separate(lost === PRIMARY ? [PRIMARY] : [2, PRIMARY]);
  const [victims, [via]] = lost === PRIMARY ? [primaryOnly, participantOnly] : [participantOnly, primaryOnly];
  const healthy = TAGS.filter((_, at) => at + 1 !== lost);
  const address = via?.settings.resp[0]?.address ?? '';
  let pauseMsMax = 5;
  let isStopped = false;
  const repeat = (draw: () => string[], onReplies: (replies: string[], ms: number) => void): void => {
    const connection = new Connection(world, address);
    const next = (): void => {
      const startMs = loop.now();
      connection.ask(...draw())((replies) => {
        onReplies(replies, loop.now() - startMs);
        if (!replies.includes(CLOSED) && !isStopped)
          loop.schedule(loop.owner(), prng.below(pauseMsMax), next);
      });
    };
    next();
  };
  for (let i = 0; i < 8; i++)
    repeat(
      () => times(16, () => `SET ${keyAt(prng.below(900))} x`),
      () => undefined,
    );
  const seen = { errorsOnOwnKeys: 0, slowestOnOwnKeysMs: 0 };
  repeat(
    () => times(16, (i) => `SET ${keyAt(1000 + i, healthy)} x`),
    (replies, ms) => {
      seen.errorsOnOwnKeys += replies.filter((reply) => reply !== 'OK').length;
      seen.slowestOnOwnKeysMs = Math.max(seen.slowestOnOwnKeysMs, Math.round(ms));
    },
  );
  world.run(afterMs);
  for (const machine of victims) world.cluster.crash(machine, 'kill');
  pauseMsMax = 100;
  world.run(4000);
  isStopped = true;
  const shared = times(900, (i) => keyAt(i)).filter((_, i) => (i % 3) + 1 !== lost);
  const reads = shared.map((key) => sendRedis(world, must(via, 'node'), [['GET', key]]));
  const lockedKeys = reads.filter((replies) => replies()[0]?.startsWith('TRYAGAIN')).length;
  return { ...seen, lockedKeys };
}

test('while a shard has no majority, only the keys of the batches that it was committing stay locked', () => {
  const momentsMs = [40, 43, 46, 49, 52, 55];
  for (const lost of [PARTICIPANT, PRIMARY]) {
    const outages = momentsMs.map((afterMs) => outageOf(lost, afterMs));
    const most = (name: string): number => Math.max(...outages.map((each) => each[name] as number));
    expect(most('errorsOnOwnKeys')).toBe(0);
    expect(most('slowestOnOwnKeysMs')).toBeLessThan(100);
    // Each connection has at most one batch in doubt, and only a primary shard can leave it there.
    expect(most('lockedKeys')).toBeLessThanOrEqual(lost === PRIMARY ? 8 * 16 : 0);
    if (lost === PRIMARY) expect(most('lockedKeys')).toBeGreaterThan(0);
  }
});

test('a long pipeline is batched again soon after its shards were slow', () => {
  const { world, via } = remoteLeaders();
  world.set('limits.requestTimeoutMs', '5000');
  sendRedis(world, via, sets(500))();
  world.network.setQuality({ delayMs: [30, 30] });
  world.run(1000);
  const startMs = world.loop.now();
  const replies = sendRedis(world, via, gets(500));
  world.run(130);
  world.network.setQuality({ delayMs: [300, 300] });
  world.run(1500);
  world.network.setQuality({ delayMs: [30, 30] });
  expect(replies()).toEqual(times(500, String));
  // Alone, the reads would take hundreds of round trips.
  expect(world.loop.now() - startMs).toBeLessThan(5000);
});

test('a pipeline of reads takes a few round trips although its keys keep changing', () => {
  const { world, via, leaders } = remoteLeaders();
  sendRedis(
    world,
    via,
    TAGS.map((key) => ['SET', key, '0']),
  )();
  const roundTripMs = 60;
  world.network.setQuality({ delayMs: [roundTripMs / 2, roundTripMs / 2] });
  for (const [at, key] of TAGS.entries()) {
    const stream = world.network.connectStream(
      world.loop.owner(),
      leaders[at]?.settings.resp[0]?.address ?? '',
      { onData: () => undefined, onDrain: () => undefined, onClose: () => undefined },
    );
    const increment = (): void => {
      stream.write(encodeRequest(['INCR', key]));
      world.loop.schedule(world.loop.owner(), roundTripMs / 2, increment);
    };
    increment();
  }
  world.run(1000);
  const roundTripsOf = (count: number): number => {
    const startMs = world.loop.now();
    const reads = times(count, (i) => ['GET', TAGS[i % TAGS.length] as string]);
    const counts = sendRedis(world, via, reads)().map(Number);
    counts.forEach((each, i) => expect(each).toBeGreaterThanOrEqual(counts[i - TAGS.length] ?? 1));
    return Math.floor((world.loop.now() - startMs) / roundTripMs - 1.5);
  };
  // Each read takes two round trips if it runs alone.
  expect([7, 60, 300].map(roundTripsOf)).toEqual([13, 11, 11]);
});

test('a pipeline of reads stays a batch while all of its shards are slow', () => {
  const { world, via } = remoteLeaders(40);
  world.set('limits.requestTimeoutMs', '5000');
  sendRedis(world, via, sets(200))();
  const roundTripMs = 300;
  world.network.setQuality({ delayMs: [roundTripMs / 2, roundTripMs / 2] });
  world.run(3000);
  const startMs = world.loop.now();
  expect(sendRedis(world, via, gets(200))()).toEqual(times(200, String));
  expect(Math.floor((world.loop.now() - startMs) / roundTripMs - 1.5)).toBe(5);
});

test('a pipeline of reads gets its replies up to the first that needs a lost shard', () => {
  const world = new TransactionWorld(1, 5);
  const { participantOnly, primaryOnly } = world.separate([PRIMARY]);
  const via = must(participantOnly[0], 'node');
  sendRedis(world, via, sets(30))();
  for (const machine of primaryOnly) world.cluster.crash(machine, 'kill');
  const order = [0, 1, 3, 4, 6, 7, 2, 9, 10];
  const replies = sendRedis(
    world,
    via,
    order.map((i) => ['GET', keyAt(i)]),
  )();
  expect(replies).toEqual(order.map((i) => (i === 2 ? expect.stringMatching(/^CLUSTERDOWN/) : String(i))));
});

/** Many clients' cross-shard requests on one node, which share batches (docs/design/transactions.md#batches). */
import assert from 'node:assert/strict';
import { must } from '../../../src/foundation/base/index.js';
import { isBatch, Op } from '../../../src/shard/protocol/index.js';
import { multi, script, type RespRequest } from '../../../chaos/workloads/workload.js';
import { askRedis, sendRedis, show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import { commandsOf } from '../faults/late-commands.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';
import { A, B, C, INCREMENT, NEAR_A, PARTICIPANT, PRIMARY, TransactionWorld } from './transaction-world.js';

const CLIENTS = 64;
/** What an MSET costs in `logEntries` if each one is a transaction of its own. */
const UNBATCHED_ENTRIES_PER_MSET = 3.76;
const COUNT = [script("redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])", [A, C])];

const times = <T>(count: number, make: (i: number) => T): T[] =>
  Array.from({ length: count }, (_, i) => make(i));
const batchedBy = ({ life }: Machine): number => life?.metrics.sum('cross_shard_batched_total') ?? 0;

/** Sends each request on its own connection, so that all arrive in one turn. The returned functions wait for the replies. */
function sendTogether(world: CacheWorld, via: Machine, requests: readonly RespRequest[]): (() => string)[] {
  world.cluster.pause(via);
  const connections = requests.map((request) => sendRedis(world, via, request));
  world.run(20);
  world.cluster.resume(via);
  return connections.map((replies) => () => must(replies().at(-1), 'reply'));
}

function askTogether(world: CacheWorld, via: Machine, requests: readonly RespRequest[]): string[] {
  return sendTogether(world, via, requests).map((reply) => reply());
}

/** Each client sends its next command when it has a reply. Returns the shards' log entries per command. */
function entriesPerCommand(world: CacheWorld, rounds: number, draw: () => string[]): number {
  let entries = 0;
  let missing = CLIENTS * rounds;
  world.checkers.onEntry = (group) => void (entries += Number(group > 0));
  for (let i = 0; i < CLIENTS; i++) {
    const parser = new RespReplies();
    let left = rounds;
    const stream = world.network.connectStream(
      world.loop.owner(),
      must(world.cluster.addresses[0], 'address'),
      {
        onData(bytes) {
          for (const reply of parser.push(bytes)) {
            assert.notEqual(reply.kind, 'error', show(reply));
            missing--;
            if (--left > 0) stream.write(encodeRequest(draw()));
          }
        },
        onDrain: () => undefined,
        onClose: () => undefined,
      },
    );
    stream.write(encodeRequest(draw()));
  }
  world.until('replies', 30_000, () => (missing === 0 ? null : `${missing} are missing`));
  world.run(2_000);
  return entries / (CLIENTS * rounds);
}

function logEntries(seed: number): void {
  const world = new CacheWorld({ shards: 16, seed });
  const keys = (): string[] => times(10, () => `key:${world.prng.below(100_000)}`);
  world.run(3_000);
  assert.equal(
    entriesPerCommand(world, 2, () => ['MGET', ...keys()]),
    0,
  );
  const entries = entriesPerCommand(world, 8, () => ['MSET', ...keys().flatMap((key) => [key, 'x'])]);
  assert.ok(entries <= UNBATCHED_ENTRIES_PER_MSET / 2, `${entries} entries per MSET`);
}

function hotKeys(seed: number): void {
  const world = new TransactionWorld(seed);
  const via = world.bystander;
  const pairs = askTogether(
    world,
    via,
    times(20, () => INCREMENT),
  );
  assert.deepEqual(new Set(pairs), new Set(times(20, (i) => `[${i + 1} ${i + 1}]`)));
  assert.deepEqual(
    sendRedis(world, via, times(20, () => COUNT).flat())(),
    times(20, (i) => String(21 + i)),
  );
  const draw = script("return table.concat(redis.call('TIME'), '.') .. ' ' .. math.random()", [A, C]);
  const drawn = askTogether(
    world,
    via,
    times(20, () => [draw]),
  ).flatMap((reply) => reply.split(' '));
  assert.equal(new Set(drawn).size, 40);
  assert.ok(batchedBy(via) >= 57, `${batchedBy(via)} requests were in batches`);
}

function failingMembers(seed: number): void {
  const world = new TransactionWorld(seed);
  const via = world.bystander;
  world.set('shards.autoPlace', 'off');
  world.set('work.stepsMax', '1000000');
  askRedis(world, via, ['SETRANGE', NEAR_A, '1100000', 'x']);
  const endless = "redis.call('INCR', KEYS[1]) while true do end";
  const cases: [RespRequest, RespRequest, RegExp][] = [
    [INCREMENT, multi(script(endless, [A]), ['INCR', C]), /work/],
    [INCREMENT, multi(['LPOP', A], ['TYPE', C]), /^\[WRONGTYPE .* string\]$/],
    [INCREMENT, multi(['GETDEL', NEAR_A], ['TYPE', C]), /x string\]$/],
    [COUNT, [script(endless, [A, C])], /work/],
    [COUNT, [script("redis.call('INCR', KEYS[1]) error('mine')", [A, C])], /mine/],
    [COUNT, [script("return redis.call('INCR', ARGV[1])", [B, C], A)], /keys that it declares/],
  ];
  let count = 0;
  for (const [good, odd, expected] of cases) {
    const before = batchedBy(via);
    const replies = askTogether(
      world,
      via,
      times(13, (i) => (i === 6 ? odd : good)),
    );
    assert.match(must(replies.splice(6, 1)[0], 'reply'), expected);
    const counts = times(12, () => ++count);
    assert.deepEqual(new Set(replies), new Set(counts.map((n) => (good === COUNT ? `${n}` : `[${n} ${n}]`))));
    assert.ok(batchedBy(via) > before);
  }
  assert.deepEqual(world.counts(), [count, count]);
}

/** The first kind of request can't finish, and the second kind doesn't need what it is waiting for. */
function expectOthersToPass(world: CacheWorld, via: Machine, stuck: RespRequest, other: RespRequest): void {
  const startMs = world.loop.now();
  const replies = sendTogether(
    world,
    via,
    times(12, (i) => (i % 3 === 2 ? stuck : other)),
  );
  for (const [i, reply] of replies.entries()) if (i % 3 !== 2) assert.equal(reply(), 'OK');
  assert.ok(world.loop.now() - startMs < 1_000);
}

function memberMeetsLock(seed: number): void {
  const world = new TransactionWorld(seed);
  const coordinator = world.bystander;
  world.sendUntil(coordinator, INCREMENT, 'decided');
  world.cluster.pause(coordinator);
  expectOthersToPass(world, world.leaderOf(PRIMARY), INCREMENT, [['MSET', NEAR_A, '1', C, '1']]);
  assert.ok(world.isLocked);
}

/** Each batch has to wait longer for the other nodes' batches than one with different keys would. */
function hotKeysOnSlowNetwork(seed: number): void {
  const world = new TransactionWorld(seed, 3, 5_000);
  world.network.setQuality({ delayMs: [25, 30] });
  const connections = world.cluster.machines.flatMap((via) =>
    sendTogether(
      world,
      via,
      times(32, (i) => (i % 2 === 0 ? INCREMENT : COUNT)),
    ),
  );
  for (const reply of connections) assert.match(reply(), /^\[?\d/);
  assert.deepEqual(world.counts(), [connections.length, connections.length]);
}

function sameKeysStayLocked(seed: number): void {
  const world = new TransactionWorld(seed, 5, 8_000);
  const { participantOnly, primaryOnly } = world.separate([PRIMARY]);
  world.sendUntil(must(primaryOnly[0], 'node'), INCREMENT, 'prepared');
  for (const machine of primaryOnly) world.cluster.crash(machine, 'kill');
  const requests = times(8, () => [['MSET', A, '1', B, '1']]);
  for (const reply of askTogether(world, must(participantOnly[0], 'node'), requests))
    assert.match(reply, /^TRYAGAIN a key is locked/);
}

function memberLosesShard(seed: number): void {
  const world = new TransactionWorld(seed, 5);
  const { participantOnly, primaryOnly } = world.separate();
  for (const machine of participantOnly) world.cluster.crash(machine, 'kill');
  expectOthersToPass(world, must(primaryOnly[0], 'node'), INCREMENT, [['MSET', B, '1', C, '1']]);
}

/** Runs until the first replica has applied this step of a batch. */
function untilBatch(world: CacheWorld, op: Op): void {
  let isSeen = false;
  world.checkers.onEntry = (group, data) => {
    isSeen ||=
      group > 0 && commandsOf(Uint8Array.from(data)).some((each) => each[0] === op && isBatch(each, 0));
  };
  world.stepUntil('a batch', 1_000, () => isSeen);
}

function batchLosesLeader(seed: number): void {
  const world = new TransactionWorld(seed);
  let count = 0;
  for (const request of [INCREMENT, COUNT]) {
    for (const [op, shard] of [
      [Op.prepare, PARTICIPANT],
      [Op.decide, PRIMARY],
    ] as const) {
      const leader = world.leaderOf(shard);
      const replies = sendTogether(
        world,
        world.bystander,
        times(8, () => request),
      );
      untilBatch(world, op);
      world.cluster.crash(leader, 'kill');
      for (const reply of replies) assert.match(reply(), /^\[?\d/);
      count += replies.length;
      world.restart(leader);
      world.untilFinished();
      assert.deepEqual(world.counts(), [count, count]);
    }
  }
}

function batchStaysInDoubt(seed: number): void {
  const world = new TransactionWorld(seed);
  const via = world.bystander;
  const others = world.cluster.machines.filter((machine) => machine !== via);
  const replies = sendTogether(
    world,
    via,
    times(8, () => INCREMENT),
  );
  untilBatch(world, Op.decide);
  for (const machine of others) world.cluster.crash(machine, 'kill');
  const texts = replies.map((reply) => reply());
  assert.ok(texts.filter((text) => text.startsWith('OUTCOMEUNKNOWN ')).length > 1, texts.join());
  world.restart(...others);
  world.untilFinished();
  const count = texts.filter((text) => /^(OUTCOMEUNKNOWN |\[)/.test(text)).length;
  assert.deepEqual(world.counts(), [count, count]);
}

function pipelineServesBlocked(seed: number): void {
  const world = new TransactionWorld(seed);
  const blocked = sendRedis(world, world.bystander, [['BLPOP', C, '5']]);
  world.run(200);
  sendRedis(world, world.bystander, [...multi(['INCR', A], ['RPUSH', C, 'job']), ['DEL', A, C]])();
  assert.deepEqual(blocked(), [`[${C} job]`]);
}

/** Each commit takes two round trips, because the client's node leads none of the shards. */
function mixedPipeline(seed: number): void {
  const world = new TransactionWorld(seed, 5);
  world.set('rebalance', 'manual');
  const leaders = [PARTICIPANT, 2, PRIMARY].map((shard) => world.leaderOf(shard));
  const via = must(
    world.cluster.machines.find((machine) => !leaders.includes(machine)),
    'node',
  );
  // All other delays of a pipeline add up to less than this.
  const roundTripMs = 60;
  world.network.setQuality({ delayMs: [roundTripMs / 2, roundTripMs / 2] });
  const roundTripsOf = (commands: RespRequest): number => {
    const startMs = world.loop.now();
    for (const reply of sendRedis(world, via, commands)()) assert.match(reply, /^(OK|QUEUED|0|\[[0OK ]+\])$/);
    // The simulated client needs half a round trip to connect, and one for its pipeline.
    return Math.floor((world.loop.now() - startMs) / roundTripMs - 1.5);
  };
  const dels = times(5, (i) => ['DEL', `{${A}}${i}`, `{${C}}${i}`]);
  const sets = times(5, (i) => ['SET', `{${B}}${i}`, 'x']);
  const pairs = dels.flatMap((del, i) => [del, must(sets[i], 'SET')]);
  // The node's first requests to a shard may take longer.
  roundTripsOf(pairs);
  assert.deepEqual([pairs, [...dels, ...sets], multi(...pairs)].map(roundTripsOf), [4, 4, 4]);
}

export const BATCH_SCENARIOS = {
  logEntries,
  hotKeys,
  failingMembers,
  memberMeetsLock,
  hotKeysOnSlowNetwork,
  sameKeysStayLocked,
  memberLosesShard,
  batchLosesLeader,
  batchStaysInDoubt,
  pipelineServesBlocked,
  mixedPipeline,
} as const;

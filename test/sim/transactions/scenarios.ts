/**
 * Cross-shard transactions on complete nodes, with a fault at one chosen step
 * (docs/design/transactions.md#across-shards). scenarios.test.ts runs them on the unmodified source, and the
 * `transaction` arena runs them on mutants.
 */
import assert from 'node:assert/strict';
import { must } from '../../../src/foundation/base/index.js';
import { RESOLVE_AFTER_MS } from '../../../src/server/gateway/transactions/resolver.js';
import { Op } from '../../../src/shard/protocol/index.js';
import { multi, script, type RespRequest } from '../../../chaos/workloads/workload.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';
import { commandsOf, submitTo } from '../faults/late-commands.js';
import { merging, splitting } from '../slot-migrations/requests.js';
import { CacheWorld } from '../worlds/cache-world.js';
import { BATCH_SCENARIOS } from './batch-scenarios.js';
import { FLUSH_SCENARIOS } from './flush-scenarios.js';
import {
  A,
  B,
  C,
  INCREMENT,
  NEAR_A,
  PARTICIPANT,
  PRIMARY,
  SHARDS,
  STEPS,
  TransactionWorld,
} from './transaction-world.js';
import { WAIT_SCENARIOS } from './wait-scenarios.js';

const INCREMENT_ALL = "for _, key in ipairs(KEYS) do redis.call('INCR', key) end";
/** The script needs an extra round, in which the primary shard also holds locks. */
const BOTH_FORMS = [INCREMENT, [script(INCREMENT_ALL, [A, C])]];
const RESOLVED_MS = 5_000;

function coordinatorDies(seed: number): void {
  const world = new TransactionWorld(seed);
  // The coordinator's node may also be the leader of either shard.
  const coordinators = [
    () => world.bystander,
    () => world.leaderOf(PARTICIPANT),
    () => world.leaderOf(PRIMARY),
  ];
  let count = 0;
  for (const request of BOTH_FORMS) {
    for (const step of STEPS) {
      for (const choose of coordinators) {
        const coordinator = choose();
        world.sendUntil(coordinator, request, step);
        world.cluster.crash(coordinator, 'kill');
        world.run(RESOLVED_MS);
        for (const shard of [PARTICIPANT, PRIMARY])
          assert.equal(world.checkers.owners.of(shard)?.preparedParts, 0);
        if (step !== 'prepared') count++;
        assert.deepEqual(world.counts(), [count, count]);
        world.untilFinished();
        world.restart(coordinator);
      }
    }
  }
}

function newLeaderResolves(seed: number): void {
  const world = new TransactionWorld(seed);
  const coordinator = world.leaderOf(PARTICIPANT);
  world.sendUntil(coordinator, INCREMENT, 'prepared');
  world.cluster.crash(coordinator, 'kill');
  world.stepUntil('elected', RESOLVED_MS, () => world.cluster.leaders(PARTICIPANT).length > 0);
  assert.ok(world.isLocked);
  world.run(RESOLVE_AFTER_MS - 100);
  assert.ok(!world.isLocked);
}

function primaryLosesMajority(seed: number): void {
  const world = new TransactionWorld(seed, 5);
  const lost = world.separate().primaryOnly;
  world.sendUntil(lost[0]!, INCREMENT, 'decided');
  for (const machine of lost) world.cluster.crash(machine, 'kill');
  world.run(60_000);
  const via = world.leaderOf(PARTICIPANT);
  assert.match(askRedis(world, via, ['GET', A]), /^TRYAGAIN /);
  assert.equal(askRedis(world, via, ['SET', NEAR_A, 'x']), 'OK');
  assert.ok(world.isLocked);

  world.restart(...lost);
  world.untilFinished();
  assert.deepEqual(world.counts(), [1, 1]);
}

function othersPass(seed: number): void {
  const world = new TransactionWorld(seed);
  const coordinator = world.bystander;
  world.sendUntil(coordinator, INCREMENT, 'decided');
  world.cluster.pause(coordinator);
  // Send both through the leader's own node and through nodes that forward.
  const nodes = world.cluster.machines.filter((machine) => machine !== coordinator);
  const waiting = nodes.map((via) =>
    sendRedis(world, via, [
      ['GET', A],
      ['APPEND', NEAR_A, 'x'],
    ]),
  );
  world.run(100);
  for (const via of nodes) {
    assert.equal(askRedis(world, via, ['GET', NEAR_A]), '(nil)');
    assert.equal(askRedis(world, via, ['DEL', NEAR_A]), '0');
    assert.equal(askRedis(world, via, ['DEL', NEAR_A, C]), via === nodes[0] ? '1' : '0');
  }
  assert.ok(world.isLocked);
  assert.deepEqual(
    waiting.map((replies) => replies()[0]),
    ['1', '1'],
  );
  assert.equal(askRedis(world, nodes[0]!, ['GET', NEAR_A]), 'xx');
}

function waiterTimesOut(seed: number): void {
  const world = new TransactionWorld(seed, 3, 1_000);
  const coordinator = world.bystander;
  world.sendUntil(coordinator, INCREMENT, 'decided');
  world.cluster.crash(coordinator, 'kill');
  assert.match(
    sendRedis(world, world.leaderOf(PARTICIPANT), INCREMENT)().at(-1) ?? '',
    /^TRYAGAIN a key is locked/,
  );
  // Recovery releases the first lock after 1.5 s, and would need as long again for a second one.
  world.run(1_400);
  assert.ok(!world.isLocked, 'an aborted transaction took the lock');
}

/** To send a command to a shard's new leader, a node gives up the writes in its own replica, whose outcome stays unknown. */
function coordinatorDiskStalls(seed: number): void {
  for (const request of BOTH_FORMS) {
    const world = new TransactionWorld(seed, 3, 20_000);
    const coordinator = world.leaderOf(PARTICIPANT);
    coordinator.disk.slowSyncFactor = 1_000_000;
    const replies = sendRedis(world, coordinator, request);
    world.run(2_000);
    sendRedis(world, coordinator, [['SET', NEAR_A, 'x']]);
    world.run(10_000);
    assert.doesNotMatch(must(replies().at(-1), 'reply'), /^[A-Z]+ /);
    assert.deepEqual(world.counts(), [1, 1]);
  }
}

function primaryMerges(seed: number): void {
  const world = new TransactionWorld(seed, 5);
  const lost = world.separate().participantOnly;
  world.set('internal.retireAfterMs', '100ms');
  world.sendUntil(lost[0]!, INCREMENT, 'decided');
  for (const machine of lost) world.cluster.crash(machine, 'kill');
  world.run(3_000);
  world.merge(2, PRIMARY);
  world.run(20_000);
  world.restart(...lost);
  world.untilFinished();
  world.until('retired', 60_000, () => (world.cluster.shardIds.includes(PRIMARY) ? 'not yet' : null));
  assert.deepEqual(world.counts(), [1, 1]);
}

function participantMerges(seed: number): void {
  const world = new TransactionWorld(seed);
  world.set('internal.retireAfterMs', '100ms');
  const coordinator = world.bystander;
  world.sendUntil(coordinator, INCREMENT, 'decided');
  world.cluster.crash(coordinator, 'kill');
  world.cluster.start(coordinator);
  world.until('a coordinator', 5_000, () => (world.look() === null ? 'none' : null));
  const plan = world.beginSlotMigration(merging(2, PARTICIPANT));
  assert.ok(world.isLocked);
  assert.equal(world.finish(plan).state, 'done');
  world.untilFinished();
  assert.deepEqual(world.ask(['GET', A]), world.ask(['GET', C]));
}

function resolveRacesDecide(seed: number): void {
  for (const request of BOTH_FORMS) {
    const world = new TransactionWorld(seed);
    const outcomes = new Set<boolean>();
    let count = 0;
    for (let pauseMs = 1_300; pauseMs < 2_100; pauseMs += 100) {
      const coordinator = world.bystander;
      const replies = world.sendUntil(coordinator, request, 'prepared');
      world.cluster.pause(coordinator);
      world.run(pauseMs);
      world.cluster.resume(coordinator);
      const reply = must(replies().at(-1), 'reply');
      world.untilFinished();
      const counts = world.counts();
      if (reply.startsWith('OUTCOMEUNKNOWN ')) count = counts[0] === count ? count : count + 1;
      else if (!/^(TRYAGAIN|CLUSTERDOWN) /.test(reply)) count++;
      assert.deepEqual(
        counts,
        [count, count],
        `${reply} after ${pauseMs} ms, and the counts are ${counts.join()}`,
      );
      outcomes.add(world.hasRaisedFloor);
    }
    if (outcomes.size < 2) throw new Error('one side has won every race');
  }
}

function latePrepare(seed: number): void {
  const world = new TransactionWorld(seed);
  let prepare: Uint8Array | undefined;
  world.checkers.onEntry = (group, data) => {
    if (group === PARTICIPANT)
      prepare ??= commandsOf(Uint8Array.from(data)).find(([op]) => op === Op.prepare);
  };
  sendRedis(world, world.leaderOf(PARTICIPANT), INCREMENT)();
  world.untilFinished();
  submitTo(world, PARTICIPANT, must(prepare, 'prepare'));
  world.stepUntil('locked again', 1_000, () => world.isLocked);
  world.untilFinished(RESOLVED_MS);
  assert.deepEqual(world.counts(), [1, 1]);
}

/**
 * The setting makes the participant reject writes while it has a committed part, whose key would have expired by then.
 */
function finishDespite(seed: number, name: string, value: string): void {
  const world = new TransactionWorld(seed);
  const via = world.leaderOf(PARTICIPANT);
  const coordinator = world.bystander;
  askRedis(world, via, ['SET', NEAR_A, 'x'.repeat(2_000)]);
  askRedis(world, via, ['SET', A, 'old', 'PX', '300']);
  world.sendUntil(
    coordinator,
    multi(['APPEND', A, 'y'.repeat(2_000)], ['PERSIST', A], ['INCR', C]),
    'decided',
  );
  world.cluster.crash(coordinator, 'kill');
  world.cluster.start(coordinator);
  world.run(200);
  world.cluster.set(name, value, () => undefined);
  world.run(1_000);
  assert.match(askRedis(world, via, ['APPEND', NEAR_A, 'more']), /^(READONLY|OOM) /);
  assert.ok(world.isLocked);
  world.untilFinished();
  assert.deepEqual(
    sendRedis(world, via, [
      ['STRLEN', A],
      ['PTTL', A],
      ['GET', C],
    ])(),
    ['2003', '-1', '1'],
  );
}

function oppositeOrders(seed: number): void {
  const world = new TransactionWorld(seed);
  const orders = [
    [A, B, C],
    [C, B, A],
    [B, A],
    [C, A],
    [B, C],
  ];
  const requests: RespRequest[] = [
    ...orders.map((keys) => multi(...keys.map((key) => ['INCR', key]))),
    ...orders.map((keys) => [script(INCREMENT_ALL, keys)]),
    [script("redis.call('INCR', ARGV[1])", [NEAR_A], A)],
    [['INCR', B]],
    [['MGET', C, B, A]],
  ];
  const rounds = 10;
  const connections = requests.map((request, i) =>
    sendRedis(world, world.cluster.machines[i % 3]!, Array.from({ length: rounds }, () => request).flat()),
  );
  const errors = connections
    .flatMap((replies) => replies())
    .filter((reply) => /TRYAGAIN|UNKNOWN|ERR/.test(reply));
  assert.deepEqual(errors, []);
  assert.equal(
    askRedis(world, world.bystander, ['MGET', A, B, C]),
    `[${9 * rounds} ${9 * rounds} ${8 * rounds}]`,
  );
  assert.ok(!world.hasRaisedFloor, 'a deadlock was broken by a resolve');
}

async function readsAfterCommit(seed: number): Promise<void> {
  const world = new TransactionWorld(seed);
  const coordinator = world.bystander;
  const others = world.cluster.machines.filter((machine) => machine !== coordinator);
  const cache = await world.play(() =>
    world.connect({ endpoints: others.map(({ settings }) => settings.grpc) }),
  );
  await world.play(() => Promise.all([cache.set(A, 'old'), cache.set(C, 'old')]));
  world.sendUntil(coordinator, multi(['DEL', A], ['DEL', C]), 'decided');
  world.cluster.crash(coordinator, 'kill');
  assert.equal(askRedis(world, others[0]!, ['GET', C]), '(nil)');
  assert.ok(world.isLocked);
  const reads = [
    ['GET', A],
    ['MGET', A, C],
    ['EVAL_RO', "return redis.call('GET', ARGV[1])", '1', NEAR_A, A],
  ];
  const replies = others.flatMap((via) => reads.map((read) => sendRedis(world, via, [read])));
  assert.equal(await world.play(() => cache.get(A)), undefined);
  assert.deepEqual(new Set(replies.flatMap((each) => each())), new Set(['(nil)', '[(nil) (nil)]']));
}

/** Each waiting transaction could take the lock in turn, and keep it until it is resolved. */
function coordinatorDiesWithWaiters(seed: number): void {
  const world = new TransactionWorld(seed);
  const coordinator = world.bystander;
  // WATCH keeps them out of batches, so they wait in the shard.
  for (let i = 0; i < 8; i++) sendRedis(world, coordinator, [['WATCH', NEAR_A], ...INCREMENT]);
  const via = world.leaderOf(PARTICIPANT);
  world.stepUntil('decided', 1_000, () => (world.checkers.owners.of(PRIMARY)?.commitRecords ?? 0) > 0);
  world.cluster.crash(coordinator, 'kill');
  world.run(100);
  const startMs = world.loop.now();
  assert.equal(sendRedis(world, via, INCREMENT)().at(-1), '[2 2]');
  assert.ok(world.loop.now() - startMs < 2_500);
}

/** Locking the shards one after the other would take so long that the first lock would be resolved. */
function slowNetwork(seed: number): void {
  const shards = 16;
  const world = new CacheWorld({ shards, seed, requestTimeoutMs: 5_000 });
  world.network.setQuality({ delayMs: [35, 40] });
  const keys = Array.from({ length: shards }, (_, i) => keysOf(i + 1, shards, 1)).flat();
  const connections = world.cluster.machines
    .slice(0, 2)
    .map((via) => sendRedis(world, via, [['MSET', ...keys.flatMap((key) => [key, via.name])]]));
  assert.deepEqual(
    connections.flatMap((replies) => replies()),
    ['OK', 'OK'],
  );
}

/** The transactions overlap, and each holds its lock long enough to count as stuck. */
function splitAmongSlowTransactions(seed: number): void {
  const CLIENTS = 8;
  const world = new CacheWorld({ shards: SHARDS, seed, requestTimeoutMs: 5_000 });
  world.network.setQuality({ delayMs: [60, 65] });
  const [first = [], last = []] = [PARTICIPANT, PRIMARY].map((shard) => keysOf(shard, SHARDS, CLIENTS));
  for (const [i, key] of first.entries()) {
    const request = script(INCREMENT_ALL, [key, last[i] as string]);
    sendRedis(world, must(world.cluster.machines[i % 3], 'a node'), Array(100).fill(request));
    world.run(130);
  }
  const { slotMigration } = world.finish(world.beginSlotMigration(splitting(PARTICIPANT)));
  assert.ok(slotMigration?.isCommitted);
  assert.ok(slotMigration.attempts <= 2, `${slotMigration.attempts} attempts: ${slotMigration.note}`);
}

function coordinatorStops(seed: number): void {
  const world = new TransactionWorld(seed);
  for (const request of BOTH_FORMS) {
    const coordinator = world.bystander;
    for (let i = 0; i < 4; i++)
      sendRedis(world, coordinator, Array.from({ length: 20 }, () => request).flat());
    world.stepUntil('prepared', 1_000, () => world.isLocked);
    let hasStopped = false;
    world.cluster.stop(coordinator, () => (hasStopped = true));
    world.stepUntil('stopped', 30_000, () => hasStopped);
    world.run(100);
    assert.ok(!world.isLocked);
    world.restart(coordinator);
  }
}

export const TRANSACTION_SCENARIOS = {
  ...BATCH_SCENARIOS,
  coordinatorDiesWithWaiters,
  waiterTimesOut,
  coordinatorDiskStalls,
  slowNetwork,
  splitAmongSlowTransactions,
  coordinatorStops,
  coordinatorDies,
  newLeaderResolves,
  primaryLosesMajority,
  othersPass,
  primaryMerges,
  participantMerges,
  resolveRacesDecide,
  latePrepare,
  readOnly: (seed: number) => finishDespite(seed, 'readOnly', 'maintenance'),
  memoryFull: (seed: number) => finishDespite(seed, 'rule:k*', 'max-memory=1kb evict=never'),
  oppositeOrders,
  readsAfterCommit,
  ...WAIT_SCENARIOS,
  ...FLUSH_SCENARIOS,
} as const;

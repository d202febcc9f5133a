/** A command that waits for a lock or for memory holds up only its own client (docs/design/requests.md#waiting-at-the-leader). */
import assert from 'node:assert/strict';
import { multi } from '../../../chaos/workloads/workload.js';
import { must } from '../../../src/foundation/base/index.js';
import { MemoryAllocator } from '../../../src/cluster/coordinator/index.js';
import { askRedis, sendRedis, show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import { keysOf } from '../clients/shard-keys.js';
import type { Machine } from '../world/cluster.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { pausingNode } from '../worlds/pausing-node.js';
import { PlainWorld } from '../worlds/plain-world.js';
import {
  A,
  B,
  C,
  INCREMENT,
  NEAR_A,
  PARTICIPANT,
  PRIMARY,
  SHARDS,
  TransactionWorld,
} from './transaction-world.js';

/** Far below any wait for a lock or for memory. */
export const PROMPT_MS = 100;
export const LARGE = 'v'.repeat(900_000);
const [, , ...FILLED] = keysOf(PARTICIPANT, SHARDS, 4) as [string, string, string, string];

export function askPromptly(world: TransactionWorld, via: Machine, ...commands: string[][]): string[] {
  const sentMs = world.loop.now();
  const replies = sendRedis(world, via, commands)();
  const tookMs = world.loop.now() - sentMs;
  assert.ok(tookMs <= PROMPT_MS, `${commands.join('; ')} took ${tookMs} ms`);
  return replies;
}

/** Leaves the participant without room for `LARGE`, and keeps its budget from growing until the returned function is called. */
export function fillParticipant(world: TransactionWorld): () => void {
  world.set('memory.max', '8mb');
  world.run(7_000);
  const { prototype } = MemoryAllocator;
  const poll = Object.getOwnPropertyDescriptor(prototype, 'poll') as PropertyDescriptor;
  prototype.poll = () => undefined;
  for (const key of FILLED) askRedis(world, world.leaderOf(PARTICIPANT), ['SET', key, LARGE]);
  return () => Object.defineProperty(prototype, 'poll', poll);
}

function othersPassMemoryWaiter(seed: number): void {
  const world = new TransactionWorld(seed, 3, 5_000);
  const letGrow = fillParticipant(world);
  const { machines } = world.cluster;
  const waiting: (() => string[])[] = [];
  try {
    askRedis(world, world.bystander, ['SET', NEAR_A, 'lease']);
    for (const via of [world.leaderOf(PARTICIPANT), world.bystander])
      waiting.push(
        sendRedis(world, via, [
          ['SET', A, LARGE],
          ['STRLEN', A],
        ]),
      );
    world.run(200);
    for (const via of machines) {
      assert.deepEqual(
        askPromptly(world, via, ['GET', A], ['PERSIST', NEAR_A], ['SET', NEAR_A, 'lease'], ['GET', NEAR_A]),
        ['(nil)', '0', 'OK', 'lease'],
      );
      assert.equal(
        askPromptly(world, via, ...(multi(['PERSIST', NEAR_A], ['DEL', C]) as string[][])).at(-1),
        '[0 0]',
      );
    }
  } finally {
    letGrow();
  }
  for (const replies of waiting) assert.deepEqual(replies(), ['OK', `${LARGE.length}`]);
}

function lockFollowsMemoryWaiter(seed: number): void {
  const world = new TransactionWorld(seed, 3, 5_000);
  const letGrow = fillParticipant(world);
  const waiting = sendRedis(world, world.leaderOf(PARTICIPANT), [['SET', A, LARGE]]);
  try {
    world.run(200);
    sendRedis(world, world.bystander, [['DEL', A, C]]);
    for (let ms = 0; ms < 200; ms += 0.25) {
      world.run(0.25);
      assert.ok(!world.isLocked, 'a transaction locked the key of a write that had left the lock queue');
    }
  } finally {
    letGrow();
  }
  assert.deepEqual(waiting(), ['OK']);
}

/** A pipeline runs in batches, and a batch gives up on a shard long before a write stops waiting for memory there. */
function pipelineOutlastsItsBatch(seed: number): void {
  for (const isForwarded of [false, true]) {
    const world = new TransactionWorld(seed, 3, 5_000);
    const letGrow = fillParticipant(world);
    const via = isForwarded ? world.bystander : world.leaderOf(PARTICIPANT);
    const sets = Array.from({ length: 300 }, (_, i) => [
      ['SET', `{${A}}${i}`, 'v'.repeat(4_000)],
      ['SET', `{${B}}${i}`, 'v'],
      ['SET', `{${C}}${i}`, 'v'],
    ]);
    const replies = sendRedis(world, via, [['SET', C, 'v'], ...sets.flat()]);
    try {
      world.run(1_800);
      const reads = sets.map(([set = []]) => ['EXISTS', set[1] as string]);
      const found = askPromptly(world, world.leaderOf(PARTICIPANT), ...reads);
      assert.deepEqual(new Set(found), new Set(['1', '0']));
    } finally {
      letGrow();
    }
    assert.deepEqual(new Set(replies()), new Set(['OK']));
    assert.ok(!world.hasRaisedFloor, 'an aborted transaction took its locks, and kept them until recovery');
  }
}

/** Locks `A` for good, because the primary shard loses its majority. Returns the participant's own nodes. */
export function lockForGood(world: TransactionWorld, apart?: number[]): Machine[] {
  const { participantOnly, primaryOnly: lost } = world.separate(apart);
  world.sendUntil(lost[0] as Machine, INCREMENT, 'decided');
  for (const machine of lost) world.cluster.crash(machine, 'kill');
  world.run(3_000);
  return participantOnly;
}

function lockWaitFollowsTimeout(seed: number): void {
  for (const timeoutMs of [500, 10_000]) {
    const world = new TransactionWorld(seed, 5, timeoutMs);
    const machines = lockForGood(world);
    const leader = world.leaderOf(PARTICIPANT);
    for (const via of [leader, machines.find((machine) => machine !== leader) as Machine]) {
      const sentMs = world.loop.now();
      const replies = sendRedis(world, via, [
        ['INCR', A],
        ['GET', A],
        ['SET', NEAR_A, 'x'],
      ])();
      assert.deepEqual(
        replies.map((reply) => reply.slice(0, 24)),
        ['TRYAGAIN a key is locked', 'TRYAGAIN a key is locked', 'OK'],
      );
      assert.ok(world.loop.now() - sentMs > 0.7 * timeoutMs, 'the command gave up early');
    }
  }
}

/** The transactions have the same keys, so those that arrive while an earlier one waits share a batch. */
function batchMembersWaitForTheirOwnTimeouts(seed: number): void {
  const timeoutMs = 5_000;
  const world = new TransactionWorld(seed, 5, timeoutMs);
  const [via] = lockForGood(world, [PRIMARY]) as [Machine];
  const ended: { reply: string; tookMs: number }[] = [];
  for (let i = 0; i < 8; i++) {
    const sentMs = world.loop.now();
    const replies = new RespReplies();
    const stream = world.network.connectStream(world.loop.owner(), via.settings.resp[0]?.address ?? '', {
      onData: (bytes) => {
        for (const reply of replies.push(bytes))
          ended.push({ reply: show(reply), tookMs: world.loop.now() - sentMs });
      },
      onDrain: () => undefined,
      onClose: () => undefined,
    });
    stream.write(encodeRequest(['MSET', A, 'x', B, 'x']));
    world.run(300);
  }
  world.run(2 * timeoutMs);
  assert.equal(ended.length, 8);
  for (const { reply, tookMs } of ended)
    assert.ok(
      reply.startsWith('TRYAGAIN') && tookMs > 0.7 * timeoutMs && tookMs <= timeoutMs,
      JSON.stringify(ended),
    );
}

/**
 * The leadership moves to a node that the clients' node can reach only through a relay. That node's replica keeps naming the
 * earlier leader, so its route alternates between the two, while a command waits for a lock at the real one.
 */
function othersPassLockWaiterAtUnknownLeader(seed: number): void {
  const world = new TransactionWorld(seed, 5, 5_000);
  const [via, next] = lockForGood(world) as [Machine, Machine];
  const nodes = world.shard(PARTICIPANT).replicas.map(({ node }) => world.machineOf(node));
  const first = nodes.find((machine) => machine !== via && machine !== next) as Machine;
  moveLeader(world, first);
  world.network.cut(via.nodeId, next.nodeId);
  world.run(2_000);
  moveLeader(world, first);
  world.run(100);
  const waiting = sendRedis(world, via, [
    ['INCR', A],
    ['GET', NEAR_A],
  ]);
  world.run(100);
  moveLeader(world, next);
  assert.equal(knownLeaderAt(world, via), first.nodeId);
  for (let i = 1; i <= 15; i++) {
    assert.deepEqual(askPromptly(world, via, ['INCR', NEAR_A]), [`${i}`]);
    world.run(50);
  }
  const [locked, count] = waiting();
  assert.match(locked ?? '', /^TRYAGAIN a key is locked/);
  assert.equal(count, '15');
}

const SPIN = 'for i = 1, 75000 do end';

/** A long script stops the clock of a waiting `prepare`, but not that of its batch, which is aborted and tried again. */
function waiterOutlastsItsBatch(seed: number): void {
  const createNode = pausingNode(nodeUnderTest(null), () => ({ sliceSteps: 200, turnMs: 24, speedup: 0 }));
  const world = new PlainWorld(SHARDS, seed, { createNode });
  world.run(12_000);
  const via = world.leaderOf(PARTICIPANT);
  sendRedis(world, via, [['EVAL', SPIN, '1', A]]);
  world.run(50);
  const replies = sendRedis(world, via, [...INCREMENT, ...INCREMENT])();
  assert.deepEqual([replies[3], replies[7]], ['[1 1]', '[2 2]']);
  const wasResolved = via.life?.kvs.some(({ transactions }) => transactions.floor > 0);
  assert.equal(wasResolved, false, 'an aborted transaction took the lock, and kept it until recovery');
}

function knownLeaderAt(world: TransactionWorld, machine: Machine): number {
  const replica = must(
    world.cluster.status(machine)?.replicas.find(({ group }) => group === PARTICIPANT),
    'replica',
  );
  return replica.leaderNode;
}

function moveLeader(world: TransactionWorld, to: Machine): void {
  world.cluster.transfer(world.leaderOf(PARTICIPANT), PARTICIPANT, to.nodeId);
  world.stepUntil('transferred', 1_000, () => knownLeaderAt(world, to) === to.nodeId);
}

export const WAIT_SCENARIOS = {
  waiterOutlastsItsBatch,
  pipelineOutlastsItsBatch,
  othersPassMemoryWaiter,
  lockFollowsMemoryWaiter,
  lockWaitFollowsTimeout,
  batchMembersWaitForTheirOwnTimeouts,
  othersPassLockWaiterAtUnknownLeader,
} as const;

/** A command that waits for a lock or for memory holds up only its own client (docs/decisions/0179-waits.md). */
import assert from 'node:assert/strict';
import { multi } from '../../../chaos/workloads/workload.js';
import { MemoryAllocator } from '../../../src/coordinator/index.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';
import type { Machine } from '../world/cluster.js';
import { A, C, NEAR_A, PARTICIPANT, SHARDS, TransactionWorld } from './transaction-world.js';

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

export const WAIT_SCENARIOS = { othersPassMemoryWaiter, lockFollowsMemoryWaiter } as const;

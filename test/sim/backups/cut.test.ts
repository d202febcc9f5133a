/**
 * A cut is one consistent point across all shards, regardless of clocks, leader changes, transactions and slot
 * migrations (docs/design/copies.md#the-cut).
 */
import { expect, onTestFinished, test, vi } from 'vitest';

import { must } from '../../../src/foundation/base/index.js';
import { RdbReader } from '../../../src/shard/rdb/index.js';
import { TransactionResolver } from '../../../src/server/gateway/transactions/resolver.js';
import { Target, verifyBackup } from '../../../src/operations/backup.js';
import type { Manifest } from '../../../src/operations/backups/manifest.js';
import type { ControlFailure, ControlMethods } from '../../../src/foundation/ports/index.js';
import { PoisonedKey } from '../bugs/poisoned-key.js';
import { sendRedis } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import { merging, splitting } from '../slot-migrations/requests.js';
import type { Machine } from '../world/cluster.js';
import { BACKUP_ADAPTERS, BackupWorld } from '../worlds/backup-world.js';
import {
  expectSkipped,
  sendPoisonedEntry,
  skip,
  untilHalted,
  untilHealthy,
} from '../worlds/halting-world.js';

type Cut = ControlMethods['backupCut']['response'];

/** Requests a cut. The returned function waits for the outcome. */
function beginCut(world: BackupWorld, clusterId: string): () => Cut | ControlFailure {
  let outcome: Cut | ControlFailure | null = null;
  world.cluster.call(
    world.leaderOf(0),
    'backupCut',
    { clusterId, pauseMsMax: 180 },
    (failure, cut) => (outcome = cut ?? failure),
  );
  return () => {
    world.stepUntil('a cut', 60_000, () => outcome !== null);
    return must<Cut | ControlFailure>(outcome, 'an outcome');
  };
}

/**
 * Sends commands forever, each after the reply to the previous one. The returned function counts the replies so far.
 */
function keepWriting(world: BackupWorld, via: Machine, commandOf: (n: number) => string[]): () => number {
  const replies = new RespReplies();
  let count = 0;
  const stream = world.network.connectStream(world.loop.owner(), via.settings.resp[0]?.address ?? '', {
    onData: (bytes) => replies.push(bytes).forEach(() => stream.write(encodeRequest(commandOf(++count)))),
    onDrain: () => undefined,
    onClose: () => undefined,
  });
  stream.write(encodeRequest(commandOf(0)));
  return () => count;
}

/** Returns a backup's values as numbers, by key. */
async function numbersIn({ store }: BackupWorld, backup: string): Promise<Record<string, number>> {
  const numbers: Record<string, number> = {};
  const text = (bytes: Uint8Array, start: number, end: number): string =>
    Buffer.from(bytes.subarray(start, end)).toString();
  const { problems } = await verifyBackup(
    { monoMs: () => 0, sleep: () => Promise.resolve() },
    {
      ...{ target: new Target(store, BACKUP_ADAPTERS), secret: null, backup },
      onKey: (_database, _expiryMs, item) =>
        void (numbers[text(item.keyBytes, item.keyStart, item.keyEnd)] = Number(
          text(item.valueBytes, item.valueStart, item.valueEnd),
        )),
    },
    () => undefined,
  );
  expect(problems).toEqual([]);
  return numbers;
}

const backUp = async (world: BackupWorld): Promise<{ id: string; pauseMs: number }> =>
  world.json('backup create backups');

test('H1 a cut that includes a write also includes earlier acknowledged writes, even if a clock is behind', async () => {
  const world = new BackupWorld(2, 1);
  world.run(5_000);
  // `{b}` is in shard 1, and `{a}` in shard 2.
  expect(world.leaderOf(2)).not.toBe(world.leaderOf(1));
  world.leaderOf(2).clock.wallOffsetMs = -400;
  keepWriting(world, world.three[0], (n) => ['SET', n % 2 === 0 ? '{b}cause' : '{a}effect', String(n)]);
  world.run(50);
  for (let run = 0; run < 8; run++) {
    const { id, pauseMs } = await backUp(world);
    const { '{b}cause': cause = NaN, '{a}effect': effect = NaN } = await numbersIn(world, id);
    expect([Math.abs(cause - effect), pauseMs <= 50]).toEqual([1, true]);
  }
});

test('an RDB export is one moment of all shards, and is not recorded as a backup', async () => {
  const world = new BackupWorld(2, 1);
  const reader = new RdbReader(100);
  const numbers: number[] = [];
  const write = (chunk: Uint8Array | string): Promise<null> => {
    for (const { value } of [...reader.push(Buffer.from(chunk))].flat())
      numbers.push(Number(Buffer.from(value ?? []).toString()));
    return Promise.resolve(null);
  };
  world.deps = { ...world.deps, write };
  world.beforeCall = (method) => expect(method).not.toBe('backupDone');
  const writes = keepWriting(world, world.three[0], (n) => ['SET', n % 2 === 0 ? '{b}' : '{a}', String(n)]);
  world.stepUntil('both keys exist', 10_000, () => writes() > 1);
  const before = writes();
  expect(await world.quorate('export --format rdb --for redis')).toMatchObject({ code: 0 });
  const [first = NaN, second = NaN] = numbers;
  expect([reader.hasChecksum, Math.abs(first - second), first > before]).toEqual([true, 1, true]);
});

test('an export is one moment of all shards', async () => {
  const world = new BackupWorld(2, 1);
  const writes = keepWriting(world, world.three[0], (n) => ['SET', n % 2 === 0 ? '{b}' : '{a}', String(n)]);
  world.stepUntil('both keys exist', 10_000, () => writes() > 1);
  const before = writes();
  const { code, out } = await world.quorate('export');
  const [first = NaN, second = NaN] = Array.from(out.matchAll(/"value":"(\d+)"/g), ([, n]) => Number(n));
  expect([code, Math.abs(first - second), first > before]).toEqual([0, 1, true]);
});

test('an export by a user who may not take backups names --scan, and writes nothing', async () => {
  const world = new BackupWorld(1, 1, undefined, { nodes: 1 });
  world.ask(['ACL', 'SETUSER', 'default', '-quorate|backup']);
  const { out, err } = await world.quorate('export');
  expect([out, err]).toEqual(['', expect.stringMatching(/permissions of a backup.*\n.*add --scan/)]);
});

test('H13 if the node taking a cut dies between rounds, reads continue and writes resume within 200 ms', () => {
  const world = new BackupWorld(3, 2);
  world.run(5_000);
  const taker = world.leaderOf(0);
  const shard = must(
    [1, 2, 3].find((id) => world.leaderOf(id) !== taker),
    'a shard that another node leads',
  );
  const [leader, key] = [world.leaderOf(shard), ['{b}', '{c}', '{a}'][shard - 1] ?? ''];
  const writes = keepWriting(world, leader, () => ['INCR', key]);
  const reads = keepWriting(world, leader, () => ['GET', key]);
  const pause = { step: 'pause', shards: [shard], pauseMsMax: 180 } as const;
  let isPaused = false;
  const { client } = world.network.control(world.loop.owner());
  client.call(leader.settings.peer, 'cutStep', pause, 1000, (failure) => (isPaused = failure === null));
  const beganMs = world.loop.now();
  world.stepUntil('paused', 1000, () => isPaused);
  world.cluster.crash(taker, 'kill');
  world.run(20);
  const before = [writes(), reads()] as const;
  world.run(100);
  expect([writes(), reads() > before[1]]).toEqual([before[0], true]);
  world.run(beganMs + 200 - world.loop.now());
  expect(writes()).toBeGreaterThan(before[0]);
});

test('a stale leader does not provide a cut', () => {
  const world = new BackupWorld(3, 3);
  world.run(5_000);
  const shard = must(
    [1, 2, 3].find((id) => world.leaderOf(id) !== world.leaderOf(0)),
    'a shard that another node leads',
  );
  const leader = world.leaderOf(shard);
  const { client } = world.network.control(world.loop.owner());
  const ask = (step: 'pause' | 'resume'): string => {
    let reply = '';
    client.call(
      leader.settings.peer,
      'cutStep',
      { step, shards: [shard], pauseMsMax: 180 },
      20_000,
      (failure) => (reply = failure?.code ?? 'ok'),
    );
    world.stepUntil('answered', 30_000, () => reply !== '');
    return reply;
  };
  expect([ask('pause'), ask('resume'), ask('pause')]).toEqual(['ok', 'ok', 'ok']);
  for (const { nodeId } of world.three)
    if (nodeId !== leader.nodeId) world.network.cut(nodeId, leader.nodeId);
  expect(ask('resume')).toBe('NOT_LEADER');
});

test('a cut during a split, a merge or a placement either has each key once or is rejected', () => {
  const world = new BackupWorld(2, 4);
  world.fill('key:', 300);
  const clusterId = world.look()?.clusterId ?? '';
  const outcomes = new Set<string | number>();
  const place = { action: 'add', prefix: 'key:1' } as const;
  for (const begin of [
    () => world.beginSlotMigration(splitting(1)),
    () => world.beginSlotMigration(merging(3, 1)),
    () => world.cluster.call(world.leaderOf(0), 'place', place, () => undefined),
  ]) {
    begin();
    for (const endMs = world.loop.now() + 2500; world.loop.now() < endMs;) {
      const cut = beginCut(world, clusterId)();
      outcomes.add(
        'code' in cut ? 'rejected' : cut.shards.reduce((sum, { position }) => sum + position.keys, 0),
      );
    }
    expect(world.look()?.plans.at(-1)?.slotMigration?.isCommitted).toBe(true);
  }
  expect(outcomes).toEqual(new Set([300, 'rejected']));
});

test('a backup during cross-shard transactions has either all or none of each transaction', async () => {
  const world = new BackupWorld(2, 5);
  world.run(5_000);
  for (const [i, via] of world.three.entries())
    keepWriting(world, via, (n) => ['MSET', `{a}${i}`, String(n), `{b}${i}`, String(n)]);
  world.run(100);
  let finished = 0;
  for (let run = 0; run < 8; run++) {
    const { id } = await backUp(world);
    const numbers = await numbersIn(world, id);
    for (const i of [0, 1, 2]) expect(numbers[`{a}${i}`]).toBe(numbers[`{b}${i}`] ?? NaN);
    const { shards } = JSON.parse(
      Buffer.from(world.store.files.get(`${id}/manifest.json`) ?? []).toString(),
    ) as Manifest;
    finished += shards.flatMap(({ committed }) => committed).length;
  }
  expect(finished).toBeGreaterThan(0);
});

test('a backup has all of a committed transaction whose primary shard was merged before the participant finished', async () => {
  const resolving = vi.spyOn(TransactionResolver.prototype, 'poll').mockReturnValue();
  onTestFinished(() => resolving.mockRestore());
  const world = new BackupWorld(3, 8);
  world.run(5_000);
  const coordinator = world.leaderOf(2);
  // `{b}` is in shard 1. `{a}` is in shard 3, which is the transaction's primary shard.
  sendRedis(world, coordinator, [['MSET', '{b}', '7', '{a}', '7']]);
  world.stepUntil('decided', 1_000, () => (world.checkers.owners.of(3)?.commitRecords ?? 0) > 0);
  world.restart(coordinator);
  world.run(5_000);
  world.merge(2, 3);
  const { id } = await backUp(world);
  expect([
    world.shard(3).lastSlot < world.shard(3).firstSlot,
    world.checkers.owners.of(1)?.preparedParts,
  ]).toEqual([true, 1]);
  expect(await numbersIn(world, id)).toEqual({ '{a}': 7, '{b}': 7 });
});

test('H2 a request that an operator has skipped is skipped in a restore too', async () => {
  const bug = new PoisonedKey();
  onTestFinished(() => bug.remove());
  const world = new BackupWorld(2, 6, undefined, { createNode: bug.createNode });
  world.checkers.allowsMachineFailures = true;
  world.ask(['SET', '{b}old', 'kept']);
  world.beforeCall = (method) => {
    if (method !== 'backupCut') return;
    world.beforeCall = () => undefined;
    bug.plantOn(...world.three);
    sendPoisonedEntry(world);
    expect(skip(world, untilHalted(world, world.three))()).toBe('skipped');
    untilHealthy(world);
    bug.plantOn();
  };
  await backUp(world);
  const copy = new BackupWorld(2, 7, world.store, { nodes: 1 });
  await copy.json('restore backups');
  expectSkipped(copy, copy.three[0]);
});

/** Commands that wait for a lock must not slow the others. */
import { expect, test, vi } from 'vitest';

import { appendCommand, beginEntry, ByteWriter, finishEntry } from '../../../../src/foundation/base/index.js';
import { LockQueue } from '../../../../src/replication/shard-replica/locks/lock-queue.js';
import type { CommandSink, HostServices } from '../../../../src/replication/group/index.js';
import type { ShardContext } from '../../../../src/replication/shard-replica/shard-context.js';
import { isLockedResult, markAsBatch, PartFlag } from '../../../../src/shard/protocol/index.js';
import { EntryKind, type Entry } from '../../../../src/replication/raft/index.js';
import { cmd, KvDriver } from '../../shard/kv/kv-driver.js';
import { step } from '../../shard/kv/transactions/part-requests.js';

function entryOf(command: Uint8Array = cmd.get('a')): Pick<Entry, 'kind' | 'data'> {
  const w = new ByteWriter(64);
  beginEntry(w);
  for (const each of [cmd.set('other', '1'), command]) appendCommand(w, each, 0, each.length);
  finishEntry(w, 1, 2);
  return { kind: EntryKind.normal, data: w.view() };
}

function createQueue(unapplied: readonly Uint8Array[] = []) {
  const shard = new KvDriver();
  const replica = {
    kv: shard.kv,
    raft: {
      role: 'leader',
      lastIndex: unapplied.length,
      recentEntry: (index: number) => entryOf(unapplied[index - 1]),
    },
    appliedIndex: 0,
    logTimeMs: () => Infinity,
    markDirty() {},
  };
  const host = {
    tickMs: 50,
    clock: { monoMs: () => 0 },
    metrics: { lockWaits: { inc() {} }, lockTimeouts: { inc() {} } },
  };
  const pass = vi.fn<() => void>();
  const queue = new LockQueue(replica as unknown as ShardContext, host as unknown as HostServices, pass);
  const apply = (command: Uint8Array): void => {
    shard.run(command);
    replica.appliedIndex++;
    queue.poll();
  };
  return { shard, queue, pass, apply };
}

test('waiting commands are rechecked when a lock is released, not after every entry', () => {
  const { shard, queue, pass, apply } = createQueue();
  const get = cmd.get('a');
  apply(step.prepare(1, [cmd.set('a', '1')]));
  queue.take(get, 0, get.length, {} as CommandSink, 0, 0, 1);
  const checks = vi.spyOn(shard.kv.transactions.locks, 'blocks');
  for (let i = 0; i < 100; i++) apply(cmd.set('other', '1'));
  expect(checks.mock.calls.length).toBeLessThan(2);
  expect(pass).not.toHaveBeenCalled();
  apply(step.finish(1));
  expect(pass).toHaveBeenCalledOnce();
});

test("a batch behind its own node's stuck transaction gets an error that divides it, unless it has the same keys", () => {
  const { queue, apply } = createQueue();
  const replies: [number, boolean][] = [];
  const sink: CommandSink = {
    onResult: (token, bytes, start) => void replies.push([token, isLockedResult(bytes, start)]),
    onRejected() {},
  };
  apply(step.prepare(1, [cmd.set('a', '1')]));
  for (const [token, flags] of [PartFlag.waits, PartFlag.waits | PartFlag.sameKeys].entries()) {
    const prepare = step.prepare(2 + token, [cmd.set('a', '2')], flags);
    markAsBatch(prepare);
    queue.take(prepare, 0, prepare.length, sink, token, 0, 0);
  }
  queue.tick(0, false);
  queue.poll();
  expect(replies).toEqual([[0, true]]);
});

test("a new leader waits for earlier entries only if the shard's first transaction is among them", () => {
  const [set, prepare] = [cmd.set('a', '2'), step.prepare(1, [cmd.set('a', '1')])];
  const plain = createQueue([set, set]);
  plain.queue.restart();
  expect(plain.queue.isNeededFor(set[0] as number)).toBe(false);

  const { queue, pass, apply } = createQueue([prepare, cmd.set('other', '1')]);
  queue.restart();
  expect(queue.isNeededFor(set[0] as number)).toBe(true);
  expect(queue.take(set, 0, set.length, {} as CommandSink, 0, 0, 1)).toBe(true);
  apply(prepare);
  apply(cmd.set('other', '1'));
  expect(pass).not.toHaveBeenCalled();
  apply(step.finish(1));
  expect(pass).toHaveBeenCalledOnce();
});

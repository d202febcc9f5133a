/** Commands that wait for a lock must not slow the others. */
import { expect, test, vi } from 'vitest';

import { LockQueue } from '../../../src/group/lock-queue.js';
import type { CommandSink, HostServices } from '../../../src/group/index.js';
import type { ReplicaContext } from '../../../src/group/replica-context.js';
import { cmd, KvDriver } from '../kv/kv-driver.js';
import { step } from '../kv/transactions/part-requests.js';

test('waiting commands are rechecked when a lock is released, not after every entry', () => {
  const shard = new KvDriver();
  const replica = { machine: shard.kv, raft: { role: 'leader' }, appliedIndex: 0 };
  const host = {
    clock: { monoMs: () => 0 },
    metrics: { lockWaits: { inc() {} }, lockTimeouts: { inc() {} } },
  };
  const pass = vi.fn<() => void>();
  const queue = new LockQueue(replica as unknown as ReplicaContext, host as unknown as HostServices, pass);
  const apply = (command: Uint8Array): void => {
    shard.run(command);
    replica.appliedIndex++;
    queue.poll();
  };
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

/**
 * When a corrupt log record is found at runtime, its replica becomes suspect and stops. The other replicas continue.
 */
import { expect, test } from 'vitest';
import { Replica } from '../../../../src/replication/group/index.js';
import { createKv } from '../../../../src/shard/kv/index.js';
import { createRaft } from '../../../../src/replication/raft/index.js';
import { StorageError } from '../../../../src/replication/storage/index.js';
import { RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { ManualHost } from '../../../support/loop/replica.js';
import { LoopWorld, quietLogger } from '../../../support/loop/world.js';
import { makeInitial, makeOptions } from '../../../support/raft/builders.js';

function brokenReplica(error: Error): { replica: Replica; host: ManualHost } {
  const world = new LoopWorld();
  const host = new ManualHost(world); // its `fatal` throws
  host.store.fetch = (_group, _lo, _hi, _bytesMax, done) => done(error, null);
  const voters = [1];
  const replica = new Replica({
    group: 1,
    id: 1,
    raft: createRaft(makeOptions(1), {
      ...makeInitial(voters),
      hardState: { term: 1, vote: 1, commit: 2 },
      lastIndex: 2,
      termRuns: [{ index: 1, term: 1 }],
    }),
    machine: createKv({ hashSeed: 1, valueBytesMax: 1 << 20, firstSlot: 0, lastSlot: 16383 }),
    appliedIndex: 0,
    suspect: null,
    checkpointLimits: { bytes: 1 << 30, entries: 1 << 30, logBytesMax: Infinity },
    host,
    logger: quietLogger,
  });
  return { replica, host };
}

function run(replica: Replica, host: ManualHost): void {
  for (let i = 0; i < 50 && replica.suspect === null; i++) {
    replica.tick(true);
    replica.processReady();
    host.persist();
  }
}

test('a log read error stops the node, because the disk’s contents are unknown', () => {
  const { replica, host } = brokenReplica(Object.assign(new Error('EIO'), { code: 'EIO' }));
  expect(() => run(replica, host)).toThrow(/fatal disk: failed to read the log of group 1/);
  expect([replica.suspect, replica.appliedIndex]).toEqual([null, 0]);
});

test('a corrupt record found at runtime stops its replica, but not the node', () => {
  const { replica, host } = brokenReplica(new StorageError('CORRUPT_ENTRY', 'entry 1 of group 1'));
  run(replica, host);
  expect(replica.suspect).toContain('entry 1 of group 1');
  expect(replica.serves).toBe(false);
  const sink = new RecordingSink();
  const command = setCommand('a', 'b');
  replica.submitWrite(command, 0, command.length, sink, 1);
  replica.propose();
  expect(sink.lines).toEqual(['1 rejected UNAVAILABLE 0: set a=b']);
  expect(replica.appliedIndex).toBe(0);
});

test('a slow read of the log is not started again while it is in flight', () => {
  const { replica, host } = brokenReplica(new Error('unused'));
  let fetchCount = 0;
  host.store.fetch = () => void fetchCount++;
  run(replica, host);
  expect(fetchCount).toBe(1);
});

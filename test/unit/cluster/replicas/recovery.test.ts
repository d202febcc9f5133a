/**
 * A replica whose state can't be rebuilt from disk reports that, applies nothing, and writes nothing that would look
 * complete.
 */
import { describe, expect, it, test } from 'vitest';
import { UnknownVersionError } from '../../../../src/foundation/base/index.js';
import { freshGroup, recoverEach, recoverGroup } from '../../../../src/cluster/replicas/recovery.js';
import { createKv } from '../../../../src/shard/kv/index.js';
import { createRaft } from '../../../../src/replication/raft/index.js';
import { nodeSettingsSchema } from '../../../../src/foundation/settings/index.js';
import {
  StorageError,
  type CheckpointStore,
  type RecoveredGroup,
} from '../../../../src/replication/storage/index.js';
import { TestHosts, type TestNode } from '../../../support/loop/hosts.js';
import { quietLogger } from '../../../support/loop/world.js';
import { makeConfiguration } from '../../../support/raft/builders.js';

const GROUP = 1;
const NEWEST = { index: 6, term: 1, file: '6-1.ckpt' };
const OLDER = { index: 4, term: 1, file: '4-1.ckpt' };

/** The log is truncated at entry 4 and ends at 9. Entries up to 8 are committed. */
const RECOVERED: RecoveredGroup = {
  group: GROUP,
  replica: 1,
  hardState: { term: 1, vote: 0, commit: 8 },
  configuration: makeConfiguration([1, 2, 3]),
  configurationIndex: 0,
  truncatedIndex: 4,
  truncatedTerm: 1,
  lastIndex: 9,
  termRuns: [{ index: 5, term: 1 }],
  checkpoints: [NEWEST, OLDER],
  suspect: null,
  logBytes: 500,
};

/** The checkpoints that the last `recover` dropped. */
let dropped: string[] = [];

/** Recovers on a node where reading any checkpoint fails with this error. By default the files are corrupt. */
function recover(
  recovered: RecoveredGroup,
  failure: Error = new StorageError('CORRUPT_CHECKPOINT', 'frame 1: wrong CRC'),
): TestNode {
  const node = new TestHosts(3).start().node(1);
  const checkpoints: CheckpointStore = Object.assign(Object.create(node.checkpoints), {
    load: ((_group, _pointer, _loader, done) => {
      done(failure, null, 0);
    }) satisfies CheckpointStore['load'],
  });
  dropped = [];
  node.host.store.dropCheckpoint = (_group, file) => void dropped.push(file);
  recoverGroup(
    {
      host: node.host,
      checkpoints,
      createRaft,
      machineOf: () => createKv({ hashSeed: 1, valueBytesMax: 1 << 20, firstSlot: 0, lastSlot: 16383 }),
      entropy: { u32: () => 1, below: () => 0, bytes: (count) => new Uint8Array(count) },
      logger: quietLogger,
      settings: nodeSettingsSchema.parse({}),
      groupsHere: 2,
    },
    recovered,
    () => undefined,
  );
  return node;
}

test('with no checkpoint left the replica is suspect, and applies no entry on an empty state', () => {
  const node = recover(RECOVERED);
  const replica = node.replica(GROUP);
  expect(replica.suspect).toContain('no checkpoint could be loaded');
  node.cluster.world.run(2_000);
  expect(replica.appliedIndex).toBe(4);
  expect(replica.raft.role).toBe('follower');
});

test('a suspect replica writes no checkpoint, even when its disk is low', () => {
  const node = recover(RECOVERED);
  const replica = node.replica(GROUP);
  replica.checkpoints.start();
  node.cluster.world.run(2_000);
  expect(replica.checkpoints.written).toBe(0);
});

test('it applies none even up to a configuration that it knows to be committed', () => {
  const node = recover({ ...RECOVERED, configurationIndex: 7 });
  node.cluster.world.run(2_000);
  expect(node.replica(GROUP).appliedIndex).toBe(4);
});

test('a suspect replica applies nothing of its log, which may hold entries that were replaced', () => {
  const whole = { truncatedIndex: 0, truncatedTerm: 0, termRuns: [{ index: 1, term: 1 }], checkpoints: [] };
  const node = recover({ ...RECOVERED, ...whole, suspect: 'a gap' });
  const replica = node.replica(GROUP);
  node.cluster.world.run(2_000);
  expect([replica.suspect, replica.appliedIndex]).toEqual(['a gap', 0]);
});

test('a checkpoint with an unknown cluster version does not count as corrupt, and the node exits', () => {
  const cause = new UnknownVersionError('the snapshot of a shard', 2, { min: 1, max: 1 });
  const wrapped = new StorageError('CORRUPT_CHECKPOINT', 'checkpoint file: unreadable', { cause });
  const node = recover(RECOVERED, wrapped);
  expect([node.fatals, node.host.replica(GROUP)]).toEqual([['rejected'], null]);
});

test.for(['EMFILE', 'EACCES', 'ENOMEM', 'EIO'])(
  'if checkpoints can’t be read (%s), the node exits and keeps them',
  (code) => {
    const node = recover(RECOVERED, Object.assign(new Error(code), { code }));
    expect([node.fatals, node.host.replica(GROUP), dropped]).toEqual([['disk'], null, []]);
  },
);

test('a checkpoint with an I/O error is dropped if the log still has all entries', () => {
  const whole = { truncatedIndex: 0, truncatedTerm: 0, termRuns: [{ index: 1, term: 1 }] };
  const failure = Object.assign(new Error('EIO'), { code: 'EIO' });
  const node = recover({ ...RECOVERED, ...whole, checkpoints: [NEWEST] }, failure);
  expect([node.fatals, node.replica(GROUP).suspect, dropped]).toEqual([[], null, [NEWEST.file]]);
});

test('the meta group is loaded first, then several others at a time, and the callback is called once', () => {
  const events: string[] = [];
  const open: (() => void)[] = [];
  const groups = Array.from({ length: 12 }, (_, group) => freshGroup(group, 1, makeConfiguration([1])));
  const begin = (count: number): void => {
    recoverEach(
      groups.slice(0, count),
      ({ group }, next) => {
        events.push(`${group}`);
        open.push(next);
      },
      () => events.push('done'),
    );
  };
  begin(12);
  expect(events).toEqual(['0']);
  open.shift()?.();
  expect(events.splice(0)).toEqual(['0', '1', '2', '3', '4', '5', '6', '7', '8']);
  for (const next of open.splice(0)) next();
  expect(events.splice(0)).toEqual(['9', '10', '11']);
  for (const next of open.splice(0)) next();
  expect(events.splice(0)).toEqual(['done']);
  begin(0);
  expect(events).toEqual(['done']);
});

describe('groups without a checkpoint', () => {
  it('are recovered at once, however many they are', () => {
    const groups = Array.from({ length: 20_000 }, (_, group) => ({ group }) as RecoveredGroup);
    const events: string[] = [];
    recoverEach(
      groups,
      (_, next) => {
        events.push('recovered');
        next();
      },
      () => events.push('done'),
    );
    expect([events.length, events.indexOf('done')]).toEqual([20_001, 20_000]);
  });
});

/** A successor takes over a replica's log and state after the majority of its group was lost. */
import { expect, test } from 'vitest';
import { configurationEntries } from '../../../../../src/replication/codec/index.js';
import { EntryKind, type Configuration } from '../../../../../src/replication/raft/index.js';
import type { RecoveredGroup, Successor } from '../../../../../src/replication/storage/index.js';
import { fetchAll, groupOf, makeEntry, makeNode, StorageWorld, textOf } from '../harness.js';

const ALONE: Configuration = {
  version: 1 << 20,
  highestId: 1003,
  voters: [1003],
  outgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
  homes: [{ replica: 1003, node: 2 }],
};
const SUCCESSOR: Successor = {
  replica: 1003,
  configuration: ALONE,
  term: 1 << 20,
  entries: [
    { kind: EntryKind.normal, data: new Uint8Array([1]) },
    { kind: EntryKind.configuration, data: configurationEntries.encode(ALONE) },
  ],
};

test('the successor has the whole log as committed, even after a restart', () => {
  const world = new StorageWorld();
  const log = makeNode(world, 2, 5);
  log.append(1, [makeEntry(6, 3)]);
  log.saveSuspect(1, 'a test says so');
  world.flush(log);
  const made = log.succeed(1, SUCCESSOR) as RecoveredGroup;
  expect(made).toMatchObject({ replica: 1003, lastIndex: 8, configurationIndex: 8, suspect: null });
  expect(made.hardState).toEqual({ term: 1 << 20, vote: 0, commit: 8 });
  expect(made.termRuns).toEqual([
    { index: 1, term: 1 },
    { index: 6, term: 3 },
    { index: 7, term: 1 << 20 },
  ]);
  world.flush(log);
  world.endLife('power');
  const again = world.open();
  expect(groupOf(again, 1)).toEqual(made);
  expect(groupOf(again, 2).replica).not.toBe(1003);
  expect(fetchAll(world, again, 1, 6, 7).map(textOf)).toEqual(['entry 6']);
});

test('a crash before it is durable leaves the replica as it was', () => {
  const world = new StorageWorld();
  const log = makeNode(world, 1, 5);
  log.succeed(1, SUCCESSOR);
  world.endLife('power');
  expect(groupOf(world.open(), 1)).toMatchObject({ replica: 11, lastIndex: 5, suspect: null });
});

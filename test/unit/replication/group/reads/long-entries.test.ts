/** Reads alternate with long entries that pause while they are applied. */
import { expect, test } from 'vitest';
import { createKv } from '../../../../../src/shard/kv/index.js';
import { delCommand, getCommand, RecordingSink } from '../../../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../../../support/loop/replica.js';

test('all reads that waited for a long entry run before the next one, even if each turn is out of time', () => {
  const kv = createKv({ hashSeed: 7, valueBytesMax: 1024, firstSlot: 0, lastSlot: 16383, sliceSteps: 10 });
  const t = new ReplicaUnderTest([1], {}, kv).lead();
  const { replica, host } = t;
  const sink = new RecordingSink();
  const longWrite = delCommand(...Array.from({ length: 100 }, (_, i) => `key${i}`));
  const read = getCommand('a');
  const commit = (token: number): void => {
    replica.submitWrite(longWrite, 0, longWrite.length, sink, token);
    replica.propose();
    replica.processReady();
    host.persist();
    replica.processReady();
  };
  commit(1);
  for (const token of [2, 3, 4]) replica.submitRead(read, 0, read.length, sink, token);
  replica.requestReadIndexes();
  replica.processReady();
  commit(5);

  while (replica.applyCommitted(-Infinity) || replica.hasReady) replica.processReady();
  expect(sink.lines.map((line) => Number.parseInt(line))).toEqual([1, 2, 3, 4, 5]);
});

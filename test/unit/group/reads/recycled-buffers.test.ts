/** Batches of reads that use the buffer of an earlier batch. */
import { expect, test } from 'vitest';
import { getCommand, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../../support/loop/replica.js';

test('a key is found where an earlier batch had prefetched another key', () => {
  const t = new ReplicaUnderTest([1, 2, 3]).lead();
  const sink = new RecordingSink();
  const readBatch = (keys: readonly string[]): string[] => {
    keys.map((key) => getCommand(key)).forEach((get, i) => t.replica.submitRead(get, 0, get.length, sink, i));
    t.settle();
    t.confirmReads();
    t.settle();
    return sink.take();
  };
  const command = setCommand('e', '1');
  t.replica.submitWrite(command, 0, command.length, new RecordingSink(), 0);
  t.settle();
  t.acknowledge();
  readBatch(['a', 'b', 'c', 'd']);
  // As long as three of those reads, so that `e` is where `d` was. Two reads are too few to be prefetched.
  const filler = 'x'.repeat(2 * getCommand('a').length + 1);
  expect(readBatch([filler, 'e'])).toEqual(['0: nil', '1: "1"']);
});

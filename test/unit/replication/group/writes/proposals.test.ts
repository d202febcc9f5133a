import { expect, test } from 'vitest';
import { Proposals } from '../../../../../src/replication/group/writes/write-queue.js';
import {
  WriteBatchBuilder,
  type WriteBatch,
} from '../../../../../src/replication/group/writes/write-batch.js';
import { RecordingSink, setCommand } from '../../../../support/loop/commands.js';

/** A batch of one command for each token. */
function batchOf(sink: RecordingSink, ...tokens: number[]): WriteBatch {
  const builder = new WriteBatchBuilder();
  for (const token of tokens) {
    const command = setCommand('k', String(token));
    builder.add(command, 0, command.length, 0, sink, token);
  }
  return builder.close(1);
}

test('a batch is found by index and term, once', () => {
  const sink = new RecordingSink();
  const proposals = new Proposals();
  const first = batchOf(sink, 1);
  const second = batchOf(sink, 2);
  proposals.add(5, 2, first, 100);
  proposals.add(6, 2, second, 200);
  expect(proposals.peek(4, 2)).toBeNull();
  expect(proposals.peek(5, 2)).toBe(first);
  expect(proposals.peek(5, 2)).toBe(first);
  expect(proposals.take(5)).toBe(100);
  expect(proposals.peek(6, 2)).toBe(second);
  expect(proposals.take(6)).toBe(200);
  expect(proposals.length).toBe(0);
  expect(sink.lines).toEqual([]);
});

test('if another entry is committed at the index, the commands are rejected and can be retried', () => {
  const sink = new RecordingSink();
  const proposals = new Proposals();
  proposals.add(5, 2, batchOf(sink, 1, 2), 100);
  expect(proposals.peek(5, 3)).toBeNull();
  expect(sink.lines).toEqual(['1 rejected NOT_LEADER 0: set k=1', '2 rejected NOT_LEADER 0: set k=2']);
  expect(proposals.length).toBe(0);
});

test('a committed entry of a later term rules out old proposals, also at higher indexes', () => {
  const sink = new RecordingSink();
  const proposals = new Proposals();
  proposals.add(5, 2, batchOf(sink, 1), 100);
  proposals.add(6, 2, batchOf(sink, 2), 100);
  proposals.add(7, 2, batchOf(sink, 3), 100);
  const again = batchOf(sink, 4);
  proposals.add(6, 4, again, 300);
  expect(proposals.peek(5, 2)).not.toBeNull();
  proposals.take(5);
  expect(sink.lines).toEqual([]);
  expect(proposals.peek(6, 4)).toBe(again);
  expect(sink.lines).toEqual(['2 rejected NOT_LEADER 0: set k=2', '3 rejected NOT_LEADER 0: set k=3']);
});

test('an entry that was overwritten here gets its result if another leader commits it after all', () => {
  const sink = new RecordingSink();
  const proposals = new Proposals();
  const first = batchOf(sink, 1);
  proposals.add(5, 2, first, 100);
  proposals.add(5, 4, batchOf(sink, 2), 300);
  expect(proposals.peek(5, 2)).toBe(first);
  proposals.take(5);
  expect(proposals.peek(6, 5)).toBeNull();
  expect(sink.lines).toEqual(['2 rejected NOT_LEADER 0: set k=2']);
});

test('when a snapshot skips an index, only that index’s waiters get an unknown outcome', () => {
  const sink = new RecordingSink();
  const proposals = new Proposals();
  for (const index of [5, 6, 7]) proposals.add(index, 2, batchOf(sink, index), 0);
  proposals.replyUpTo(6);
  expect(sink.lines).toEqual(['5: OUTCOME_UNKNOWN', '6: OUTCOME_UNKNOWN']);
  expect(proposals.peek(7, 2)).not.toBeNull();
});

test('stopping answers every waiter once', () => {
  const sink = new RecordingSink();
  const proposals = new Proposals();
  for (let index = 1; index <= 300; index++) proposals.add(index, 1, batchOf(sink, index), 0);
  for (let index = 1; index <= 200; index++) {
    expect(proposals.peek(index, 1)).not.toBeNull();
    proposals.take(index);
  }
  proposals.replyToAll('stopping');
  proposals.replyToAll('stopping');
  expect(sink.lines).toHaveLength(100);
  expect(sink.lines[0]).toBe('201: OUTCOME_UNKNOWN');
});

test('taking an entry that was not proposed is an internal error', () => {
  expect(() => new Proposals().take(3)).toThrow('no proposal');
});

import { expect, test } from 'vitest';
import { ReadQueue, type ReadBatch } from '../../../../../src/replication/group/reads/read-queue.js';
import { getCommand, RecordingSink } from '../../../../support/loop/commands.js';

function add(reads: ReadQueue, sink: RecordingSink, token: number): void {
  const command = getCommand(`k${token}`);
  reads.add(command, 0, command.length, sink, token);
}

/** Queues one read per token and requests a read index for the batch. */
function asked(reads: ReadQueue, sink: RecordingSink, ...tokens: number[]): ReadBatch {
  for (const token of tokens) add(reads, sink, token);
  const batch = reads.takeOpen() as ReadBatch;
  reads.addRequested(batch);
  return batch;
}

function confirm(reads: ReadQueue, batch: ReadBatch, index: number): void {
  expect(reads.takeRequested(batch.id)).toBe(batch);
  batch.index = index;
  reads.addConfirmed(batch);
}

test('reads of one turn share a batch; the next turn has another', () => {
  const reads = new ReadQueue();
  const sink = new RecordingSink();
  expect(reads.takeOpen()).toBeNull();
  const first = asked(reads, sink, 1, 2);
  const second = asked(reads, sink, 3);
  expect([first.count, second.count]).toEqual([2, 1]);
  expect(second.id).toBeGreaterThan(first.id);
});

test('a batch runs only once its index is applied, the lowest index first', () => {
  const reads = new ReadQueue();
  const sink = new RecordingSink();
  const a = asked(reads, sink, 1);
  const b = asked(reads, sink, 2);
  confirm(reads, b, 7);
  confirm(reads, a, 5);
  expect(reads.takeRunnable(4)).toBeNull();
  expect(reads.takeRunnable(6)).toBe(a);
  expect(reads.takeRunnable(6)).toBeNull();
  expect(reads.takeRunnable(7)).toBe(b);
  expect(reads.hasAny).toBe(false);
});

test('a response for a batch that no longer exists is ignored', () => {
  const reads = new ReadQueue();
  const batch = asked(reads, new RecordingSink(), 1);
  reads.takeRequested(batch.id);
  expect(reads.takeRequested(batch.id)).toBeNull();
  expect(reads.takeRequested(99)).toBeNull();
});

test('the barrier holds while any earlier read is still open, requested or confirmed', () => {
  const reads = new ReadQueue();
  const sink = new RecordingSink();
  expect(reads.hasAnyUpTo(reads.barrier)).toBe(false);
  add(reads, sink, 1);
  const barrier = reads.barrier;
  expect(reads.hasAnyUpTo(barrier)).toBe(true);
  const batch = reads.takeOpen() as ReadBatch;
  reads.addRequested(batch);
  expect(reads.hasAnyUpTo(barrier)).toBe(true);
  const later = asked(reads, sink, 2);
  confirm(reads, batch, 3);
  expect(reads.hasAnyUpTo(barrier)).toBe(true);
  expect(reads.takeRunnable(3)).toBe(batch);
  expect(reads.hasAnyUpTo(barrier)).toBe(false);
  expect(reads.hasAnyUpTo(later.id)).toBe(true);
  expect(reads.hasAnyUpTo(0)).toBe(false);
});

test('rejecting returns the exact commands, and leaves confirmed reads alone', () => {
  const reads = new ReadQueue();
  const sink = new RecordingSink();
  const confirmed = asked(reads, sink, 1);
  confirm(reads, confirmed, 9);
  asked(reads, sink, 2, 3);
  add(reads, sink, 4);
  reads.rejectUnconfirmed('NOT_LEADER', 2);
  expect(sink.take()).toEqual([
    '2 rejected NOT_LEADER 2: get k2',
    '3 rejected NOT_LEADER 2: get k3',
    '4 rejected NOT_LEADER 2: get k4',
  ]);
  expect(reads.hasAny).toBe(true);
  reads.rejectConfirmed('UNAVAILABLE', 0);
  expect(sink.take()).toEqual(['1 rejected UNAVAILABLE 0: get k1']);
  expect(reads.hasAny).toBe(false);
});

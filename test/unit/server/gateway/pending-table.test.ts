import { expect, test } from 'vitest';
import { PendingState, PendingTable } from '../../../../src/server/gateway/pending/pending-table.js';
import { Request } from '../../../../src/server/gateway/request.js';
import { CommandFlag } from '../../../../src/replication/group/index.js';
import { RecordingSink } from '../../../support/loop/commands.js';

const WRITE = CommandFlag.write;

/** Returns the command's handle. */
function add(
  table: PendingTable,
  client: RecordingSink,
  token: number,
  shard: number,
  flags: number,
  deadline: number,
  sequence: number,
  bytes: number,
): number {
  const request = new Request().reset(new Uint8Array(0), 0, bytes, token, deadline);
  return table.handleOf(table.add(client, request, shard, flags, sequence));
}

test('an added command is held, and its columns are read back', () => {
  const table = new PendingTable();
  const sink = new RecordingSink();
  const handle = add(table, sink, 77, 5, WRITE, 1234.5, 9, 100);
  const slot = table.indexOf(handle);
  expect(slot).toBeGreaterThanOrEqual(0);
  expect(table.handleOf(slot)).toBe(handle);
  expect(table.clientOf(slot)).toBe(sink);
  expect([table.tokenOf(slot), table.shardOf(slot), table.isWrite(slot)]).toEqual([77, 5, true]);
  expect([table.deadlineOf(slot), table.sequenceOf(slot), table.targetOf(slot)]).toEqual([1234.5, 9, 0]);
  expect(table.stateOf(slot)).toBe(PendingState.held);
  table.setSent(slot, 3);
  expect([table.stateOf(slot), table.targetOf(slot)]).toEqual([PendingState.sent, 3]);
  table.setHeld(slot);
  expect(table.stateOf(slot)).toBe(PendingState.held);
});

test('an answered command’s handle is invalid, even after its slot is reused', () => {
  const table = new PendingTable();
  const sink = new RecordingSink();
  const first = add(table, sink, 1, 1, WRITE, 0, 1, 1);
  table.free(table.indexOf(first));
  expect(table.indexOf(first)).toBe(-1);
  const second = add(table, sink, 2, 1, WRITE, 0, 2, 1);
  expect(second).not.toBe(first);
  expect(table.indexOf(second)).toBeGreaterThanOrEqual(0);
  expect(table.indexOf(first)).toBe(-1);
  expect(table.tokenOf(table.indexOf(second))).toBe(2);
});

test('a handle stays a safe integer however often its slot was used', () => {
  const table = new PendingTable();
  const sink = new RecordingSink();
  const seen = new Set<number>();
  for (let i = 0; i < 5000; i++) {
    const handle = add(table, sink, i, 1, 0, 0, i, 1);
    if (!Number.isSafeInteger(handle) || seen.has(handle)) throw new Error(`handle ${handle} at use ${i}`);
    seen.add(handle);
    table.free(table.indexOf(handle));
  }
  expect(table.indexEnd).toBe(1);
});

test('handles that were never given out find nothing', () => {
  const table = new PendingTable();
  expect(table.indexOf(0)).toBe(-1);
  expect(table.indexOf(123_456_789)).toBe(-1);
});

test('keeps the counters of sinks, of commands and of bytes', () => {
  const table = new PendingTable();
  const a = new RecordingSink();
  const b = new RecordingSink();
  const write = add(table, a, 1, 1, WRITE, 0, 1, 10);
  const read = add(table, a, 2, 1, 0, 0, 2, 20);
  add(table, b, 3, 1, 0, 0, 3, 30);
  expect([a.queue.ordered, a.queue.reads, b.queue.ordered, b.queue.reads]).toEqual([1, 1, 0, 1]);
  expect([table.count, table.bytes]).toEqual([3, 60]);
  table.setSent(table.indexOf(write), 2);
  table.free(table.indexOf(write));
  table.free(table.indexOf(read));
  expect([a.queue.ordered, a.queue.reads, b.queue.reads]).toEqual([0, 0, 1]);
  expect([table.count, table.bytes]).toEqual([1, 30]);
});

test('freeing twice is an internal error', () => {
  const table = new PendingTable();
  const slot = table.indexOf(add(table, new RecordingSink(), 1, 1, WRITE, 0, 1, 1));
  table.free(slot);
  expect(() => table.free(slot)).toThrow('twice');
});

test('grows beyond its first size and keeps everything', () => {
  const table = new PendingTable();
  const sink = new RecordingSink();
  const handles = Array.from({ length: 5000 }, (_, i) =>
    add(table, sink, i, i % 7, i % 2 === 0 ? WRITE : 0, i, i, 1),
  );
  for (const [i, handle] of handles.entries()) {
    const slot = table.indexOf(handle);
    if (table.tokenOf(slot) !== i || table.shardOf(slot) !== i % 7 || table.isWrite(slot) !== (i % 2 === 0)) {
      throw new Error(`command ${i} changed when the table grew`);
    }
  }
  expect([sink.queue.ordered, sink.queue.reads]).toEqual([2500, 2500]);
  expect(table.full).toBe(false);
});

test('a read that goes through the log counts as a write of its sink until it is answered', () => {
  const table = new PendingTable();
  const sink = new RecordingSink();
  const handles = Array.from({ length: 3000 }, (_, i) => add(table, sink, i, 1, 0, 0, i, 1));
  for (const handle of handles) table.setReadInLog(table.indexOf(handle));
  table.setReadInLog(table.indexOf(handles[0] as number));
  expect([sink.queue.reads, sink.queue.ordered]).toEqual([0, 3000]);
  expect(table.isWrite(table.indexOf(handles[2999] as number))).toBe(false);
  for (const handle of handles) table.free(table.indexOf(handle));
  expect([sink.queue.reads, sink.queue.ordered]).toEqual([0, 0]);
  add(table, sink, 1, 1, 0, 0, 1, 1);
  expect([sink.queue.reads, sink.queue.ordered]).toEqual([1, 0]);
});

test('each sink keeps its own list of slots, regardless of frees and table growth', () => {
  const table = new PendingTable();
  const [mine, other] = [new RecordingSink(), new RecordingSink()];
  const handles: number[] = [];
  for (let i = 0; i < 3000; i++) {
    add(table, other, i, 1, 0, 0, i, 1);
    handles.push(add(table, mine, i, 1, WRITE, 0, i, 1));
  }
  for (let i = 0; i < handles.length; i += 3) table.free(table.indexOf(handles[i] as number));
  const seen: number[] = [];
  for (let slot = mine.queue.newestIndex; slot >= 0; slot = mine.queue.newestIndex) {
    expect(table.clientOf(slot)).toBe(mine);
    seen.push(table.tokenOf(slot));
    table.free(slot);
  }
  expect(seen).toHaveLength(2000);
  expect([mine.queue.total, other.queue.total, table.count]).toEqual([0, 3000, 3000]);
});

test('a command may follow an earlier one on its shard, unless all earlier ones are in flight to other shards', () => {
  const table = new PendingTable();
  const sink = new RecordingSink();
  const send = (shard: number): number => {
    const slot = table.indexOf(add(table, sink, 0, shard, WRITE, 0, table.count + 1, 1));
    table.setSent(slot, 1);
    return slot;
  };
  const [first, second, third] = [send(1), send(2), send(1)];
  expect([first, second, third].map((slot) => table.mayFollowOnShard(slot))).toEqual([false, false, true]);
  table.setQueued(first);
  expect(table.mayFollowOnShard(second)).toBe(true);
  table.free(first);
  expect(table.mayFollowOnShard(third)).toBe(false);
  // The earlier command is further back than the search goes.
  for (let i = 0; i < 100; i++) send(2);
  expect(table.mayFollowOnShard(send(1))).toBe(true);
});

/** A large command is copied into its entry over several turns, and never again. */
import { expect, test, vi } from 'vitest';
import {
  appendCommand,
  beginEntry,
  BUFFER_SLICE_BYTES,
  ByteWriter,
  ENTRY_HEADER_BYTES,
  entryStampMs,
  finishEntry,
  LargeBuffers,
  withWallOffset,
  NO_WALL_OFFSET,
} from '../../../../../src/foundation/base/index.js';
import type { CommandSink } from '../../../../../src/replication/group/index.js';
import {
  dataWithWallOffset,
  largeBatchOf,
  pickBatch,
  withLeadingCommand,
} from '../../../../../src/replication/group/writes/write-batch.js';
import { call, getCommand, RecordingSink, setCommand } from '../../../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../../../support/loop/replica.js';

const LARGE = call('exists', Buffer.alloc(BUFFER_SLICE_BYTES + 100, 'abcdefg'));
const OPTIONS = { uncommittedBytesMax: 64 * 1024 * 1024 };
const isSame = (a: Uint8Array, b: Uint8Array): boolean => Buffer.compare(a, b) === 0;

function submit(t: ReplicaUnderTest, sink: CommandSink, token: number, command: Uint8Array): void {
  t.replica.submitWrite(command, 0, command.length, sink, token);
}

test('earlier commands are proposed during the copy, and later ones wait for it', () => {
  const t = new ReplicaUnderTest([1], OPTIONS).lead();
  const sink = new RecordingSink();
  [setCommand('a', '1'), LARGE, setCommand('a', '2')].forEach((each, i) => submit(t, sink, i, each));
  t.settle();
  expect([sink.lines, t.replica.hasClientWork]).toEqual([['0: ok'], false]);
  t.world.run(1);
  t.settle();
  expect(sink.lines).toEqual(['0: ok', expect.stringMatching(/^1: ERR/), '2: ok']);
  expect(isSame((t.entries().at(-2) as Uint8Array).subarray(ENTRY_HEADER_BYTES + 4), LARGE)).toBe(true);
});

test('a read that needs a later timestamp does not wait for the copy', () => {
  const t = new ReplicaUnderTest([1], OPTIONS).lead();
  const sink = new RecordingSink();
  submit(t, sink, 0, setCommand('a', '1', 10));
  t.settle();
  t.world.run(20);
  submit(t, sink, 1, LARGE);
  const get = getCommand('a');
  t.replica.submitRead(get, 0, get.length, sink, 2, 0);
  t.settle();
  expect(sink.lines).toEqual(['0: ok', '2: nil']);
  t.world.run(5);
  t.settle();
  const [ofRead = 0, ofLarge = 0] = t.entries().slice(-2).map(entryStampMs);
  expect([sink.lines.length, ofLarge - ofRead]).toEqual([3, 5]);
});

test('a command that is rejected during its copy is returned whole, and is never proposed', () => {
  const t = new ReplicaUnderTest([1, 2, 3]).lead();
  const rejected: boolean[] = [];
  const sink: CommandSink = {
    onResult: () => undefined,
    onRejected: (_token, _reason, _leader, bytes, start, end) =>
      void rejected.push(isSame(bytes.subarray(start, end), LARGE)),
  };
  const entryCount = t.entries().length;
  submit(t, sink, 1, LARGE);
  t.step('heartbeat', { from: 2, term: t.replica.raft.term + 1 });
  t.settle();
  expect(rejected).toEqual([true]);
  t.world.run(1);
  t.settle();
  expect([rejected, t.entries().length]).toEqual([[true], entryCount]);
});

test('an eviction and the wall clock are added to the entry in place', () => {
  const sink = new RecordingSink();
  const due: (() => void)[] = [];
  const fields = { sinks: [sink], tokens: [1], queueIds: [0], readBarrier: 0 };
  const batch = largeBatchOf(LARGE, fields, 1000, new LargeBuffers((run) => due.push(run)), {
    isWanted: () => true,
    onReady: vi.fn(),
  });
  while (due.length > 0) due.shift()?.();
  const evict = new ByteWriter();
  evict.bytes(new Uint8Array(8200).fill(7));
  const reservation = {
    leadership: 0,
    bytes: 0,
    items: 0,
    freedBytes: 0,
    freedItems: 0,
    unsureBytes: 0,
    unsureItems: 0,
    writesInTurn: 0,
    passedWrites: 0,
  };
  const picked = pickBatch(batch, 0, ENTRY_HEADER_BYTES);
  const data = dataWithWallOffset(withLeadingCommand(picked, evict, sink, 2000, reservation), {
    ...NO_WALL_OFFSET,
    aheadMs: 60,
  });

  const w = new ByteWriter();
  beginEntry(w);
  for (const command of [evict.view(), LARGE]) appendCommand(w, command, 0, command.length);
  finishEntry(w, 2000, 2);
  expect([
    data.buffer === batch.data.buffer,
    isSame(data, withWallOffset(w.view(), { ...NO_WALL_OFFSET, aheadMs: 60 })),
  ]).toEqual([true, true]);
});

test('a large entry that is slow to commit makes its shard busy, for a limited time', () => {
  const t = new ReplicaUnderTest([1, 2, 3], OPTIONS).lead();
  submit(t, new RecordingSink(), 1, LARGE);
  t.world.run(1);
  t.settle();
  const isBusyAfter = (ms: number): boolean => {
    t.world.run(ms);
    return t.replica.isLeadingLongRequest;
  };
  expect([200, 100, 600, 200].map(isBusyAfter)).toEqual([false, true, true, false]);
});

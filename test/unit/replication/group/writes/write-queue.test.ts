/**
 * A leader holds commands back, within limits, while it transfers its leadership, and until its first entry
 * is committed.
 */
import { expect, test } from 'vitest';
import { APPENDED_ENTRY_BYTES_MAX } from '../../../../../src/foundation/base/index.js';
import { FRAME_BYTES_MAX } from '../../../../../src/replication/codec/index.js';
import { HELD_BATCHES_MAX, HOLD_MS_MAX } from '../../../../../src/replication/group/writes/write-queue.js';
import { ENTRY_COMMANDS_MAX } from '../../../../../src/replication/group/writes/write-batch.js';
import type { CommandSink } from '../../../../../src/replication/group/index.js';
import { getCommand, RecordingSink, setCommand } from '../../../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../../../support/loop/replica.js';

/** Much longer than a hold may last, so that the Raft core doesn't abort the transfer by itself. */
const PATIENT = { electionTicks: 1000 };
const IDS = [1, 2, 3];

function write(t: ReplicaUnderTest, sink: RecordingSink, token: number): void {
  const command = setCommand('a', String(token));
  sink.quiet = true;
  t.replica.submitWrite(command, 0, command.length, sink, token);
  sink.quiet = false;
}

function transferring(options = {}): { t: ReplicaUnderTest; sink: RecordingSink } {
  const t = new ReplicaUnderTest(IDS, options).lead();
  t.replica.raft.transferLeader(2);
  t.settle();
  expect(t.host.sent.map((message) => message.type)).toContain('timeout_now');
  return { t, sink: new RecordingSink() };
}

/** Advances both the replica's ticks and its clock. */
function wait(t: ReplicaUnderTest, ms: number): void {
  for (let i = 0; i < ms; i += 10) {
    t.world.run(10);
    t.replica.tick(true);
    t.settle();
  }
}

test('writes that arrive during a transfer are held, and then rejected with the new leader’s id', () => {
  const { t, sink } = transferring();
  write(t, sink, 1);
  write(t, sink, 2);
  t.settle();
  expect(t.replica.accepts).toBe(true);
  expect(t.replica.hasClientWork).toBe(false);
  expect(sink.lines).toEqual([]);
  const entries = t.entries().length;
  t.step('heartbeat', { from: 2, term: t.replica.raft.term + 1, commit: t.replica.raft.commit });
  t.settle();
  expect(sink.lines).toEqual(['1 rejected NOT_LEADER 2: set a=1', '2 rejected NOT_LEADER 2: set a=2']);
  expect(t.entries().length).toBe(entries);
  expect(t.replica.accepts).toBe(false);
});

test('a vote for the target ends the hold, without naming a leader', () => {
  const { t, sink } = transferring();
  write(t, sink, 1);
  t.settle();
  const { lastIndex, term } = t.replica.raft;
  t.step('vote', { from: 2, term: term + 1, lastIndex, lastTerm: term, pre: false, transfer: true });
  t.settle();
  expect(sink.lines).toEqual(['1 rejected NOT_LEADER 0: set a=1']);
});

test('held writes are proposed in order if the target did not take over', () => {
  const { t, sink } = transferring({ electionTicks: 10 });
  write(t, sink, 1);
  const get = getCommand('a');
  t.replica.submitWrite(get, 0, get.length, sink, 2);
  write(t, sink, 3);
  t.settle();
  expect(sink.lines).toEqual([]);
  wait(t, 100);
  t.acknowledge();
  t.settle();
  expect(sink.lines).toEqual(['1: ok', '2: "1"', '3: ok']);
});

test('a newly elected leader accepts writes, and proposes them after its first entry', () => {
  const t = new ReplicaUnderTest(IDS);
  const sink = new RecordingSink();
  t.replica.raft.campaign();
  t.settle();
  expect(t.replica.accepts).toBe(false);
  t.step('vote_response', { from: 2 });
  t.settle();
  expect([t.replica.accepts, t.replica.serves]).toEqual([true, false]);
  write(t, sink, 1);
  t.settle();
  expect(t.entries()).toHaveLength(1);
  t.acknowledge();
  t.settle();
  expect(t.entries()).toHaveLength(2);
  t.acknowledge();
  t.settle();
  expect(sink.lines).toEqual(['1: ok']);
});

test('held writes are bounded: above the limit all are rejected until the transfer ends', () => {
  const { t, sink } = transferring({ electionTicks: 10 });
  const count = (HELD_BATCHES_MAX + 1) * ENTRY_COMMANDS_MAX;
  for (let i = 0; i < count; i++) write(t, sink, i);
  t.settle();
  expect(sink.lines).toEqual([]);
  write(t, sink, count);
  t.settle();
  expect(sink.take()).toHaveLength(count + 1);
  expect(t.replica.accepts).toBe(false);
  write(t, sink, 1);
  t.settle();
  expect(sink.take()).toEqual(['1 rejected NOT_LEADER 1: set a=1']);
  wait(t, 100);
  expect(t.replica.accepts).toBe(true);
  write(t, sink, 2);
  t.settle();
  t.acknowledge();
  t.settle();
  expect(sink.lines).toEqual(['2: ok']);
});

test('no write is held beyond the time limit, even by a leader that cannot commit', () => {
  const { t, sink } = transferring(PATIENT);
  write(t, sink, 1);
  wait(t, HOLD_MS_MAX);
  expect(sink.lines).toEqual([]);
  wait(t, 20);
  expect(sink.lines).toEqual(['1 rejected NOT_LEADER 1: set a=1']);

  const alone = new ReplicaUnderTest(IDS, PATIENT);
  alone.replica.raft.campaign();
  alone.settle();
  alone.step('vote_response', { from: 2 });
  alone.settle();
  const other = new RecordingSink();
  write(alone, other, 1);
  wait(alone, HOLD_MS_MAX + 20);
  expect(other.lines).toEqual(['1 rejected NOT_LEADER 1: set a=1']);
  expect(alone.replica.accepts).toBe(false);
  expect(alone.entries()).toHaveLength(1);
});

test('a stopping node rejects held writes as definitely not executed', () => {
  const { t, sink } = transferring();
  write(t, sink, 1);
  t.settle();
  t.replica.stop();
  expect(sink.lines).toEqual(['1 rejected UNAVAILABLE 1: set a=1']);
});

test('a command too large for a link is rejected before the append, and its neighbors are applied', () => {
  expect(FRAME_BYTES_MAX - APPENDED_ENTRY_BYTES_MAX).toBeGreaterThanOrEqual(4 * 1024 * 1024);
  const t = new ReplicaUnderTest([1]).lead();
  const sink = new RecordingSink();
  const rejections: string[] = [];
  const ofLarge: CommandSink = {
    onResult: () => undefined,
    onRejected: (_token, reason) => void rejections.push(reason),
  };
  const large = new Uint8Array(APPENDED_ENTRY_BYTES_MAX);
  large.set(setCommand('a', 'x'));
  write(t, sink, 1);
  t.replica.submitWrite(large, 0, large.length, ofLarge, 2);
  write(t, sink, 3);
  expect(rejections).toEqual([]);
  t.world.run(1);
  t.settle();
  expect(rejections).toEqual(['TOO_LARGE']);
  expect(sink.lines).toEqual(['1: ok', '3: ok']);
  expect(t.entries().every((data) => data.length < 1024)).toBe(true);
});

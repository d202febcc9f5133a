/** Goal: check what follower reads, stale reads and lease reads may return, and when they must be rejected. */
import { expect, test } from 'vitest';
import { readFlags } from '../../../../src/replication/group/index.js';
import { APPLY_WAIT_MS_MAX } from '../../../../src/replication/group/reads/read-index.js';
import type { Message } from '../../../../src/replication/raft/index.js';
import { getCommand, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../../support/loop/replica.js';
import { makeEntry } from '../../../support/raft/builders.js';
import {
  Consistency,
  ByteWriter,
  appendCommand,
  beginEntry,
  finishEntry,
} from '../../../../src/foundation/base/index.js';

const VOTERS = [1, 2, 3];

function read(t: ReplicaUnderTest, sink: RecordingSink, token: number, key: string, flags: number): void {
  const command = getCommand(key);
  t.replica.submitRead(command, 0, command.length, sink, token, flags);
}

/** An entry with one command, timestamped by another leader. */
function entryOf(index: number, command: Uint8Array, stampMs = 1) {
  const w = new ByteWriter();
  beginEntry(w);
  appendCommand(w, command, 0, command.length);
  finishEntry(w, stampMs, 1);
  return { ...makeEntry(index, 1, 'x'), data: w.take() };
}

const ENTRIES = [makeEntry(1, 1), entryOf(2, setCommand('a', '1')), entryOf(3, setCommand('a', '2'))];

/** A follower of replica 3, which has set a to 1 and then to 2. The follower has the entries up to `commit`. */
function follower(commit: number): ReplicaUnderTest {
  const t = new ReplicaUnderTest(VOTERS);
  t.step('append', { from: 3, term: 1, commit, entries: ENTRIES.slice(0, commit) });
  t.settle();
  t.host.sent.length = 0;
  return t;
}

function catchUp(t: ReplicaUnderTest): void {
  t.step('append', { from: 3, term: 1, prevIndex: 2, prevTerm: 1, commit: 3, entries: ENTRIES.slice(2) });
  t.settle();
}

function requests(t: ReplicaUnderTest): Extract<Message, { type: 'read_request' }>[] {
  return t.host.sent.flatMap((message) => (message.type === 'read_request' ? [message] : []));
}

function reply(t: ReplicaUnderTest, index: number, context = requests(t).at(-1)?.context ?? 0): void {
  t.step('read_reply', { from: 3, term: 1, context, index, ok: true });
  t.settle();
}

test('a follower read without a queue waits until the leader’s read index is applied locally', () => {
  const t = follower(2);
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', Consistency.linearizable);
  read(t, sink, 2, 'b', Consistency.linearizable);
  t.settle();
  expect(requests(t)).toMatchObject([{ to: 3, term: 1 }]); // all reads of a turn share one request
  reply(t, 3);
  expect(sink.take()).toEqual([]);
  catchUp(t);
  expect(sink.take()).toEqual(['1: "2"', '2: nil']);
});

test('a follower read is rejected when the leader is gone, so that it can be retried elsewhere', () => {
  const t = follower(3);
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', Consistency.linearizable);
  t.settle();
  t.step('heartbeat', { from: 2, term: 2, commit: 3 });
  t.settle();
  expect(sink.take()).toEqual(['1 rejected NOT_LEADER 2: get a']);
});

test('a follower passes a read on if it finds an item that has expired only according to the follower’s clock', () => {
  const t = follower(3);
  const sink = new RecordingSink();
  const entry = entryOf(4, setCommand('e', '1', 50), t.host.clock.wallMs());
  t.step('append', { from: 3, term: 1, prevIndex: 3, prevTerm: 1, commit: 4, entries: [entry] });
  t.settle();
  t.world.run(100);
  read(t, sink, 1, 'e', Consistency.linearizable);
  t.settle();
  reply(t, 4);
  expect(sink.take()).toEqual(['1 rejected NOT_LEADER 3: get e']);
});

test('the first stale read requests a read index, which later reads reuse until it is too old', () => {
  const t = follower(2);
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', readFlags(Consistency.stale, 100));
  t.settle();
  expect(requests(t)).toHaveLength(1);
  t.world.run(30); // the age is measured from the request, not from the response
  reply(t, 2);
  expect(sink.take()).toEqual(['1: "1"']);
  t.world.run(20);
  read(t, sink, 2, 'a', readFlags(Consistency.stale, 100));
  t.settle();
  expect(sink.take()).toEqual(['2: "1"']);
  expect(requests(t)).toHaveLength(1);
  // After half of the staleness bound, the read is served and a new index is requested.
  t.world.run(40);
  read(t, sink, 3, 'a', readFlags(Consistency.stale, 100));
  t.settle();
  expect(sink.take()).toEqual(['3: "1"']);
  expect(requests(t)).toHaveLength(2);
  // That request is still in flight when the old index becomes too old, so the read waits for a new one.
  t.world.run(11);
  read(t, sink, 4, 'a', readFlags(Consistency.stale, 100));
  t.settle();
  expect(sink.take()).toEqual([]);
  reply(t, 3);
  catchUp(t);
  expect(sink.take()).toEqual(['4: "2"']);
});

test('a stale read waits until the known index is applied here', () => {
  const t = follower(2);
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', Consistency.linearizable);
  t.settle();
  reply(t, 3);
  read(t, sink, 2, 'a', readFlags(Consistency.stale, 1000));
  t.settle();
  expect(sink.take()).toEqual([]);
  catchUp(t);
  expect(sink.take()).toEqual(['1: "2"', '2: "2"']);
});

test('a stale read uses the newest applied index instead of waiting for a newer one whose entries don’t arrive', () => {
  const t = follower(2);
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', Consistency.linearizable);
  t.settle();
  reply(t, 2);
  expect(sink.take()).toEqual(['1: "1"']);
  t.world.run(20);
  read(t, sink, 2, 'a', Consistency.linearizable);
  t.settle();
  reply(t, 3); // the follower lacks this entry
  read(t, sink, 3, 'a', readFlags(Consistency.stale, 100));
  t.settle();
  expect(sink.take()).toEqual(['3: "1"']);
  expect(requests(t)).toHaveLength(2);
  // The applied index is now too old, so the read waits for the newer one without sending another request.
  t.world.run(81);
  read(t, sink, 4, 'a', readFlags(Consistency.stale, 100));
  t.settle();
  expect(sink.take()).toEqual([]);
  catchUp(t);
  expect(sink.take()).toEqual(['2: "2"', '4: "2"']);
});

test('reads that wait for entries that never arrive are rejected, so that they can be retried elsewhere', () => {
  const t = follower(2);
  const sink = new RecordingSink();
  const tick = (): void => {
    t.step('heartbeat', { from: 3, term: 1, commit: 2 }); // its leader is alive
    t.replica.tick(true);
    t.settle();
  };
  read(t, sink, 1, 'a', Consistency.linearizable);
  t.settle();
  reply(t, 3);
  read(t, sink, 2, 'a', readFlags(Consistency.stale, 5000));
  t.settle();
  t.world.run(10);
  read(t, sink, 3, 'a', readFlags(Consistency.stale, 1));
  t.settle();
  reply(t, 3);
  t.world.run(APPLY_WAIT_MS_MAX - 10);
  tick();
  expect(sink.take()).toEqual([]);
  t.world.run(5);
  tick();
  expect(sink.take()).toEqual(['1 rejected NOT_LEADER 3: get a', '2 rejected TOO_STALE 3: get a']);
  t.world.run(10);
  tick();
  expect(sink.take()).toEqual(['3 rejected TOO_STALE 3: get a']);
  expect(t.replica.hasOpenReads).toBe(false);
});

test('a stale read is rejected as too stale if there is no leader, or the leader doesn’t respond', () => {
  const t = follower(3);
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', readFlags(Consistency.stale, 50));
  t.settle();
  for (let tick = 0; tick < 10; tick++) t.replica.tick(true);
  t.settle();
  expect(sink.take()).toEqual(['1 rejected TOO_STALE 0: get a']);
  const lonely = new ReplicaUnderTest(VOTERS);
  read(lonely, sink, 2, 'a', readFlags(Consistency.stale, 50));
  lonely.settle();
  expect(sink.take()).toEqual(['2 rejected TOO_STALE 0: get a']);
});

test('a stale read evaluates TTLs as of when the replica was up to date: they keep running, but never expire early', () => {
  const t = follower(3);
  const sink = new RecordingSink();
  const entry = entryOf(4, setCommand('e', '1', 50), t.host.clock.wallMs());
  t.step('append', { from: 3, term: 1, prevIndex: 3, prevTerm: 1, commit: 4, entries: [entry] });
  t.settle();
  read(t, sink, 1, 'e', Consistency.linearizable);
  t.settle();
  reply(t, 4);
  t.world.run(100);
  // The item existed 100 ms ago and has expired since, but only a leader can confirm that.
  read(t, sink, 2, 'e', readFlags(Consistency.stale, 1000));
  read(t, sink, 3, 'e', Consistency.linearizable);
  t.settle();
  reply(t, 4);
  expect(sink.take()).toEqual(['1: "1"', '2: "1"', '3 rejected NOT_LEADER 3: get e']);
});

// ---- leases ----------------------------------------------------------------------------------------------------------

const LEASE = { promiseMs: 1000, driftRatio: 0.1, startedAtMs: 0 };

function lessor(): ReplicaUnderTest {
  const t = new ReplicaUnderTest(VOTERS, { checkQuorum: true, lease: LEASE }).lead();
  renew(t);
  return t;
}

/** Sends a heartbeat round, which every voter acknowledges with a promise. */
function renew(t: ReplicaUnderTest): void {
  t.host.sent.length = 0;
  for (let tick = 0; tick < 2; tick++) t.replica.tick(true);
  t.settle();
  const round = t.host.sent.find((message) => message.type === 'read_round');
  if (round?.type !== 'read_round') throw new Error('no round');
  for (const from of [2, 3])
    t.step('read_round_response', { from, round: round.round, promiseMs: LEASE.promiseMs });
  t.settle();
  t.host.sent.length = 0;
}

test('a lease read is served immediately without messages, but a QUORUM read still needs a quorum', () => {
  const t = lessor();
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', Consistency.linearizable);
  read(t, sink, 2, 'a', Consistency.linearizable);
  t.settle();
  expect(sink.take()).toEqual(['1: nil', '2: nil']);
  expect(t.host.sent).toEqual([]);
  read(t, sink, 3, 'a', Consistency.quorum);
  t.settle();
  expect(sink.take()).toEqual([]);
  expect(t.host.sent.map((message) => message.type)).toEqual(['read_round', 'read_round']);
  t.confirmReads();
  t.settle();
  expect(sink.take()).toEqual(['3: nil']);
});

test('a leader that was paused until its lease expired confirms reads with a quorum', () => {
  const t = lessor();
  const sink = new RecordingSink();
  t.world.run(900);
  read(t, sink, 1, 'a', Consistency.linearizable);
  t.settle();
  expect(sink.take()).toEqual([]);
  t.confirmReads();
  t.settle();
  expect(sink.take()).toEqual(['1: nil']);
});

test('a read under a renewed lease also confirms the earlier reads that are waiting for a quorum', () => {
  const t = lessor();
  const sink = new RecordingSink();
  t.world.run(900);
  for (let tick = 0; tick < 2; tick++) t.replica.tick(true);
  t.settle();
  const heartbeat = t.host.sent.findLast((message) => message.type === 'read_round');
  read(t, sink, 1, 'a', Consistency.linearizable);
  t.settle();
  // The late heartbeat responses grant a lease. The responses to the read's own round are still in flight.
  const round = heartbeat?.type === 'read_round' ? heartbeat.round : 0;
  for (const from of [2, 3]) t.step('read_round_response', { from, round, promiseMs: LEASE.promiseMs });
  t.settle();
  expect(sink.take()).toEqual([]);
  read(t, sink, 2, 'a', Consistency.linearizable);
  t.settle();
  expect(sink.take()).toEqual(['1: nil', '2: nil']);
});

test('a read under a lease does not overtake an earlier QUORUM read', () => {
  const t = lessor();
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', Consistency.quorum);
  t.settle();
  read(t, sink, 2, 'a', Consistency.linearizable);
  t.settle();
  expect(sink.take()).toEqual([]);
  t.confirmReads();
  t.settle();
  expect(sink.take()).toEqual(['1: nil', '2: nil']);
});

/** The followers commit a write, but the leader can't apply it before its own log write ends. */
function commitUnapplied(t: ReplicaUnderTest, value: string): void {
  const set = setCommand('a', value);
  t.replica.submitWrite(set, 0, set.length, new RecordingSink(), 0);
  t.turn();
  t.acknowledge();
}

test('two reads stay in order if the lease of the first expires before it runs', () => {
  const t = lessor();
  const sink = new RecordingSink();
  commitUnapplied(t, '1');
  read(t, sink, 1, 'a', Consistency.linearizable);
  t.turn();
  t.world.run(900);
  read(t, sink, 2, 'a', Consistency.linearizable);
  t.turn();
  t.confirmReads();
  commitUnapplied(t, '2');
  t.turn();
  expect(sink.take()).toEqual([]);

  t.settle();
  expect(sink.take()).toEqual(['1: "2"', '2: "2"']);
});

test('a leader that was replaced while it was paused serves no reads under its old lease', () => {
  const t = lessor();
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', Consistency.linearizable);
  t.step('heartbeat', { from: 3, term: t.replica.raft.term + 1, commit: 0 });
  t.settle();
  expect(sink.take()).toEqual(['1 rejected NOT_LEADER 3: get a']);
});

test('reads need a quorum during a leadership transfer', () => {
  const t = lessor();
  const sink = new RecordingSink();
  t.acknowledge();
  expect(t.replica.raft.transferLeader(3)).toBe(true);
  read(t, sink, 1, 'a', Consistency.linearizable);
  t.settle();
  expect(sink.take()).toEqual([]);
  expect(t.host.sent.map((message) => message.type)).toContain('read_round');
});

/** Goal: check what follower reads, stale reads and lease reads may return, and when they must be rejected. */
import { expect, test } from 'vitest';
import { readFlags } from '../../../src/group/index.js';
import { APPLY_WAIT_MS_MAX } from '../../../src/group/reads.js';
import { createKv, type Kv } from '../../../src/kv/index.js';
import type { Message } from '../../../src/raft/index.js';
import { getCommand, RecordingSink, setCommand } from '../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../support/loop/replica.js';
import { makeEntry } from '../../support/raft/builders.js';
import { Consistency, ByteWriter, appendCommand, beginEntry, finishEntry } from '../../../src/base/index.js';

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

/** A follower of replica 3, which has set a to 1 and b to 2. The follower's commit index is `commit`. */
function follower(commit: number): ReplicaUnderTest {
  const t = new ReplicaUnderTest(VOTERS);
  const entries = [makeEntry(1, 1), entryOf(2, setCommand('a', '1')), entryOf(3, setCommand('a', '2'))];
  t.step('append', { from: 3, term: 1, commit, entries });
  t.settle();
  t.host.sent.length = 0;
  return t;
}

function requests(t: ReplicaUnderTest): Extract<Message, { type: 'read_request' }>[] {
  return t.host.sent.flatMap((message) => (message.type === 'read_request' ? [message] : []));
}

function reply(t: ReplicaUnderTest, index: number, context = requests(t).at(-1)?.context ?? 0): void {
  t.step('read_reply', { from: 3, term: 1, context, index, ok: true });
  t.settle();
}

test('E8 a follower read waits until the leader’s read index is applied locally', () => {
  const t = follower(2);
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', Consistency.follower);
  read(t, sink, 2, 'b', Consistency.follower);
  t.settle();
  expect(requests(t)).toMatchObject([{ to: 3, term: 1 }]); // all reads of a turn share one request
  reply(t, 3);
  expect(sink.take()).toEqual([]);
  t.step('heartbeat', { from: 3, term: 1, commit: 3 });
  t.settle();
  expect(sink.take()).toEqual(['1: "2"', '2: nil']);
});

test('E8 a follower read is rejected when the leader is gone, so that it can be retried elsewhere', () => {
  const t = follower(3);
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', Consistency.follower);
  t.settle();
  t.step('heartbeat', { from: 2, term: 2, commit: 3 });
  t.settle();
  expect(sink.take()).toEqual(['1 rejected NOT_LEADER 2: get a']);
});

test('E105 a follower passes a read on if it finds an item that has expired only according to the follower’s clock', () => {
  const t = follower(3);
  const sink = new RecordingSink();
  const entry = entryOf(4, setCommand('e', '1', 50), t.host.clock.wallMs());
  t.step('append', { from: 3, term: 1, prevIndex: 3, prevTerm: 1, commit: 4, entries: [entry] });
  t.settle();
  t.world.run(100);
  read(t, sink, 1, 'e', Consistency.follower);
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
  t.step('heartbeat', { from: 3, term: 1, commit: 3 });
  t.settle();
  expect(sink.take()).toEqual(['4: "2"']);
});

test('a stale read waits until the known index is applied here', () => {
  const t = follower(2);
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', Consistency.follower);
  t.settle();
  reply(t, 3);
  read(t, sink, 2, 'a', readFlags(Consistency.stale, 1000));
  t.settle();
  expect(sink.take()).toEqual([]);
  t.step('heartbeat', { from: 3, term: 1, commit: 3 });
  t.settle();
  expect(sink.take()).toEqual(['1: "2"', '2: "2"']);
});

test('E8 a stale read uses the newest applied index instead of waiting for a newer one whose entries don’t arrive', () => {
  const t = follower(2);
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', Consistency.follower);
  t.settle();
  reply(t, 2);
  expect(sink.take()).toEqual(['1: "1"']);
  t.world.run(20);
  read(t, sink, 2, 'a', Consistency.follower);
  t.settle();
  reply(t, 3); // these entries aren't committed locally
  read(t, sink, 3, 'a', readFlags(Consistency.stale, 100));
  t.settle();
  expect(sink.take()).toEqual(['3: "1"']);
  expect(requests(t)).toHaveLength(2);
  // The applied index is now too old, so the read waits for the newer one without sending another request.
  t.world.run(81);
  read(t, sink, 4, 'a', readFlags(Consistency.stale, 100));
  t.settle();
  expect(sink.take()).toEqual([]);
  t.step('heartbeat', { from: 3, term: 1, commit: 3 });
  t.settle();
  expect(sink.take()).toEqual(['2: "2"', '4: "2"']);
});

test('E8 reads that wait for entries that never arrive are rejected, so that they can be retried elsewhere', () => {
  const t = follower(2);
  const sink = new RecordingSink();
  const tick = (): void => {
    t.step('heartbeat', { from: 3, term: 1, commit: 2 }); // its leader is alive
    t.replica.tick(true);
    t.settle();
  };
  read(t, sink, 1, 'a', Consistency.follower);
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
  read(t, sink, 1, 'e', Consistency.follower);
  t.settle();
  reply(t, 4);
  t.world.run(100);
  // The item existed 100 ms ago and has expired since, but only a leader can confirm that.
  read(t, sink, 2, 'e', readFlags(Consistency.stale, 1000));
  read(t, sink, 3, 'e', Consistency.follower);
  t.settle();
  reply(t, 4);
  expect(sink.take()).toEqual(['1: "1"', '2: "1"', '3 rejected NOT_LEADER 3: get e']);
});

// ---- leases ----------------------------------------------------------------------------------------------------------

const LEASE = { promiseMs: 1000, holdMs: 900, startedAtMs: 0 };

function lessor(machine: Kv | null = null): ReplicaUnderTest {
  const t = new ReplicaUnderTest(VOTERS, { checkQuorum: true, lease: LEASE }, machine).lead();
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
  for (const from of [2, 3]) t.step('read_round_response', { from, round: round.round, promised: true });
  t.settle();
  t.host.sent.length = 0;
}

test('E7 a lease read is served immediately without messages, but a QUORUM read still needs a quorum', () => {
  const t = lessor();
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', Consistency.lease);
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

test('E7 a leader that was paused until its lease expired confirms reads with a quorum', () => {
  const t = lessor();
  const sink = new RecordingSink();
  t.world.run(900);
  read(t, sink, 1, 'a', Consistency.lease);
  t.settle();
  expect(sink.take()).toEqual([]);
  t.confirmReads();
  t.settle();
  expect(sink.take()).toEqual(['1: nil']);
});

test('a read under a renewed lease does not overtake an earlier read that is waiting for a quorum', () => {
  const t = lessor();
  const sink = new RecordingSink();
  const other = new RecordingSink();
  t.world.run(900);
  for (let tick = 0; tick < 2; tick++) t.replica.tick(true);
  t.settle();
  const heartbeat = t.host.sent.findLast((message) => message.type === 'read_round');
  read(t, sink, 1, 'a', Consistency.lease);
  t.settle();
  // The late heartbeat responses grant a lease. The responses to the read's own round are still in flight.
  const round = heartbeat?.type === 'read_round' ? heartbeat.round : 0;
  for (const from of [2, 3]) t.step('read_round_response', { from, round, promised: true });
  t.settle();
  read(t, sink, 2, 'a', Consistency.lease);
  read(t, other, 3, 'a', Consistency.lease);
  t.settle();
  expect(sink.take()).toEqual([]);
  read(t, other, 4, 'a', Consistency.lease);
  t.confirmReads();
  t.settle();
  expect(sink.take()).toEqual(['1: nil', '2: nil']);
  expect(other.take()).toEqual(['3: nil', '4: nil']);
});

/** The followers commit a write, but the leader can't apply it before its own log write ends. */
function commitUnapplied(t: ReplicaUnderTest, value: string): void {
  const set = setCommand('a', value);
  t.replica.submitWrite(set, 0, set.length, new RecordingSink(), 0);
  t.turn();
  t.acknowledge();
}

test.each([
  ['a witness confirms the second', false, true],
  ['a witness confirms both', true, true],
  ['an earlier round confirms the second', false, false],
])(
  'two reads stay in order if the lease of the first expires before it runs, and %s',
  (_name, first, second) => {
    const t = lessor();
    const sink = new RecordingSink();
    const get = getCommand('a');
    commitUnapplied(t, '1');
    t.replica.submitRead(get, 0, get.length, sink, 1, Consistency.linearizable, first);
    t.turn();
    t.world.run(900);
    t.replica.submitRead(get, 0, get.length, sink, 2, Consistency.linearizable, second);
    t.turn();
    t.confirmReads();
    commitUnapplied(t, '2');
    t.turn();
    expect(sink.take()).toEqual([]);

    t.settle();
    t.confirmReads();
    t.settle();
    expect(sink.take()).toEqual(['1: "2"', '2: "2"']);
  },
);

test('a read whose lease has expired stays first, although its new index is higher than that of the next read', () => {
  const t = lessor();
  const sink = new RecordingSink();
  const get = getCommand('a');
  commitUnapplied(t, '1');
  t.replica.submitRead(get, 0, get.length, sink, 1);
  t.turn();
  t.world.run(900);
  commitUnapplied(t, '2');
  t.replica.submitRead(get, 0, get.length, sink, 2, Consistency.linearizable, true);
  commitUnapplied(t, '3');
  const laterWrites = t.host.unsaved.splice(1);
  t.host.persist();
  t.turn();
  expect(t.host.sent.map((message) => message.type)).toContain('read_round');
  t.confirmReads();
  t.turn();

  t.host.unsaved.unshift(...laterWrites);
  t.host.persist();
  t.settle();
  t.confirmReads();
  t.settle();
  expect(sink.take()).toEqual(['1: "3"', '2: "3"']);
});

test('a witnessed QUORUM read does not overtake a read of the same turn that finds no lease', () => {
  const t = lessor();
  const sink = new RecordingSink();
  const get = getCommand('a');
  t.world.run(900);
  t.replica.submitRead(get, 0, get.length, sink, 1, Consistency.linearizable, false);
  t.replica.submitRead(get, 0, get.length, sink, 2, Consistency.quorum, true);
  t.settle();
  t.confirmReads();
  t.settle();
  expect(sink.take()).toEqual(['1: nil', '2: nil']);
});

test('E7 a pause between a read and its reply is detected, and the read is repeated with a quorum', () => {
  const kv = createKv({ hashSeed: 7, valueBytesMax: 1 << 20, firstSlot: 0, lastSlot: 16383 });
  let pauseMs = 0;
  const t = lessor(kv);
  const inner = kv.read.bind(kv);
  kv.read = (...call) => {
    const done = inner(...call);
    t.world.run(pauseMs); // paused after the state has been read
    return done;
  };
  const sink = new RecordingSink();
  pauseMs = 900;
  read(t, sink, 1, 'a', Consistency.lease);
  read(t, sink, 2, 'b', Consistency.lease);
  t.settle();
  expect(sink.take()).toEqual([]);
  pauseMs = 0;
  expect(t.host.sent.map((message) => message.type)).toEqual(['read_round', 'read_round']);
  t.confirmReads();
  t.settle();
  expect(sink.take()).toEqual(['1: nil', '2: nil']);
});

test('E7 a leader that was replaced while it was paused serves no reads under its old lease', () => {
  const t = lessor();
  const sink = new RecordingSink();
  read(t, sink, 1, 'a', Consistency.lease);
  t.replica.requestReadIndexes(); // the read has its index, but hasn't run yet
  t.step('heartbeat', { from: 3, term: t.replica.raft.term + 1, commit: 0 });
  t.settle();
  expect(sink.take()).toEqual(['1 rejected NOT_LEADER 3: get a']);
});

test('E7 reads need a quorum during a leadership transfer', () => {
  const t = lessor();
  const sink = new RecordingSink();
  t.acknowledge();
  expect(t.replica.raft.transferLeader(3)).toBe(true);
  read(t, sink, 1, 'a', Consistency.lease);
  t.settle();
  expect(sink.take()).toEqual([]);
  expect(t.host.sent.map((message) => message.type)).toContain('read_round');
});

/** Goal: check how reads with a consistency level are routed, and that they keep their order and their replies. */
import { Consistency } from '../../../src/base/index.js';
import { expect, test } from 'vitest';
import { readFlags } from '../../../src/group/index.js';
import { getCommand, RecordingSink, setCommand } from '../../support/loop/commands.js';
import { GatewayWorld, type GatewayNode } from '../../support/loop/gateway.js';

/** Node 2 leads shard 1; node 1 has a replica that follows. */
function world(): { w: GatewayWorld; here: GatewayNode; sink: RecordingSink } {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  return { w, here: w.node(1), sink: new RecordingSink() };
}

function read(node: GatewayNode, sink: RecordingSink, token: number, flags: number, withinMs = 5000): void {
  node.submit(sink, token, getCommand('a'), withinMs, 0, flags);
}

test('E8 reads that any replica may serve stay on a node with a replica; other reads go to the leader', () => {
  const { w, here, sink } = world();
  read(here, sink, 1, Consistency.follower);
  read(here, sink, 2, readFlags(Consistency.stale, 500));
  read(here, sink, 3, Consistency.linearizable);
  w.run(10);
  const own = here.replica(1);
  expect(own.handed.map(({ readFlags: flags }) => flags)).toEqual([
    Consistency.follower,
    readFlags(Consistency.stale, 500),
  ]);
  expect(w.node(2).replica(1).texts()).toEqual(['get a']);
  own.ok();
  own.ok();
  w.node(2).replica(1).ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok', '2: ok', '3: ok']);
  expect(sink.queue.total).toBe(0);
});

test('reads go to the leader if no local replica can serve them', () => {
  const { w, here, sink } = world();
  here.replica(1).servesAnyReads = false; // suspect, or its state is being replaced
  read(here, sink, 1, Consistency.follower);
  w.run(10);
  expect(here.replica(1).handed).toEqual([]);
  w.node(2).replica(1).ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok']);
});

test('E107 a read that follows a write on the same connection takes the write’s route, and sees the write', () => {
  const { w, here, sink } = world();
  here.submit(sink, 1, setCommand('a', '1'));
  read(here, sink, 2, Consistency.follower);
  w.run(10);
  expect(here.replica(1).handed).toEqual([]);
  expect(
    w
      .node(2)
      .replica(1)
      .handed.map(({ text, kind }) => [text, kind]),
  ).toEqual([
    ['set a=1', 'write'],
    ['get a', 'write'],
  ]);
});

test('a read that the local replica can’t serve goes to the leader once, along with another connection’s commands', () => {
  const { w, here, sink } = world();
  const other = new RecordingSink();
  here.submit(other, 1, setCommand('b', '1'));
  read(here, sink, 1, Consistency.follower);
  w.run(10);
  here.replica(1).reject('NOT_LEADER', 2);
  w.run(10);
  const leader = w.node(2).replica(1);
  expect(leader.texts()).toEqual(['set b=1', 'get a']);
  leader.ok();
  leader.ok();
  w.run(10);
  expect([...other.lines, ...sink.lines]).toEqual(['1: ok', '1: ok']);
});

test('a read waits while no leader is known, and fails by its deadline', () => {
  const { w, here, sink } = world();
  here.replica(1).leaderNode = 0;
  here.hints.update(1, 2, 1, 0);
  read(here, sink, 1, Consistency.follower, 200);
  here.replica(1).reject('NOT_LEADER', 0);
  w.run(150);
  w.lead(1, 2, 3);
  here.dispatcher.poll();
  w.run(20);
  w.node(2).replica(1).ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok']);
});

test('TOO_STALE is returned to the caller, and so is a timeout at the local replica', () => {
  const { w, here, sink } = world();
  read(here, sink, 1, readFlags(Consistency.stale, 500));
  here.replica(1).reject('TOO_STALE', 0);
  read(here, sink, 2, readFlags(Consistency.stale, 500), 100);
  w.run(200);
  expect(sink.lines).toEqual(['1: TOO_STALE', '2: DEADLINE_EXCEEDED']);
  here.replica(1).ok(); // too late, the caller is gone
  expect(sink.take()).toHaveLength(2);
});

test('closing a connection drops its reads at the local replica, and unblocks the shard’s route', () => {
  const { w, here, sink } = world();
  read(here, sink, 1, Consistency.follower);
  here.dispatcher.forget(sink);
  here.replica(1).ok();
  here.submit(new RecordingSink(), 1, setCommand('a', '1'));
  w.run(10);
  expect(sink.lines).toEqual([]);
  expect(w.node(2).replica(1).texts()).toEqual(['set a=1']);
});

test('E7 a forwarded QUORUM read stays a QUORUM read, and never uses the leader’s lease', () => {
  const { w, here, sink } = world();
  read(here, sink, 1, Consistency.quorum);
  read(here, sink, 2, Consistency.lease);
  w.run(10);
  expect(
    w
      .node(2)
      .replica(1)
      .handed.map(({ readFlags: flags }) => flags),
  ).toEqual([Consistency.quorum, Consistency.linearizable]);
});

test('on the leader, these reads stay in order with other commands', () => {
  const { w, sink } = world();
  const leader = w.node(2);
  read(leader, sink, 1, readFlags(Consistency.stale, 500));
  leader.submit(sink, 2, setCommand('a', '1'));
  expect(
    leader.replica(1).handed.map(({ kind, afterReads, readFlags: flags }) => [kind, afterReads, flags]),
  ).toEqual([
    ['read', false, readFlags(Consistency.stale, 500)],
    ['write', true, Consistency.linearizable],
  ]);
});

test('a forwarded read is witnessed only if the leader accepts the id and the term that the follower had then', () => {
  const { w, here, sink } = world();
  const leader = w.node(2).replica(1);
  leader.raft.isConfirmedBy = (witness, term) => witness === 7 && term === 3;
  const witnesses = [
    [7, 3],
    [7, 4],
    [8, 3],
    [7, 0],
  ];
  witnesses.forEach(([id, witnessTerm], token) => {
    Object.assign(here.replica(1), { id, witnessTerm });
    read(here, sink, token, Consistency.linearizable);
  });
  read(w.node(2), new RecordingSink(), 9, Consistency.linearizable);
  w.run(10);
  // The first is the read of the leader's own client.
  expect(leader.witnessed).toEqual([false, true, false, false, false]);
});

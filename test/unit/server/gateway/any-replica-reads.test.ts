/** Goal: check how reads with a consistency level are routed, and that they keep their order and their replies. */
import { Consistency } from '../../../../src/foundation/base/index.js';
import { expect, test } from 'vitest';
import { readFlags } from '../../../../src/replication/group/index.js';
import { getCommand, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { GatewayWorld, type GatewayNode } from '../../../support/loop/gateway.js';

/** Node 2 leads shard 1; node 1 has a replica that follows. */
function world(): { w: GatewayWorld; here: GatewayNode; sink: RecordingSink } {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  w.node(1).replica(1).hasFollowerReads = true;
  return { w, here: w.node(1), sink: new RecordingSink() };
}

function read(node: GatewayNode, sink: RecordingSink, token: number, flags: number, withinMs = 5000): void {
  node.submit(sink, token, getCommand('a'), withinMs, 0, flags);
}

test('reads of every level stay on a node with a replica', () => {
  const { w, here, sink } = world();
  read(here, sink, 1, Consistency.linearizable);
  read(here, sink, 2, readFlags(Consistency.stale, 500));
  read(here, sink, 3, Consistency.quorum);
  w.run(10);
  const own = here.replica(1);
  expect(own.handed.map(({ readFlags: flags }) => flags)).toEqual([
    Consistency.linearizable,
    readFlags(Consistency.stale, 500),
    Consistency.quorum,
  ]);
  expect(w.node(2).replica(1).texts()).toEqual([]);
  for (let i = 0; i < 3; i++) own.ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok', '2: ok', '3: ok']);
  expect(sink.queue.total).toBe(0);
});

test('reads go to the leader if no local replica can serve them', () => {
  const { w, here, sink } = world();
  here.replica(1).servesAnyReads = false; // suspect, or its state is being replaced
  read(here, sink, 1, Consistency.linearizable);
  w.run(10);
  expect(here.replica(1).handed).toEqual([]);
  w.node(2).replica(1).ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok']);
});

test('a read that follows a write on the same connection takes the write’s route, and sees the write', () => {
  const { w, here, sink } = world();
  here.submit(sink, 1, setCommand('a', '1'));
  read(here, sink, 2, Consistency.linearizable);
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
  read(here, sink, 1, Consistency.linearizable);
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

test('a read waits while no leader is known', () => {
  const { w, here, sink } = world();
  read(here, sink, 1, Consistency.linearizable, 200);
  here.replica(1).leaderNode = 0;
  here.hints.update(1, 2, 1, 0);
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
  read(here, sink, 1, Consistency.linearizable);
  here.dispatcher.forget(sink);
  here.replica(1).ok();
  here.submit(new RecordingSink(), 1, setCommand('a', '1'));
  w.run(10);
  expect(sink.lines).toEqual([]);
  expect(w.node(2).replica(1).texts()).toEqual(['set a=1']);
});

test('a forwarded QUORUM read stays a QUORUM read, and never uses the leader’s lease', () => {
  const { w, here, sink } = world();
  read(here, sink, 1, Consistency.quorum);
  read(here, sink, 2, Consistency.linearizable);
  here.replica(1).withdrawReads(sink.queue.id);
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

test('C3 a write sends its connection’s unanswered reads ahead of it, even an overdue one', () => {
  const { w, here, sink } = world();
  const other = new RecordingSink();
  read(here, sink, 1, Consistency.linearizable, 1);
  here.submit(other, 1, getCommand('other'));
  here.submit(sink, 2, getCommand('b'));
  w.run(2);
  here.submit(sink, 3, setCommand('b', '1'));
  w.run(5);
  expect(here.replica(1).texts()).toEqual(['get other']);
  const { handed } = w.node(2).replica(1);
  expect(handed.slice(-2).map(({ text, kind, afterReads }) => [text, kind, afterReads])).toEqual([
    ['get b', 'read', false],
    ['set b=1', 'write', true],
  ]);
});

test('C3 a read waits for its connection’s reads at the leader, and then runs locally', () => {
  const { w, here, sink } = world();
  const [own, leader] = [here.replica(1), w.node(2).replica(1)];
  here.submit(sink, 1, getCommand('a'));
  own.withdrawReads(sink.queue.id);
  here.submit(sink, 2, getCommand('b'));
  w.run(30);
  expect([own.texts(), leader.texts()]).toEqual([[], ['get a']]);
  leader.ok();
  w.run(10);
  expect([own.texts(), leader.texts()]).toEqual([['get b'], []]);
});

test('C3 a read that has waited for the leader for too long follows its connection’s reads there', () => {
  const { w, here, sink } = world();
  here.submit(sink, 1, getCommand('a'));
  here.replica(1).withdrawReads(sink.queue.id);
  here.submit(sink, 2, getCommand('b'));
  w.run(300);
  expect(w.node(2).replica(1).texts()).toEqual(['get a', 'get b']);
});

test('C3 a recalled read stays behind an earlier read that is waiting for a leader', () => {
  const { w, here, sink } = world();
  here.replica(1).leaderNode = 0;
  here.hints.update(1, 2, 1, 0);
  here.submit(sink, 1, getCommand('a'));
  w.lead(1, 2, 3);
  here.submit(sink, 2, getCommand('b'));
  here.submit(sink, 3, setCommand('b', '1'));
  w.run(30);
  expect(w.node(2).replica(1).texts()).toEqual(['get a', 'get b', 'set b=1']);
});

test('a stale read is in no queue, so it never waits for a linearizable read', () => {
  const { here, sink } = world();
  read(here, sink, 1, Consistency.linearizable);
  read(here, sink, 2, readFlags(Consistency.stale, 500));
  expect(here.replica(1).handed.map(({ followerQueueId }) => followerQueueId)).toEqual([sink.queue.id, 0]);
});

/** After a rejection, a command that waits for a lock at the leader holds up only its own client. */
import { expect, test } from 'vitest';
import { DRAIN_MS, REROUTE_GRACE_MS } from '../../../../src/server/gateway/routing/shard-route.js';
import { ADMIN_QUEUE, SHARED_QUEUE } from '../../../../src/replication/group/index.js';
import { KvError, Tag } from '../../../../src/shard/protocol/index.js';
import { call, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { GatewayWorld } from '../../../support/loop/gateway.js';

function setUp(leaderNode: number) {
  const w = new GatewayWorld(3, { inflightBytesMax: 1 << 30 });
  w.lead(1, leaderNode, 1);
  const sinks = [new RecordingSink(), new RecordingSink(), new RecordingSink()] as const;
  return { w, node: w.node(1), leader: w.node(leaderNode).replica(1), sinks };
}

test.each([1, 2])("other clients' commands continue while node %i leads", (leaderNode) => {
  const { w, node, leader, sinks } = setUp(leaderNode);
  const [rejected, waiter, other] = sinks;
  node.submit(rejected, 1, call('getdel', 'b'));
  node.submit(waiter, 1, setCommand('locked', '1'));
  w.run(10);
  leader.reply(Tag.error, KvError.repliesFull);
  w.run(10);
  node.submit(waiter, 2, setCommand('locked', '2'));
  node.submit(other, 1, setCommand('free', '1'));
  w.run(DRAIN_MS + 20);
  const texts = leader.texts();
  expect(texts).toHaveLength(3);
  expect([texts[1], texts[2]]).toEqual(['getdel b', expect.stringContaining('free')]);
  for (let i = 0; i < 3; i++) leader.ok();
  w.run(30);
  leader.ok();
  w.run(10);
  expect(sinks.map(({ lines }) => lines.length)).toEqual([1, 2, 1]);
});

test.each([
  ['runs', 0],
  ['is rejected too', 2],
])("a rejected command isn't resent before its client's later command, which %s", (_fate, resentCount) => {
  const { w, node, leader, sinks } = setUp(2);
  const [sink] = sinks;
  node.submit(sink, 1, call('getdel', 'b'));
  node.submit(sink, 2, call('getdel', 'locked'));
  w.run(10);
  leader.reply(Tag.error, KvError.repliesFull);
  w.run(5 * DRAIN_MS);
  expect(leader.texts()).toEqual(['getdel locked']);
  if (resentCount === 0) leader.ok();
  else leader.reply(Tag.error, KvError.repliesFull);
  w.run(100);
  expect(leader.texts()).toEqual(['getdel b', 'getdel locked'].slice(0, resentCount));
  expect(sink.lines.filter((line) => line.startsWith('1:'))).toHaveLength(resentCount === 0 ? 1 : 0);
});

test('no other client uses the queue ID of one that waits', () => {
  const { w, node, leader, sinks } = setUp(1);
  const [idle, waiter] = sinks;
  const idOfWrite = (sink: RecordingSink): number => {
    node.submit(sink, 1, setCommand('k', '1'));
    const { id } = sink.queue;
    leader.handed.reverse();
    leader.ok();
    return id;
  };
  const idleId = idOfWrite(idle);
  for (let i = 0; i < SHARED_QUEUE - ADMIN_QUEUE - 2; i++) idOfWrite(new RecordingSink());
  node.submit(waiter, 1, setCommand('locked', '1'));
  expect(waiter.queue.id).toBe(idleId);
  const ids = new Set([idOfWrite(idle)]);
  for (let i = 0; i < SHARED_QUEUE; i++) ids.add(idOfWrite(new RecordingSink()));
  w.run(10);
  expect([ids.has(waiter.queue.id), waiter.lines]).toEqual([false, []]);
});

test('only the clients with commands at an earlier leader wait for it, until it is abandoned', () => {
  const { w, node, sinks } = setUp(2);
  const [waiter, other] = sinks;
  const next = w.node(3).replica(1);
  node.submit(waiter, 1, setCommand('locked', '1'));
  w.run(10);
  w.lead(1, 3, 2);
  node.submit(waiter, 2, setCommand('locked', '2'));
  node.submit(other, 1, setCommand('free', '1'));
  w.run(DRAIN_MS + 20);
  expect(next.texts()).toEqual(['set free=1']);
  w.run(REROUTE_GRACE_MS + 20);
  expect(next.texts()).toEqual(['set free=1', 'resolve']);
  next.ok();
  next.notApplied();
  w.run(30);
  expect(next.texts()).toEqual(['set locked=1', 'set locked=2']);
  expect(other.lines).toEqual(['1: ok']);
});

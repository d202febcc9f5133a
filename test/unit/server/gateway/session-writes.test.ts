/** Writes that need the node's session: which ones get it, how long they wait for it, and how long their outcome is awaited. */
import { expect, test } from 'vitest';
import type { Counter } from '../../../../src/foundation/base/index.js';
import { AWAITS_OUTCOME } from '../../../../src/server/gateway/request.js';
import { KvError, Op, Tag } from '../../../../src/shard/protocol/index.js';
import { NODE_SESSION_WINDOW } from '../../../../src/shard/kv/index.js';
import { call, RecordingSink, sessionOf, setCommand } from '../../../support/loop/commands.js';
import { GatewayWorld } from '../../../support/loop/gateway.js';

/** Pops from a key in shard 1. */
const POP = call('lpop', 'b');
const ELEMENT = [Tag.bytes, 0, 0, 0, 1, 97];

/** Commands are submitted at node 1. */
function setUp(leaderNode: number) {
  const w = new GatewayWorld(3, { inflightBytesMax: 1 << 30 });
  w.lead(1, leaderNode, 1);
  return { w, node: w.node(1), leader: w.node(leaderNode).replica(1), sink: new RecordingSink() };
}

function limitHitsOf(w: GatewayWorld, node: number): unknown[] {
  const family = w
    .node(node)
    .metrics.list()
    .find(({ name }) => name === 'limit_hits_total');
  return family?.cells.map(({ labels, cell }) => [labels['limit'], (cell as Counter).value]) ?? [];
}

function loseLeader(w: GatewayWorld, forMs: number): void {
  w.peers.isolate(2);
  w.lead(1, 0, 2);
  w.run(forMs);
  w.lead(1, 3, 3);
  w.run(100);
}

test('in a shard that the node leads, only commands that take elements get a session and are resolved', () => {
  const { w, node, leader, sink } = setUp(1);
  node.submit(sink, 1, setCommand('k', 'v'));
  node.submit(sink, 2, POP);
  expect(leader.handed.map(({ bytes }) => sessionOf(bytes))).toEqual([null, expect.any(String)]);
  w.lead(1, 3, 2);
  leader.fail('OUTCOME_UNKNOWN');
  leader.fail('OUTCOME_UNKNOWN');
  w.run(100);
  w.node(3)
    .replica(1)
    .reply(...ELEMENT);
  w.run(10);
  expect(sink.lines).toEqual(['1: OUTCOME_UNKNOWN', '2: "a"']);
});

test.each([
  [ELEMENT, '1: "a"'],
  [[Tag.error, KvError.notApplied], '1: SHARD_LEADER_UNKNOWN'],
])(
  'a write that awaits its outcome gets it after an outage, and is not sent again past its deadline',
  (result, line) => {
    const { w, node, sink } = setUp(2);
    node.submit(sink, 1, call('rpoplpush', 'q', 'q'), 1000, 0, AWAITS_OUTCOME);
    w.run(10);
    loseLeader(w, 60_000);
    expect(sink.lines).toEqual([]);
    const next = w.node(3).replica(1);
    next.reject('OVERLOADED');
    w.run(100);
    next.reply(...result);
    w.run(100);
    expect([sink.lines, next.texts()]).toEqual([[line], []]);
  },
);

test('a write that awaits its outcome is resolved if its answer never comes, and fails by its deadline if it was never sent', () => {
  const { w, node, leader, sink } = setUp(2);
  node.submit(sink, 1, POP, 1000, 0, AWAITS_OUTCOME);
  w.run(7000);
  expect(leader.texts()).toEqual(['lpop b', 'resolve']);
  w.lead(1, 0, 2);
  node.submit(sink, 2, POP, 1000, 0, AWAITS_OUTCOME);
  w.run(1100);
  expect(sink.lines).toEqual(['2: SHARD_LEADER_UNKNOWN']);
});

test.each([
  ['stored_replies', KvError.repliesFull],
  ['sessions', KvError.sessionsFull],
  ['unacknowledged_pops', KvError.popsFull],
])(
  'a pop that finds no capacity (%s) is never sent without a session, and counts as one hit',
  (limit, error) => {
    const { w, node, leader, sink } = setUp(2);
    node.submit(sink, 1, POP, 1000);
    let attempts = 0;
    for (let ms = 0; ms < 1100; ms++) {
      w.run(1);
      const [attempt] = leader.handed;
      if (attempt === undefined) continue;
      expect(sessionOf(attempt.bytes)).not.toBeNull();
      leader.reply(Tag.error, error);
      attempts++;
    }
    expect(sink.lines).toEqual(['1: SESSIONS_FULL']);
    expect(attempts).toBeGreaterThan(10);
    expect(attempts).toBeLessThan(50);
    expect([limitHitsOf(w, 1), limitHitsOf(w, 2)]).toEqual([[[limit, 1]], []]);
  },
);

test.each([
  ['shard', '1: SESSIONS_FULL'],
  ['client', '1: OVERLOADED'],
])(
  'a take that waits for room in its %s is sent only while there is time for its reply',
  (where, failure) => {
    const outcomes = new Set<string>();
    for (let roomAtMs = 600; roomAtMs <= 1000; roomAtMs += 20) {
      const { w, node, leader, sink } = setUp(2);
      let ms = 0;
      Object.assign(sink, { window: { hasRoomFor: () => where === 'shard' || ms >= roomAtMs } });
      node.submit(sink, 1, call('getdel', 'b'), 1000);
      for (; ms < 1200 && sink.lines.length === 0; ms++) {
        w.run(1);
        if (leader.handed.length === 0) continue;
        if (ms >= roomAtMs) w.run(150);
        leader.reply(...(ms >= roomAtMs ? ELEMENT : [Tag.error, KvError.repliesFull]));
      }
      outcomes.add(sink.lines.join());
    }
    expect([...outcomes]).toEqual(['1: "a"', failure]);
  },
);

test("a busy shard doesn't use up the time that a waiting take has reserved for its reply", () => {
  const { w, node, sink } = setUp(2);
  const deadline = node.nowMs() + 1000;
  Object.assign(sink, { window: { hasRoomFor: () => false } });
  node.dispatcher.busy.addShard(1, deadline);
  node.submit(sink, 1, call('getdel', 'b'), 1000);
  w.run(900);
  expect(sink.lines).toEqual(['1: OVERLOADED']);
});

test('a pop that had to wait is abandoned by its deadline if its caller waits longer only for a busy shard', () => {
  const { w, node, sink } = setUp(2);
  let hasRoom = false;
  Object.assign(sink, { window: { hasRoomFor: () => hasRoom } });
  sink.ownDeadline = { atMs: node.nowMs() + 1000, renewalMs: 1000 };
  node.submit(sink, 1, POP, 1000);
  w.run(700);
  hasRoom = true;
  w.run(350);
  expect(sink.lines).toEqual(['1: OUTCOME_UNKNOWN']);
});

test.each([
  [950, 1900, '1: "a"'],
  [950, 3100, '1: OUTCOME_UNKNOWN'],
  [9000, 9900, '1: "a"'],
])(
  "without a deadline of the caller's, a take with room at %d ms and a reply at %d ms gets %s",
  (roomAtMs, replyAtMs, line) => {
    const { w, node, leader, sink } = setUp(2);
    let hasRoom = false;
    Object.assign(sink, { window: { hasRoomFor: () => hasRoom } });
    sink.ownDeadline = { atMs: Infinity };
    node.submit(sink, 1, call('getdel', 'b'), 1000);
    w.run(roomAtMs);
    hasRoom = true;
    w.run(replyAtMs - roomAtMs);
    if (leader.handed.length > 0) leader.reply(...ELEMENT);
    w.run(10);
    expect(sink.lines).toEqual([line]);
  },
);

test.each([
  ['cross_shard_transactions', KvError.transactionsFull],
  ['shard_bytes', 'SHARD_FULL'],
  ['data_memory', 'MEMORY_SHARE_EXCEEDED'],
  ['data_memory', 'OUT_OF_MEMORY'],
] as const)("a hit of %s (%s) is counted on the client's node", (limit, error) => {
  const { w, node, leader, sink } = setUp(2);
  node.submit(sink, 1, setCommand('k', 'v'));
  w.run(10);
  if (typeof error === 'string') leader.reject(error);
  else leader.reply(Tag.error, error);
  w.run(10);
  expect([limitHitsOf(w, 1), limitHitsOf(w, 2)]).toEqual([[[limit, 1]], []]);
});

test('a pop waits while the session has too many pending writes', () => {
  const { w, node, leader, sink } = setUp(1);
  for (let token = 0; token <= NODE_SESSION_WINDOW; token++) node.submit(sink, token, POP);
  w.run(100);
  expect(leader.handed).toHaveLength(NODE_SESSION_WINDOW);
  while (leader.handed.length > 0) leader.reply(Tag.nil);
  w.run(10);
  expect(leader.texts()).toEqual(['lpop b']);
});

test('a write that waits keeps no other client’s pops out of the node’s session', () => {
  const { w, node, leader, sink } = setUp(1);
  node.submit(new RecordingSink(), 0, POP);
  leader.handed.shift();
  for (let token = 0; token <= NODE_SESSION_WINDOW; token++) {
    node.submit(sink, token, POP);
    leader.reply(Tag.nil);
  }
  w.run(10);
  expect(sink.lines).toHaveLength(NODE_SESSION_WINDOW + 1);
});

test('a pop that waits for room in the session holds up no other client', () => {
  const { node, leader, sink } = setUp(1);
  for (let token = 0; token <= NODE_SESSION_WINDOW; token++) node.submit(sink, token, POP);
  node.submit(new RecordingSink(), 0, setCommand('k', 'v'));
  expect(leader.texts().at(-1)).toBe('set k=v');
});

test('elements taken by an abandoned pop are requeued, with retries until the shard has applied that', () => {
  const { w, node, leader, sink } = setUp(2);
  node.submit(sink, 1, POP);
  w.run(10);
  node.dispatcher.forget(sink);
  leader.reply(...ELEMENT);
  w.run(10);
  leader.reject('DISK_FULL');
  w.run(100);
  expect([leader.texts(), node.dispatcher.hasUnacknowledgedPops]).toEqual([[`op ${Op.requeue}`], true]);
  leader.reply(Tag.int, 0, 0, 0, 0, 0, 0, 0, 1);
  w.run(10_000);
  expect([sink.lines, leader.texts(), node.dispatcher.hasUnacknowledgedPops]).toEqual([[], [], false]);
});

test.each([1, 2])('elements are requeued while the disk of node %i is nearly full', (fullNode) => {
  const { w, node, leader, sink } = setUp(2);
  node.submit(sink, 1, POP);
  w.run(10);
  w.node(fullNode).rejection = 'DISK_FULL';
  node.dispatcher.forget(sink);
  leader.reply(...ELEMENT);
  w.run(100);
  expect(leader.texts()).toEqual([`op ${Op.requeue}`]);
});

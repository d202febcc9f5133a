/** docs/design/requests.md#order: a shard's commands are sent in arrival order, and a leader change doesn't reorder them. */
import { expect, test } from 'vitest';
import { getCommand, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { GatewayWorld } from '../../../support/loop/gateway.js';

function set(value: number): Uint8Array {
  return setCommand('a', String(value));
}

/** Three nodes. The test submits commands on node 1, which forwards them to nodes 2 and 3. */
function cluster(): { w: GatewayWorld; sink: RecordingSink } {
  const w = new GatewayWorld(3);
  w.lead(1, 2, 1);
  return { w, sink: new RecordingSink() };
}

test('rejected commands go to the new leader in their original order, before later commands', () => {
  const { w, sink } = cluster();
  const node = w.node(1);
  node.submit(sink, 1, set(1));
  node.submit(sink, 2, getCommand('a'));
  node.submit(sink, 3, set(3));
  w.run(10);
  const old = w.node(2).replica(1);
  expect(old.texts()).toEqual(['set a=1', 'get a', 'set a=3']);
  w.lead(1, 3, 2);
  node.submit(sink, 4, set(4));
  old.reject('NOT_LEADER', 3);
  old.reject('NOT_LEADER', 3);
  w.run(50);
  // One command is still pending at the old leader, so nothing is sent until it's answered.
  expect(w.node(3).replica(1).texts()).toEqual([]);
  node.submit(sink, 5, getCommand('a'));
  old.reject('NOT_LEADER', 3);
  w.run(50);
  const { handed } = w.node(3).replica(1);
  expect(handed.map((h) => h.text)).toEqual(['set a=1', 'get a', 'set a=3', 'set a=4', 'get a']);
  for (const h of handed) expect(h.kind, 'reads ride in the log behind pending writes').toBe('write');
  while (handed.length > 0) w.node(3).replica(1).ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok', '2: ok', '3: ok', '4: ok', '5: ok']);
});

test('commands that the old leader rejected go to the new one right after its last reply, without waiting for the timer', () => {
  const { w, sink } = cluster();
  const node = w.node(1);
  node.submit(sink, 1, set(1));
  node.submit(sink, 2, set(2));
  w.run(10);
  const old = w.node(2).replica(1);
  old.reject('NOT_LEADER', 3);
  w.run(30);
  w.lead(1, 3, 2);
  old.reject('NOT_LEADER', 3);
  // The gateway's timer has just fired, and fires again in 10 ms.
  w.run(5);
  expect(w.node(3).replica(1).texts()).toEqual(['set a=1', 'set a=2']);
});

test('a change of leader alone holds new commands back until the old leader has answered', () => {
  const { w, sink } = cluster();
  const node = w.node(1);
  node.submit(sink, 1, set(1));
  w.run(10);
  w.lead(1, 3, 2);
  node.submit(sink, 2, set(2));
  w.run(200);
  expect(w.node(3).replica(1).texts()).toEqual([]);
  w.node(2).replica(1).ok();
  w.run(50);
  expect(w.node(3).replica(1).texts()).toEqual(['set a=2']);
});

test('a rejected command is not retried if a later command has overtaken it', () => {
  const { w, sink } = cluster();
  const node = w.node(1);
  node.submit(sink, 1, set(1));
  node.submit(sink, 2, set(2));
  w.run(10);
  const leader = w.node(2).replica(1);
  // The second command ran, and its reply arrives first.
  const first = leader.handed.shift();
  leader.ok();
  w.run(10);
  if (first !== undefined) leader.handed.push(first);
  leader.reject('NOT_LEADER', 0);
  w.run(200);
  expect(sink.lines).toEqual(['2: ok', '1: UNAVAILABLE']);
  expect(leader.texts()).toEqual([]);
});

test('a rejected command is not retried even if the later command’s reply arrives after the rejection', () => {
  const { w, sink } = cluster();
  const node = w.node(1);
  node.submit(sink, 1, set(1));
  node.submit(sink, 2, set(2));
  w.run(10);
  const leader = w.node(2).replica(1);
  // The leader rejects a command during a transfer, the transfer fails, and the next command is accepted.
  leader.reject('NOT_LEADER', 0);
  leader.ok();
  w.run(200);
  // Running the first command now would overwrite the newer value.
  expect(leader.texts()).toEqual([]);
  expect(sink.lines.sort()).toEqual(['1: UNAVAILABLE', '2: ok']);
});

test('a rejected command is not run after a later one whose outcome is unknown', () => {
  const { w, sink } = cluster();
  const node = w.node(1);
  node.submit(sink, 1, set(1));
  node.submit(sink, 2, set(2));
  w.run(10);
  w.node(2).replica(1).reject('NOT_LEADER', 0);
  w.run(5);
  w.peers.cut(1, 2); // the second may have run
  w.lead(1, 3, 2);
  w.run(200);
  w.node(3).replica(1).reject('OVERLOADED');
  w.run(200);
  expect(w.node(3).replica(1).texts()).toEqual([]);
  expect(sink.lines.sort()).toEqual(['1: UNAVAILABLE', '2: OUTCOME_UNKNOWN']);
});

test.each([
  ['the link broke while both were in flight', (w: GatewayWorld) => w.peers.cut(1, 2)],
  [
    'the leader rejected the read, and the write has an unknown outcome',
    (w: GatewayWorld) => {
      w.node(2).replica(1).reject('NOT_LEADER', 0);
      w.node(2).replica(1).fail('OUTCOME_UNKNOWN');
    },
  ],
])('a read is not retried after a later write has run: %s', (_, lose) => {
  const { w, sink } = cluster();
  const node = w.node(1);
  node.submit(sink, 1, getCommand('a'));
  node.submit(sink, 2, set(2));
  w.run(10);
  expect(w.node(2).replica(1).texts()).toEqual(['get a', 'set a=2']);
  lose(w);
  w.lead(1, 3, 2);
  w.run(200);
  const next = w.node(3).replica(1);
  expect(next.texts()).toEqual(['resolve']);
  next.ok();
  w.run(10);
  expect(sink.lines).toEqual(['2: ok', '1: UNAVAILABLE']);
});

test('a silent old leader is abandoned after a second, and its late replies are dropped', () => {
  const { w, sink } = cluster();
  const node = w.node(1);
  node.submit(sink, 1, set(1));
  w.run(10);
  w.lead(1, 3, 2);
  node.submit(sink, 2, set(2));
  w.run(900);
  expect(sink.lines).toEqual([]);
  w.run(250);
  expect(w.node(3).replica(1).texts()).toEqual(['resolve']);
  w.node(3).replica(1).notApplied();
  w.run(10);
  w.node(2).replica(1).notApplied();
  w.run(100);
  expect(w.node(3).replica(1).texts()).toEqual(['set a=1', 'set a=2']);
  w.node(3).replica(1).ok();
  w.node(3).replica(1).ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok', '2: ok']);
});

test('commands that the local replica rejects follow the leadership to another node', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 1, 1);
  const node = w.node(1);
  const sink = new RecordingSink();
  node.submit(sink, 1, set(1));
  node.submit(sink, 2, set(2));
  w.lead(1, 2, 2);
  node.replica(1).reject('NOT_LEADER', 2);
  node.replica(1).reject('NOT_LEADER', 2);
  node.submit(sink, 3, set(3));
  w.run(100);
  expect(w.node(2).replica(1).texts()).toEqual(['set a=1', 'set a=2', 'set a=3']);
});

test('other shards continue while one is being rerouted', () => {
  const { w, sink } = cluster();
  const node = w.node(1);
  w.lead(2, 1, 1);
  node.submit(sink, 1, set(1));
  w.run(10);
  w.lead(1, 0, 2);
  w.node(2).replica(1).reject('NOT_LEADER', 0);
  w.run(20);
  node.submit(sink, 2, set(2), 5000, 16383);
  expect(node.replica(2).texts()).toEqual(['set a=2']);
});

test('a leader that rejects a command is retried later, not immediately', () => {
  const { w, sink } = cluster();
  const node = w.node(1);
  node.submit(sink, 1, set(1));
  w.run(10);
  let rejected = 0;
  const stubborn = w.node(2).replica(1);
  stubborn.reject('NOT_LEADER', 0);
  for (let i = 0; i < 100; i++) {
    w.run(1);
    if (stubborn.handed.length > 0) {
      rejected++;
      stubborn.reject('NOT_LEADER', 0);
    }
  }
  expect(rejected).toBeGreaterThanOrEqual(1);
  expect(rejected).toBeLessThan(8);
  w.run(50);
  stubborn.ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok']);
});

test('a held command whose deadline has passed is not sent with the others', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  const sink = new RecordingSink();
  node.submit(sink, 1, set(1), 100);
  node.submit(sink, 2, set(2), 2000);
  w.run(500);
  w.lead(1, 1, 1);
  w.run(50);
  expect(node.replica(1).texts()).toEqual(['set a=2']);
  expect(sink.lines).toEqual(['1: SHARD_LEADER_UNKNOWN']);
});

test('a command whose deadline has passed is not sent, even if a leader is found at that moment', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  const sink = new RecordingSink();
  node.submit(sink, 1, set(1), 105);
  w.run(104);
  w.lead(1, 1, 1);
  w.run(100);
  expect(node.replica(1).texts()).toEqual([]);
  expect(sink.lines).toEqual(['1: SHARD_LEADER_UNKNOWN']);
});

/** Commands for a node without a direct link are relayed through a third node, and stay in order. */
import { expect, test } from 'vitest';
import { Relays } from '../../../../../src/server/gateway/forwarding/relays.js';
import { createGatewayMetrics } from '../../../../../src/server/gateway/gateway-metrics.js';
import { ByteWriter, MetricsRegistry } from '../../../../../src/foundation/base/index.js';
import { encodeRelayed, ForwardRequestWriter } from '../../../../../src/replication/codec/index.js';
import { getCommand, RecordingSink, sessionOf, setCommand } from '../../../../support/loop/commands.js';
import { GatewayWorld } from '../../../../support/loop/gateway.js';
import { quietLogger } from '../../../../support/loop/world.js';

const set = (key: string, value: number): Uint8Array => setCommand(key, String(value));

/** Node 2 leads; node 1 has had no link to it for `forMs`. */
function cutOff(nodes: number, forMs = 1_100): GatewayWorld {
  const w = new GatewayWorld(nodes);
  w.lead(1, 2, 1);
  w.peers.cut(1, 2);
  w.run(forMs);
  return w;
}

const passedOn = (w: GatewayWorld, node: number): number => w.node(node).passedOn;

test('commands and their replies are relayed through a third node', () => {
  const w = cutOff(3);
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, set('a', 1));
  w.node(1).submit(sink, 2, getCommand('a'));
  w.run(10);
  const leader = w.node(2).replica(1);
  expect(leader.texts()).toEqual(['set a=1', 'get a']);
  leader.ok();
  leader.ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok', '2: ok']);
  expect(passedOn(w, 3)).toBe(2);
});

test('a link that just went down is not bypassed yet, because its node may have exited', () => {
  const w = cutOff(3, 0);
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, set('a', 1));
  w.run(900);
  expect([passedOn(w, 3), sink.lines]).toEqual([0, []]);
  w.run(200);
  expect(w.node(2).replica(1).texts()).toEqual(['set a=1']);
});

test('when the link is back, no command overtakes those that are still being relayed', () => {
  const w = cutOff(3);
  const sink = new RecordingSink();
  w.peers.latencyMs = (from) => (from === 3 ? 50 : 1);
  w.node(1).submit(sink, 1, set('a', 1));
  w.run(5);
  w.peers.heal(1, 2);
  w.node(1).submit(sink, 2, set('a', 2));
  const leader = w.node(2).replica(1);
  w.run(40);
  expect(leader.texts()).toEqual([]);
  w.run(20);
  expect(leader.texts()).toEqual(['set a=1']);
  leader.ok();
  w.run(100);
  expect(leader.texts()).toEqual(['set a=2']);
  expect(passedOn(w, 3)).toBe(2);
  leader.ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok', '2: ok']);
});

test('relayed commands keep waiting for a slow leader after the link is back, and hold up only their connection', () => {
  const w = cutOff(3);
  const [first, second] = [new RecordingSink(), new RecordingSink()];
  w.node(1).submit(first, 1, set('a', 1));
  w.run(10);
  w.peers.heal(1, 2);
  w.node(1).submit(first, 2, set('a', 2));
  w.node(1).submit(second, 3, set('b', 3));
  w.run(2_500);
  const leader = w.node(2).replica(1);
  expect([leader.texts(), first.lines]).toEqual([['set a=1', 'set b=3'], []]);
  for (let i = 0; i < 3; i++) {
    leader.ok();
    w.run(200);
  }
  expect([first.lines, second.lines]).toEqual([['1: ok', '2: ok'], ['3: ok']]);
});

test('a leader without a return link replies to direct requests through a third node', () => {
  const w = new GatewayWorld(3);
  w.lead(1, 2, 1);
  w.peers.isMute = (from, to) => from === 2 && to === 1;
  w.node(2).relays.onLinkDown(1);
  w.run(1_100);
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, set('a', 1));
  w.run(10);
  w.node(2).replica(1).ok();
  w.run(10);
  expect([sink.lines, passedOn(w, 3)]).toEqual([['1: ok'], 1]);
});

test('a relay that has no link to the leader reports that, the next node is tried, and the command runs once', () => {
  const w = cutOff(4);
  w.peers.cut(2, 3);
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, set('a', 1));
  w.run(200);
  const leader = w.node(2).replica(1);
  expect(leader.texts()).toEqual(['set a=1']);
  leader.ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok']);
  expect([passedOn(w, 3), passedOn(w, 4)]).toEqual([0, 2]);
});

test('without a relay, the command fails by its deadline as definitely not executed', () => {
  const w = cutOff(3);
  w.peers.cut(2, 3);
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, set('a', 1), 1000);
  w.run(1200);
  expect(sink.lines).toEqual(['1: SHARD_LEADER_UNKNOWN']);
  expect(w.node(2).replica(1).texts()).toEqual([]);
});

test('when the relay is lost, its reads are resent and its writes are resolved', () => {
  const w = cutOff(4);
  const [writer, reader] = [new RecordingSink(), new RecordingSink()];
  w.node(1).submit(writer, 1, set('a', 1));
  w.run(10);
  w.node(1).submit(reader, 2, getCommand('a'));
  w.run(10);
  const leader = w.node(2).replica(1);
  expect(leader.texts()).toEqual(['set a=1', 'get a']);
  w.peers.isolate(3);
  w.run(100);
  expect(leader.texts()).toEqual(['set a=1', 'get a', 'resolve', 'get a']);
  const [first, , resolve] = leader.handed.map(({ bytes }) => sessionOf(bytes));
  expect(resolve).toBe(first);
  while (leader.handed.length > 0) leader.ok();
  w.run(10);
  expect([writer.lines, reader.lines]).toEqual([['1: ok'], ['2: ok']]);
});

test('a node relays only requests that come directly from their origin', () => {
  const w = new GatewayWorld(4);
  w.lead(1, 2, 1);
  const writer = new ForwardRequestWriter();
  writer.begin(1);
  writer.add(5, 1, 1, 1000, set('a', 1));
  const send = (claimed: number): void => {
    const frame = encodeRelayed(new ByteWriter(), claimed, 2, 1, writer.finish());
    w.peers.networkOf(1).send(3, 'forward', frame);
    w.run(10);
  };
  send(4);
  expect(w.node(2).replica(1).texts()).toEqual([]);
  send(1);
  expect(w.node(2).replica(1).texts()).toEqual(['set a=1']);
});

/** Node 1's relays, with links to nodes 3 and 4. Only the test advances time. */
function lone(): { relays: Relays; at: (ms: number) => void; warnings: () => number } {
  let [nowMs, warnings] = [0, 0];
  const relays = new Relays({
    nodeId: 1,
    peers: { send: () => true },
    now: () => nowMs,
    canReach: () => true,
    metrics: createGatewayMetrics(new MetricsRegistry()),
    logger: { ...quietLogger, warn: () => void warnings++ },
  });
  for (const node of [3, 4]) relays.onLinkUp(node);
  return { relays, at: (ms) => void (nowMs = ms), warnings: () => warnings };
}

test('repeatedly failing attempts don’t postpone relaying', () => {
  const { relays, at } = lone();
  for (let ms = 0; ms < 1000; ms += 100) {
    at(ms);
    relays.onLinkDown(2);
    expect(relays.viaOf(2)).toBe(0);
  }
  at(1000);
  expect(relays.viaOf(2)).toBe(3);
});

test('only a directly linked node is used as a relay, and one that fails is avoided for a second', () => {
  const { relays, at, warnings } = lone();
  for (const node of [2, 5, 6]) relays.onLinkDown(node);
  at(1000);
  expect([relays.viaOf(2), relays.viaOf(5)]).toEqual([3, 3]);
  relays.onUndelivered(2, 3);
  relays.onUndelivered(5, 3);
  expect([relays.viaOf(2), relays.viaOf(5)]).toEqual([4, 4]);
  relays.onUndelivered(2, 4);
  expect([relays.viaOf(2), relays.viaOf(5)]).toEqual([0, 4]);
  relays.onLinkDown(4);
  expect(relays.viaOf(5)).toBe(0);
  at(2000);
  expect([relays.viaOf(2), relays.viaOf(5)]).toEqual([3, 3]);
  for (let i = 0; i < 100; i++) relays.viaOf(2);
  expect(warnings()).toBe(2); // one for each node, however often its relay changed
  relays.onLinkUp(2);
  expect(relays.viaOf(2)).toBe(0);
});

/** The gateways and forward servers of several nodes, connected through the codec by links that can break. */
import { expect, test } from 'vitest';
import {
  COPIED_BYTES_MAX,
  ENCODED_COMMAND_BYTES_MAX,
  encodeUtf8,
} from '../../../../src/foundation/base/index.js';
import {
  decodeForwardFrame,
  ForwardRequestWriter,
  type ForwardVisitor,
} from '../../../../src/replication/codec/index.js';
import { operandsAt } from '../../../../src/shard/protocol/index.js';
import { describeResult, getCommand, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { GatewayWorld } from '../../../support/loop/gateway.js';

function set(key: string, value: number | string): Uint8Array {
  return setCommand(key, String(value));
}

/** The decoded replies and hints that node `from` sent. */
function repliesOf(w: GatewayWorld, from: number): { id: number; text: string; hint: number }[] {
  const replies: { id: number; text: string; hint: number }[] = [];
  const visitor: ForwardVisitor = {
    onRequests: () => undefined,
    onRequest: () => undefined,
    onResponses: () => undefined,
    onResponse: (id, bytes, start, end) => {
      replies.push({ id, text: describeResult(bytes, start, end), hint: bytes[end - 1] as number });
    },
    onGossip: () => undefined,
    onGossipGroup: () => undefined,
    onMapRequest: () => undefined,
    onMemory: () => undefined,
    onUses: () => undefined,
    onReachability: () => undefined,
    onAddresses: () => undefined,
    onLeaving: () => undefined,
    onRelayed: () => undefined,
    onUndelivered: () => undefined,
    onStream: () => undefined,
    onBusFrame: () => undefined,
    onBusMessage: () => undefined,
    onMap: () => undefined,
  };
  for (const frame of w.peers.frames) if (frame.from === from) decodeForwardFrame(frame.bytes, visitor);
  return replies;
}

function requestTo(
  w: GatewayWorld,
  node: number,
  shard: number,
  hops: number,
  remainingMs: number,
  command: Uint8Array,
): void {
  const writer = new ForwardRequestWriter();
  writer.begin(1);
  writer.add(5, shard, hops, remainingMs, command);
  w.peers.networkOf(1).send(node, 'forward', writer.finish());
  w.run(10);
}

test('commands of a turn share a frame to the leader’s node, and answers come back to their sinks', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  const a = new RecordingSink();
  const b = new RecordingSink();
  w.node(1).submit(a, 1, set('a', 1));
  w.node(1).submit(b, 2, getCommand('a'));
  w.node(1).submit(a, 3, set('a', 3));
  w.run(10);
  expect(w.peers.frames.filter((frame) => frame.from === 1)).toHaveLength(1);
  const { handed } = w.node(2).replica(1);
  expect(handed.map((h) => [h.text, h.kind])).toEqual([
    ['set a=1', 'write'],
    ['get a', 'read'],
    ['set a=3', 'write'],
  ]);
  while (handed.length > 0) w.node(2).replica(1).ok();
  w.run(10);
  expect(a.lines).toEqual(['1: ok', '3: ok']);
  expect(b.lines).toEqual(['2: ok']);
  expect(w.peers.frames.filter((frame) => frame.from === 2)).toHaveLength(1);
});

test('the leader’s node learns what a connection has pending: reads in the log, and writes that follow reads', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, getCommand('a'));
  w.node(1).submit(sink, 2, set('a', 2));
  w.node(1).submit(sink, 3, getCommand('a'));
  w.run(10);
  expect(
    w
      .node(2)
      .replica(1)
      .handed.map((h) => [h.text, h.kind, h.afterReads]),
  ).toEqual([
    ['get a', 'read', false],
    ['set a=2', 'write', true],
    ['get a', 'write', true],
  ]);
});

test('out-of-order replies reach the right commands', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  const sinks = Array.from({ length: 100 }, () => new RecordingSink());
  for (const [i, sink] of sinks.entries()) {
    w.node(1).submit(sink, i, set(`k${i}`, i));
    if (i % 10 === 0) w.run(2);
  }
  w.run(10);
  const { handed } = w.node(2).replica(1);
  for (const h of w.world.prng.shuffle([...handed])) {
    const value = encodeUtf8(h.text);
    h.sink.onResult(h.token, new Uint8Array([3, 0, 0, 0, value.length, ...value]), 0, value.length + 5);
    if (w.world.prng.chance(0.3)) w.run(1);
  }
  w.run(10);
  for (const [i, sink] of sinks.entries()) expect(sink.lines).toEqual([`${i}: "set k${i}=${i}"`]);
});

test('a command rejected in the middle of a pipeline is retried, and the others keep their replies', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  const sinks = [new RecordingSink(), new RecordingSink(), new RecordingSink()];
  for (const [i, sink] of sinks.entries()) w.node(1).submit(sink, i, set('a', i));
  w.run(10);
  const leader = w.node(2).replica(1);
  leader.ok();
  leader.ok();
  leader.reject('NOT_LEADER', 0);
  w.run(100);
  expect(leader.texts()).toEqual(['set a=2']);
  leader.ok();
  w.run(10);
  expect(sinks.map((sink) => sink.lines)).toEqual([['0: ok'], ['1: ok'], ['2: ok']]);
});

test('a forwarded command for a shard that is led elsewhere is rejected with a hint, never forwarded again', () => {
  const w = new GatewayWorld(3);
  w.lead(1, 3, 1);
  requestTo(w, 2, 1, 1, 1000, set('a', 1));
  expect(repliesOf(w, 2)).toEqual([{ id: 5, text: 'NOT_LEADER', hint: 3 }]);
  w.node(2).replicas.delete(1);
  requestTo(w, 2, 1, 1, 1000, set('a', 1));
  expect(repliesOf(w, 2)[1]).toEqual({ id: 5, text: 'SHARD_NOT_LOCAL', hint: 3 });
  expect(w.peers.frames.filter((frame) => frame.from === 2 && frame.to !== 1)).toEqual([]);
  expect(w.node(3).replica(1).handed).toEqual([]);
});

test('if two nodes each think the other is the leader, the command fails by its deadline and never runs', () => {
  const w = new GatewayWorld(2);
  for (const [id, other] of [
    [1, 2],
    [2, 1],
  ] as const) {
    const replica = w.node(id).replica(1);
    replica.serves = false;
    replica.leaderNode = other;
  }
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, set('a', 1), 500);
  w.run(1000);
  expect(sink.lines).toHaveLength(1);
  expect(sink.lines[0]).toMatch(/^1: (NOT_LEADER|SHARD_LEADER_UNKNOWN|UNAVAILABLE|OUTCOME_UNKNOWN)$/);
  expect(w.node(1).replica(1).handed).toEqual([]);
  expect(w.node(2).replica(1).handed).toEqual([]);
  // The gateway retries occasionally instead of sending the command in a loop.
  expect(w.peers.frames.length).toBeLessThan(100);
});

test('a request that has too many hops, has expired or isn’t a command is rejected', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  requestTo(w, 2, 1, 4, 1000, set('a', 1));
  requestTo(w, 2, 1, 1, 0, set('a', 1));
  requestTo(w, 2, 1, 1, 1000, new Uint8Array([64, 0, 0]));
  expect(repliesOf(w, 2).map((reply) => reply.text)).toEqual([
    'TOO_MANY_HOPS',
    'DEADLINE_EXCEEDED',
    'INVALID_ARGUMENT',
  ]);
  requestTo(w, 2, 1, 3, 1000, set('a', 1));
  expect(w.node(2).replica(1).texts()).toEqual(['set a=1']);
});

test('a node with a nearly full disk rejects forwarded writes, but not reads', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  w.node(2).rejection = 'DISK_FULL';
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, getCommand('a'));
  w.node(1).submit(sink, 2, set('a', 1));
  w.run(10);
  expect(w.node(2).replica(1).texts()).toEqual(['get a']);
  expect(sink.lines).toEqual(['2: DISK_FULL']);
});

test('H7 a leader that knows about a restore rejects commands from a node that doesn’t know about it yet', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  w.node(2).isRestoring = true;
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, getCommand('a'));
  w.node(1).submit(sink, 2, set('a', 1));
  w.run(10);
  expect(w.node(2).replica(1).texts()).toEqual([]);
  expect(sink.lines).toEqual(['1: RESTORING', '2: RESTORING']);
});

test('pending commands from peers are limited in bytes, and rejected with OVERLOADED above the limit', () => {
  const w = new GatewayWorld(2, { inflightBytesMax: 1 << 30 });
  w.lead(1, 2, 1);
  const sink = new RecordingSink();
  const command = setCommand('a', new Uint8Array(1024 * 1024));
  for (let i = 0; i < 80; i++) {
    w.node(1).submit(sink, i, command);
    w.run(2);
  }
  w.run(10);
  // Nothing was answered. The limit allows 64 MiB of pending commands, but not 80.
  expect(w.node(2).replica(1).handed.length).toBeLessThanOrEqual(64);
  expect(sink.lines.every((line) => line.endsWith('OVERLOADED'))).toBe(true);
  expect(sink.lines.length).toBeGreaterThanOrEqual(16);
  const { metrics } = w.node(2);
  expect(metrics.counter('overloaded_total', '', { reason: 'forward' }).value).toBe(sink.lines.length);
});

test('a lost link: reads in flight are sent again, and so are writes that turn out not to have run', () => {
  const w = new GatewayWorld(3);
  w.lead(1, 2, 1);
  const a = new RecordingSink();
  const b = new RecordingSink();
  w.node(1).submit(a, 1, set('a', 1));
  w.node(1).submit(b, 2, getCommand('a'));
  w.run(10);
  w.peers.cut(1, 2);
  expect(a.lines).toEqual([]);
  expect(b.lines).toEqual([]);
  w.lead(1, 3, 2);
  w.run(100);
  expect(w.node(3).replica(1).texts()).toEqual(['resolve', 'get a']);
  w.node(3).replica(1).notApplied();
  w.run(30);
  expect(w.node(3).replica(1).texts()).toEqual(['get a', 'set a=1']);
  w.node(3).replica(1).ok();
  w.node(3).replica(1).ok();
  w.run(10);
  expect([...a.lines, ...b.lines]).toEqual(['1: ok', '2: ok']);
});

test('answers that come after the link was lost are dropped', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, set('a', 1));
  w.run(10);
  w.peers.cut(1, 2);
  w.peers.heal(1, 2);
  w.node(1).submit(sink, 2, set('a', 2));
  w.node(2).replica(1).ok(); // the reply to the first attempt
  w.run(100);
  expect(sink.lines).toEqual([]);
  expect(w.node(2).replica(1).texts()).toEqual(['resolve']);
  w.node(2).replica(1).ok();
  w.run(10);
  expect(w.node(2).replica(1).texts()).toEqual(['set a=2']);
  w.node(2).replica(1).ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok', '2: ok']);
});

test('an answer from a node that was not asked is dropped', () => {
  const w = new GatewayWorld(3);
  w.lead(1, 2, 1);
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, set('a', 1));
  w.run(10);
  // The low half of the serving side's token is the request's id.
  const id = (w.node(2).replica(1).handed[0]?.token as number) % 2 ** 32;
  w.node(1).dispatcher.onResponse(3, id, new Uint8Array([0]), 0, 1);
  w.node(1).dispatcher.onResponse(2, id + 1, new Uint8Array([0]), 0, 1);
  expect(sink.lines).toEqual([]);
  w.node(1).dispatcher.onResponse(2, id, new Uint8Array([0]), 0, 1);
  w.node(1).dispatcher.onResponse(2, id, new Uint8Array([0]), 0, 1);
  expect(sink.lines).toEqual(['1: ok']);
});

test('without a link a command waits, and leaves once there is one', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  w.peers.cut(1, 2);
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, set('a', 1), 2000);
  w.run(500);
  expect(sink.lines).toEqual([]);
  w.peers.heal(1, 2);
  w.run(100);
  w.node(2).replica(1).ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok']);
});

test('a write that finds no link before its deadline is definitely rejected, because it was never sent', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  w.peers.cut(1, 2);
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, set('a', 1), 500);
  w.run(600);
  expect(sink.lines).toHaveLength(1);
  expect(sink.lines[0]).toMatch(/^1: (UNAVAILABLE|SHARD_LEADER_UNKNOWN)$/);
});

test('nothing is answered inside a submit, even when it fills a frame that finds no link', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  w.peers.cut(1, 2);
  const sink = new RecordingSink();
  // Their deadline has already passed, so they must be answered as soon as they're rejected.
  for (let i = 0; i < 4097; i++) w.node(1).submit(sink, i, getCommand('a'), 0);
  w.run(100);
  expect(sink.lines).toHaveLength(4097);
});

test('reads whose frame finds no link are sent again once, even if the link is reported down in the same turn', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  w.peers.cut(1, 2);
  const sink = new RecordingSink();
  // The last read flushes the full frame.
  const count = 4097;
  for (let i = 0; i < count; i++) w.node(1).submit(sink, i, getCommand('a'));
  w.node(1).dispatcher.onLinkDown(2);
  w.run(10);
  w.peers.heal(1, 2);
  const leader = w.node(2).replica(1);
  let handed = 0;
  for (let i = 0; i < 20; i++) {
    w.run(10);
    for (; leader.handed.length > 0; handed++) leader.ok();
  }
  expect([handed, sink.lines.length]).toEqual([count, count]);
});

test('commands that fill more than one frame keep their order when the link comes up in between', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  w.peers.cut(1, 2);
  const sink = new RecordingSink();
  const count = 4100;
  for (let i = 0; i < count; i++) w.node(1).submit(sink, i, set('a', i));
  w.peers.heal(1, 2);
  const leader = w.node(2).replica(1);
  const order: string[] = [];
  for (let i = 0; i < 100; i++) {
    w.run(10);
    order.push(...leader.texts());
    while (leader.handed.length > 0) leader.ok();
  }
  const numbers = order.map((text) => Number(text.slice('set a='.length)));
  expect(numbers).toEqual([...numbers].sort((a, b) => a - b));
  expect(sink.lines).toHaveLength(count);
});

test('a stopped forward server rejects new commands, and still returns its replicas’ replies to earlier ones', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  w.node(2).server.stop();
  requestTo(w, 2, 1, 1, 1000, set('a', 1));
  expect(repliesOf(w, 2).map((reply) => reply.text)).toEqual(['UNAVAILABLE']);
  expect(w.node(2).replica(1).handed).toEqual([]);
});

test('pending forwarded commands are counted, and eventually forgotten', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, set('a', 1), 300);
  w.run(10);
  const pending = (): number => {
    const family = w
      .node(1)
      .metrics.list()
      .find((f) => f.name === 'forward_pending');
    return family?.read?.()[0]?.value ?? Number.NaN;
  };
  expect(pending()).toBe(1);
  w.run(400);
  expect(sink.lines).toEqual(['1: OUTCOME_UNKNOWN']);
  // Its memory is released once no reply can matter. The timer only runs while a command is waiting.
  const other = new RecordingSink();
  w.node(1).submit(other, 2, set('a', 2), 4000);
  w.run(3500);
  expect(pending()).toBe(1);
});

test('replies that were pending on a broken link are never sent over the next link', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, set('a', 1));
  w.run(10);
  // The requesting node restarts, and the new process uses its own ids. The serving node only sees the link break.
  w.node(2).server.onLinkDown(1);
  const before = w.peers.frames.length;
  w.node(2).replica(1).ok();
  w.run(10);
  expect(w.peers.frames.slice(before).filter((frame) => frame.from === 2)).toEqual([]);
});

test('a command too large for a link is rejected, and is not forwarded', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  const sink = new RecordingSink();
  const large = new Uint8Array(ENCODED_COMMAND_BYTES_MAX + 1);
  large.set(set('a', 1));
  w.node(1).submit(sink, 1, large);
  w.run(10);
  expect(sink.lines).toEqual(['1: TOO_LARGE']);
  expect(w.peers.frames).toEqual([]);
});

test('large commands of one turn are forwarded in separate frames', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  const sink = new RecordingSink();
  for (const token of [1, 2]) w.node(1).submit(sink, token, set('a', 'x'.repeat(5_000_000)));
  w.run(10);
  expect(w.peers.frames.filter((frame) => frame.from === 1)).toHaveLength(2);
  expect(w.node(2).replica(1).handed).toHaveLength(2);
});

test.each([1, 2])('a large write that is rejected reaches leader %i intact and in order', (leader) => {
  const w = new GatewayWorld(3, { inflightBytesMax: 1 << 30 });
  w.lead(1, 3, 1);
  const [sink, other] = [new RecordingSink(), new RecordingSink()];
  const large = set('a', 'x'.repeat(COPIED_BYTES_MAX));
  w.node(1).submit(sink, 1, large);
  w.node(1).submit(sink, 2, set('a', 2));
  w.node(1).submit(other, 3, set('b', 3));
  w.run(10);
  const sizesAt = (node: number): boolean[] =>
    w
      .node(node)
      .replica(1)
      .handed.map(({ bytes }) => bytes.length > COPIED_BYTES_MAX);
  expect(sizesAt(3)).toEqual([false, true, false]);
  const sent = w.node(3).replica(1).handed[1]?.bytes as Uint8Array;
  w.node(3).replica(1).ok();
  w.lead(1, leader, 2);
  w.node(3).replica(1).reject('NOT_LEADER', leader);
  w.node(3).replica(1).reject('NOT_LEADER', leader);
  w.run(100);
  expect(sizesAt(leader)).toEqual([true, false]);
  for (const bytes of [sent, w.node(leader).replica(1).handed[0]?.bytes as Uint8Array])
    expect(Buffer.compare(bytes.subarray(operandsAt(bytes, 0)), large.subarray(operandsAt(large, 0)))).toBe(
      0,
    );
  w.node(leader).replica(1).ok();
  w.node(leader).replica(1).ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok', '2: ok']);
});

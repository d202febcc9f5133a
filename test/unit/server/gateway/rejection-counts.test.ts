/**
 * Commands rejected for lack of capacity, and forwarded commands that time out, are counted individually. Each counter
 * matches the replies that clients received, whichever component rejected the command.
 */
import { Consistency, type Counter, type MetricsRegistry } from '../../../../src/foundation/base/index.js';
import { expect, test } from 'vitest';
import { UNARY_REQUESTS } from '../../../../src/foundation/cache-codec/index.js';
import { Tag } from '../../../../src/shard/protocol/index.js';
import { getCommand, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { Request } from '../../../../src/server/gateway/request.js';
import { GatewayWorld } from '../../../support/loop/gateway.js';
import { ReplicaUnderTest } from '../../../support/loop/replica.js';
import { GrpcHarness, utf8 } from '../api/grpc/grpc-harness.js';

const MIB = 1024 * 1024;
/** The number of commands that a gateway can track. */
const PLACES = 1 << 20;

/** Counts the replies that have values, which are too large to format as text. */
class CountingSink extends RecordingSink {
  replies = 0;
  override onResult(_token: number, bytes: Uint8Array, start: number): void {
    if (bytes[start] === Tag.bytes) this.replies++;
  }
}

function countOf(metrics: MetricsRegistry, name: string, reason?: string): number {
  const cells = metrics.list().find((family) => family.name === name)?.cells ?? [];
  const cell = cells.find(({ labels }) => labels['reason'] === reason)?.cell;
  return cell === undefined ? 0 : (cell as Counter).value;
}

function rejectedOf(sink: RecordingSink): number {
  return sink.lines.filter((line) => line.includes('OVERLOADED')).length;
}

test('forwarded reads and writes that time out are counted, but local ones are not', () => {
  const w = new GatewayWorld(2);
  w.lead(1, 2, 1);
  w.lead(2, 1, 1);
  const sink = new RecordingSink();
  for (let i = 0; i < 3; i++) w.node(1).submit(sink, i, setCommand('a', '1'), 300);
  for (let i = 3; i < 8; i++) w.node(1).submit(new RecordingSink(), i, getCommand('a'), 300);
  w.node(1).submit(sink, 8, setCommand('b', '1'), 300, 16_383);
  w.run(10);
  w.node(2).replica(1).ok();
  w.run(500);
  expect(sink.lines).toHaveLength(4);
  expect(countOf(w.node(1).metrics, 'forward_timeouts_total')).toBe(2 + 5);
  expect(countOf(w.node(1).metrics, 'forward_success_total')).toBe(1);
});

test('forwarded reads that a silent leader leaves unanswered after a leader change are counted, and resent', () => {
  const w = new GatewayWorld(3);
  w.lead(1, 2, 1);
  const sinks = Array.from({ length: 4 }, () => new RecordingSink());
  for (const [i, sink] of sinks.entries()) w.node(1).submit(sink, i, getCommand('a'), 5000);
  w.run(10);
  w.lead(1, 3, 2);
  w.run(2000);
  expect(sinks.map(({ lines }) => lines)).toEqual(sinks.map(() => []));
  expect(countOf(w.node(1).metrics, 'forward_total')).toBe(8);
  expect(countOf(w.node(1).metrics, 'forward_timeouts_total')).toBe(4);
});

test('replies that cannot be delivered to a peer are counted individually, not per frame', () => {
  const w = new GatewayWorld(2, { inflightBytesMax: 1 << 30 });
  w.lead(1, 2, 1);
  const sink = new CountingSink();
  for (let i = 0; i < 200; i++) w.node(1).submit(sink, i, getCommand('a'), 30_000);
  w.run(10);
  w.peers.fill(1);
  const half = new Uint8Array(MIB / 2);
  half[0] = Tag.bytes;
  new DataView(half.buffer).setUint32(1, half.length - 5);
  // Two replies per frame, and more in total than are held for a peer.
  const { handed } = w.node(2).replica(1);
  for (const [i, command] of handed.entries()) {
    command.sink.onResult(command.token, half, 0, half.length);
    if (i % 2 === 1) w.run(1);
  }
  w.peers.drain(1);
  w.run(10);
  expect(sink.replies).toBeGreaterThan(100);
  expect(sink.replies).toBeLessThan(200);
  expect(countOf(w.node(2).metrics, 'overloaded_total', 'forward_replies')).toBe(200 - sink.replies);
});

test('operations that a listener or the gateway has no capacity for are counted', () => {
  const harness = new GrpcHarness();
  harness.gateway.hasRoom = false;
  const get = UNARY_REQUESTS.Get.encode({ key: utf8('k') });
  const many = UNARY_REQUESTS.BatchGet.encode({ keys: ['a', 'b', 'c'].map(utf8) });
  for (const [method, request] of [
    ['Get', get],
    ['BatchGet', many],
  ] as const)
    expect(harness.call(method, request).failure?.code).toBe('OVERLOADED');
  expect(countOf(harness.metrics, 'overloaded_total', 'pending')).toBe(1 + 3);

  const w = new GatewayWorld(1, { inflightBytesMax: 1 << 30 });
  w.lead(1, 1, 1);
  // The replica records nothing, because a million commands already take a second.
  w.node(1).replica(1).submitRead = () => undefined;
  const sink = new RecordingSink();
  const command = getCommand('a');
  for (let i = 0; i < PLACES + 3; i++)
    w.node(1).dispatcher.submit(sink, new Request().reset(command, 0, command.length, i, 1e9).toSlot(0));
  w.run(1);
  expect(sink.lines).toHaveLength(3);
  expect(rejectedOf(sink)).toBe(3);
  expect(countOf(w.node(1).metrics, 'overloaded_total', 'pending')).toBe(3);
});

test('commands that a leader rejects because of its log or its waiting reads are counted', () => {
  const t = new ReplicaUnderTest([1, 2, 3], { uncommittedBytesMax: 4096, pendingReadsMax: 2 }).lead();
  const { overloaded } = t.host.metrics;
  const writer = new RecordingSink();
  const write = setCommand('a', 'x'.repeat(1000));
  for (let i = 0; i < 20; i++) {
    t.replica.submitWrite(write, 0, write.length, writer, i);
    // Two commands per entry.
    if (i % 2 === 0) continue;
    t.turn();
    t.host.persist();
  }
  expect(rejectedOf(writer)).toBeGreaterThan(2);
  expect(overloaded('log').value).toBe(rejectedOf(writer));
  const reader = new RecordingSink();
  const read = getCommand('a');
  for (let i = 0; i < 12; i++) {
    t.replica.submitRead(read, 0, read.length, reader, i, Consistency.linearizable);
    if (i % 3 === 2) t.turn();
  }
  expect(rejectedOf(reader)).toBe(6);
  expect(overloaded('reads').value).toBe(6);
});

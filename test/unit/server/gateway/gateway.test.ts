/** The gateway with fake replicas and peers. Each command must get exactly one accurate reply, on time. */
import { expect, test } from 'vitest';
import { ByteWriter, initialOwnership, NO_SLOTS } from '../../../../src/foundation/base/index.js';
import { encodeSetOwnership, Op, PartFlag } from '../../../../src/shard/protocol/index.js';
import { getCommand, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { GatewayWorld } from '../../../support/loop/gateway.js';
import { EMPTY_SHARD_MAP } from '../../../../src/foundation/topology/index.js';
import { step } from '../../shard/kv/transactions/part-requests.js';

/** Replies may be late by one deadline sweep. */
const SWEEP_MS = 50;

test('a command goes to the local leader, and its reply goes to its sink', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  w.lead(1, 1, 1);
  const sink = new RecordingSink();
  node.submit(sink, 7, getCommand('b'));
  node.submit(sink, 8, setCommand('a', '1'));
  expect(node.replica(1).texts()).toEqual(['get b', 'set a=1']);
  expect([sink.queue.ordered, sink.queue.reads]).toEqual([1, 1]);
  node.replica(1).ok();
  node.replica(1).ok();
  expect(sink.lines).toEqual(['7: ok', '8: ok']);
  expect([sink.queue.ordered, sink.queue.reads]).toEqual([0, 0]);
});

test('a read that follows its sink’s pending writes goes through the log, and a write that follows reads is flagged', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  w.lead(1, 1, 1);
  const sink = new RecordingSink();
  const other = new RecordingSink();
  node.submit(sink, 1, getCommand('a'));
  node.submit(sink, 2, setCommand('a', '2'));
  node.submit(sink, 3, getCommand('a'));
  node.submit(other, 4, getCommand('a'));
  node.submit(other, 5, getCommand('a'));
  expect(node.replica(1).handed.map((h) => [h.text, h.kind, h.afterReads])).toEqual([
    ['get a', 'read', false],
    ['set a=2', 'write', true],
    ['get a', 'write', true],
    ['get a', 'read', false],
    ['get a', 'read', false],
  ]);
});

test('a read does not overtake an earlier read that is in the log, even after the write before them is answered', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  w.lead(1, 1, 1);
  const sink = new RecordingSink();
  node.submit(sink, 1, setCommand('a', '1'));
  node.submit(sink, 2, getCommand('a'));
  node.replica(1).ok();
  w.run(10);
  expect(sink.lines).toEqual(['1: ok']);
  node.submit(sink, 3, getCommand('b'));
  expect(node.replica(1).handed.map((h) => [h.text, h.kind])).toEqual([
    ['get a', 'write'],
    ['get b', 'write'],
  ]);
});

test('a pending command in one shard does not delay other shards, since order is guaranteed per shard', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  w.lead(1, 1, 1);
  w.lead(2, 1, 1);
  const sink = new RecordingSink();
  const [inFirst, inSecond] = [0, 16_383];
  node.submit(sink, 1, setCommand('a', '1'), 5000, inFirst);
  node.submit(sink, 2, getCommand('b'), 5000, inSecond);
  node.submit(sink, 3, getCommand('a'), 5000, inFirst);
  node.submit(sink, 4, setCommand('b', '2'), 5000, inSecond);
  const handed = (shard: number): unknown[] =>
    node.replica(shard).handed.map((h) => [h.text, h.kind, h.afterReads]);
  expect(handed(1)).toEqual([
    ['set a=1', 'write', false],
    ['get a', 'write', false],
  ]);
  expect(handed(2)).toEqual([
    ['get b', 'read', false],
    ['set b=2', 'write', true],
  ]);
});

test('without a map, a command is rejected asynchronously with NOT_INITIALIZED', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  node.map = EMPTY_SHARD_MAP;
  const sink = new RecordingSink();
  node.submit(sink, 1, setCommand('a', '1'));
  expect(sink.lines).toEqual([]);
  w.run(5);
  expect(sink.lines).toEqual(['1: NOT_INITIALIZED']);
});

test('with the disk nearly full, writes are rejected and reads continue', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  w.lead(1, 1, 1);
  node.rejection = 'DISK_FULL';
  const sink = new RecordingSink();
  node.submit(sink, 1, setCommand('a', '1'));
  node.submit(sink, 2, getCommand('a'));
  w.run(5);
  expect(sink.take()).toEqual(['1: DISK_FULL']);
  node.replica(1).ok();
  expect(sink.take()).toEqual(['2: ok']);
});

test('with the disk nearly full a read across shards can take locks', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  w.lead(1, 1, 1);
  node.rejection = 'DISK_FULL';
  for (const flags of [PartFlag.read, 0])
    for (const make of [step.prepare, step.decide])
      node.dispatcher.askShard(1, make(1, [], flags), () => undefined);
  w.run(5);
  expect(node.replica(1).texts()).toEqual([`op ${Op.prepare}`, `op ${Op.decide}`]);
});

test('with the disk nearly full a slot migration can end, and a merged shard can be retired', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  w.lead(1, 1, 1);
  node.rejection = 'DISK_FULL';
  const command = new ByteWriter();
  encodeSetOwnership(command, initialOwnership(NO_SLOTS));
  node.dispatcher.askShard(1, command.view(), () => undefined);
  w.run(5);
  expect(node.replica(1).texts()).toEqual([`op ${Op.setOwnership}`]);
});

test('without a leader, a command is held, and definitely rejected at its deadline', () => {
  const w = new GatewayWorld(2);
  const node = w.node(1);
  const sink = new RecordingSink();
  node.submit(sink, 1, setCommand('a', '1'), 300);
  node.submit(sink, 2, getCommand('a'), 300);
  w.run(299);
  expect(sink.lines).toEqual([]);
  w.run(SWEEP_MS);
  expect(sink.lines).toEqual(['1: SHARD_LEADER_UNKNOWN', '2: SHARD_LEADER_UNKNOWN']);
  w.lead(1, 1, 1);
  w.run(100);
  expect(node.replica(1).texts()).toEqual([]);
});

test('a pending write that was sent has an unknown outcome, while a read just times out', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  w.lead(1, 1, 1);
  const sink = new RecordingSink();
  node.submit(sink, 1, setCommand('a', '1'), 300);
  node.submit(sink, 2, getCommand('b'), 300);
  w.run(300 + SWEEP_MS);
  expect(sink.take().sort()).toEqual(['1: OUTCOME_UNKNOWN', '2: DEADLINE_EXCEEDED']);
  node.replica(1).ok();
  node.replica(1).reject();
  w.run(1000);
  expect(sink.lines).toEqual([]);
});

test('a held command is sent when a leader is found', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  const sink = new RecordingSink();
  node.submit(sink, 1, setCommand('a', '1'));
  node.submit(sink, 2, setCommand('a', '2'));
  w.run(100);
  w.lead(1, 1, 1);
  w.run(50);
  node.submit(sink, 3, setCommand('a', '3'));
  expect(node.replica(1).texts()).toEqual(['set a=1', 'set a=2', 'set a=3']);
});

test('rejections that a retry on another node can’t fix are returned to the caller immediately', () => {
  const w = new GatewayWorld(2);
  const node = w.node(1);
  w.lead(1, 1, 1);
  for (const reason of ['OVERLOADED', 'INVALID_ARGUMENT', 'DISK_FULL', 'TOO_LARGE'] as const) {
    const sink = new RecordingSink();
    node.submit(sink, 1, setCommand('a', '1'));
    node.replica(1).reject(reason);
    w.run(20);
    expect(sink.lines).toEqual([`1: ${reason}`]);
  }
});

test('failures of unknown outcome are passed on and never tried again', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  w.lead(1, 1, 1);
  const sink = new RecordingSink();
  node.submit(sink, 1, setCommand('a', '1'));
  node.replica(1).fail('OUTCOME_UNKNOWN');
  w.run(1000);
  expect(sink.lines).toEqual(['1: OUTCOME_UNKNOWN']);
  expect(node.replica(1).texts()).toEqual([]);
});

test('capacity runs out at the limit on bytes in flight, and returns with the replies', () => {
  const w = new GatewayWorld(1, { inflightBytesMax: 1000 });
  const node = w.node(1);
  w.lead(1, 1, 1);
  const sink = new RecordingSink();
  let room = 0;
  node.dispatcher.onRoom(() => room++);
  let sent = 0;
  while (node.dispatcher.hasRoom) node.submit(sink, sent++, setCommand('a', 'x'.repeat(80)));
  expect(sent).toBeGreaterThan(5);
  expect(room).toBe(0);
  while (node.replica(1).handed.length > 0) node.replica(1).ok();
  expect(room).toBe(1);
  expect(node.dispatcher.hasRoom).toBe(true);
  expect(sink.lines).toHaveLength(sent);
});

test('while large commands use up that limit, small ones get a quarter of it', () => {
  const w = new GatewayWorld(1, { inflightBytesMax: 1_000_000 });
  const node = w.node(1);
  const { dispatcher } = node;
  w.lead(1, 1, 1);
  const sink = new RecordingSink();
  let room = 0;
  dispatcher.onRoom(() => room++);
  node.submit(sink, 0, setCommand('a', 'x'.repeat(100_000)));
  node.submit(sink, 1, setCommand('a', 'x'.repeat(1_000_000)));
  expect([dispatcher.hasRoom, dispatcher.hasRoomForSmall]).toEqual([false, true]);
  node.submit(sink, 2, setCommand('a', 'x'.repeat(50_000)));
  expect(dispatcher.hasRoomForSmall).toBe(false);
  node.replica(1).ok();
  expect([room, dispatcher.hasRoom, dispatcher.hasRoomForSmall]).toEqual([1, false, true]);
  node.replica(1).ok();
  expect([room, dispatcher.hasRoom]).toEqual([2, true]);
});

test('a forgotten sink gets no more replies, and its capacity is released', () => {
  const w = new GatewayWorld(1, { inflightBytesMax: 100 });
  const node = w.node(1);
  const other = new RecordingSink();
  const sink = new RecordingSink();
  let room = 0;
  node.dispatcher.onRoom(() => room++);
  w.lead(1, 1, 1);
  node.submit(sink, 1, setCommand('a', 'x'.repeat(200)));
  node.submit(other, 2, getCommand('a'));
  expect(node.dispatcher.hasRoom).toBe(false);
  node.dispatcher.forget(sink);
  expect([room, sink.queue.ordered, node.dispatcher.hasRoom]).toEqual([1, 0, true]);
  node.replica(1).ok();
  node.replica(1).ok();
  w.run(6000);
  expect(sink.lines).toEqual([]);
  expect(other.lines).toEqual(['2: ok']);
});

test('a forgotten sink’s held commands are never sent', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  const sink = new RecordingSink();
  node.submit(sink, 1, setCommand('a', '1'));
  node.dispatcher.forget(sink);
  w.lead(1, 1, 1);
  w.run(100);
  expect(node.replica(1).texts()).toEqual([]);
});

test('stopping answers everything immediately: sent writes have an unknown outcome, and the rest did not run', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  w.lead(1, 1, 1);
  const sink = new RecordingSink();
  node.submit(sink, 1, setCommand('a', '1'));
  node.submit(sink, 2, getCommand('b'));
  node.submit(sink, 3, setCommand('a', '3'), 5000, 16383); // shard 2 has no leader
  node.dispatcher.stop();
  expect(sink.take().sort()).toEqual(['1: OUTCOME_UNKNOWN', '2: UNAVAILABLE', '3: UNAVAILABLE']);
  node.submit(sink, 4, setCommand('a', '4'));
  w.run(20);
  expect(sink.take()).toEqual(['4: UNAVAILABLE']);
  while (node.replica(1).handed.length > 0) node.replica(1).ok();
  w.run(6000);
  expect(sink.lines).toEqual([]);
});

test('a sink may submit the next command from its reply callback', () => {
  const w = new GatewayWorld(1);
  const node = w.node(1);
  w.lead(1, 1, 1);
  const sink = new RecordingSink();
  let token = 1;
  sink.onLine = () => {
    if (token < 20) node.submit(sink, ++token, setCommand('a', String(token)));
  };
  node.submit(sink, 1, setCommand('a', '1'));
  while (node.replica(1).handed.length > 0) node.replica(1).ok();
  expect(sink.lines).toEqual(Array.from({ length: 20 }, (_, i) => `${i + 1}: ok`));
});

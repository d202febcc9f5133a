/**
 * A shard's key changes come from its current leader. Each change is delivered once, and gaps are detected using only
 * the changes' versions.
 */
import { beforeEach, expect, test } from 'vitest';
import { BusTopic, Interests } from '../../../../src/cluster/bus/cluster-bus.js';
import { KeyChanges } from '../../../../src/cluster/bus/key-changes.js';
import { ByteWriter, HISTORY_TERMS } from '../../../../src/foundation/base/index.js';
import { EventKind, EventName } from '../../../../src/shard/kv/index.js';
import { LoopWorld } from '../../../support/loop/world.js';
import { FakeBuses } from '../../server/api/resp/fake-bus.js';
import { FakeDirectory } from '../../server/api/resp/fake-directory.js';

const SHARD = 1;

let buses: FakeBuses;
let world: LoopWorld;
let changes: KeyChanges;
let heard: string[];
let directory: FakeDirectory;
let isHeard: boolean;

beforeEach(() => {
  buses = new FakeBuses();
  world = new LoopWorld();
  directory = new FakeDirectory(1, 1);
  heard = [];
  isHeard = true;
  const bus = buses.bus(1);
  buses.bus(2);
  const interests = new Interests(bus, world.timers);
  changes = new KeyChanges({ bus, interests, directory, timers: world.timers, isHeard: () => isHeard });
  const listener = {
    onKeyChange: (_kind: EventKind, database: number, bytes: Uint8Array, start: number, end: number) =>
      void heard.push(`${database}:${Buffer.from(bytes.subarray(start, end)).toString()}`),
    onChangesLost: () => void heard.push('lost'),
    onChangesSkipped: () => void heard.push('skipped'),
  };
  changes.rewind = (_shard, version) => void heard.push(`again from ${version}`);
  changes.listen(listener);
  changes.want(listener, () => undefined);
});

function start(from: number, newest: number, term = 1, isAnswer = false): void {
  const w = new ByteWriter();
  w.u32(SHARD);
  w.u64(from);
  w.u64(newest);
  w.u64(term);
  w.u8(Number(isAnswer));
  changes.take(BusTopic.keyChangesFrom, w.buffer, 0, w.length);
}

/** The change with version `n` modifies the key `n`. */
function send(from: number, to: number): void {
  const w = new ByteWriter();
  w.u32(SHARD);
  w.u64(from);
  for (let version = from + 1; version <= to; version++) {
    const key = String(version);
    w.u8(EventKind.set);
    w.u8(EventName.ofKind);
    w.u8(0);
    w.u16(key.length);
    w.bytes(Buffer.from(key));
  }
  changes.take(BusTopic.keyChanges, w.buffer, 0, w.length);
}

/** The notifications received since the last call. */
function news(): string[] {
  return heard.splice(0);
}

test('changes from before the node subscribed are not delivered', () => {
  start(5, 10);
  news();
  send(5, 12);
  expect(news()).toEqual(['0:11', '0:12']);
});

test('a new leader repeats what its predecessor sent, and no change is duplicated or lost', () => {
  start(10, 10);
  send(10, 13);
  news();
  start(8, 14);
  send(8, 15);
  expect(news()).toEqual(['0:14', '0:15']);
});

test('a missing change is detected, whether a leader starts too late or a message was lost', () => {
  start(10, 10);
  news();
  start(12, 12);
  world.run(1);
  expect(news()).toEqual(['lost', 'again from 10']);
  start(10, 12, 1, true);
  send(10, 12);
  send(14, 15);
  world.run(1);
  expect(news()).toEqual(['0:11', '0:12', 'lost', 'again from 12']);
  start(15, 15, 1, true);
  send(15, 16);
  expect(news()).toEqual(['lost', 'skipped', '0:16']);
});

test("a leader that hasn't applied all changes yet causes neither a gap nor duplicates", () => {
  start(10, 20);
  news();
  start(12, 15, 2);
  send(12, 21);
  expect(news()).toEqual(['0:21']);
});

test('a position that arrives after new subscribers have stopped waiting for it may hide changes', () => {
  world.run(4_000);
  news();
  start(10, 10);
  expect(news()).toEqual(['lost', 'skipped']);
});

test('a slot migration counts as neither a change nor a gap, although versions jump', () => {
  start(10, 10);
  news();
  const w = new ByteWriter();
  w.u32(SHARD);
  w.u64(10);
  for (const byte of [EventKind.slotMigration, EventName.ofKind, 0]) w.u8(byte);
  w.u16(8);
  w.u64(500);
  changes.take(BusTopic.keyChanges, w.buffer, 0, w.length);
  send(500, 501);
  expect(news()).toEqual(['0:501']);
});

test('a shard that was recovered without its last changes starts over', () => {
  start(10, 10);
  send(10, 20);
  news();
  start(15, 15, HISTORY_TERMS);
  expect(news()).toEqual(['lost', 'skipped']);
  send(15, 16);
  expect(news()).toEqual(['0:16']);
});

test('while the leader is unknown, silent or out of reach, its changes count as lost once a second', () => {
  directory.leaders.set(SHARD, 2);
  world.run(3_500);
  expect(news()).toEqual([]);
  isHeard = false;
  world.run(1_000);
  expect(news()).toEqual(['lost']);
  isHeard = true;
  directory.leaders.set(SHARD, 0);
  world.run(1_000);
  expect(news()).toEqual(['lost']);
  directory.leaders.set(SHARD, 2);
  buses.cut(2);
  expect(news()).toEqual(['lost']);
  world.run(3_000);
  expect(news()).toEqual(['lost', 'lost', 'lost']);
});

/** The list of events: its bounds, repeated batches, its place in snapshots, and its bytes. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { ByteReader, ByteWriter, ENTRY_VERSION } from '../../../../src/foundation/base/index.js';
import { decodeEventBatch, type EventBatch } from '../../../../src/cluster/meta/events.js';
import {
  encodeBootstrap,
  encodeEventBatch,
  encodeRecordEvents,
  encodeSetting,
  EventList,
  EVENTS_MAX,
  eventText,
  MetaMachine,
  type NewEvent,
} from '../../../../src/cluster/meta/index.js';
import { selectEvents } from '../../../../src/server/monitor/event-log.js';
import { makeState } from '../../../support/loop/meta.js';

const GOLDEN = JSON.parse(
  readFileSync(new URL('../../../golden/events-v1.json', import.meta.url), 'utf8'),
) as {
  recordEvents: string;
  eventList: string;
};

const event = (kind: string): NewEvent => ({ atMs: 2 ** 40, kind, node: 2, shard: 3, count: 4, text: 'é' });
const batch = (bootNumber: number, sequence: number, sender = 1): EventBatch => {
  return { sender, bootNumber, sequence, events: [event('alert')] };
};

function apply(machine: MetaMachine, command: Uint8Array): void {
  const w = new ByteWriter();
  w.u8(ENTRY_VERSION);
  w.u64(1);
  w.u32(1);
  w.u32(command.length);
  w.bytes(command);
  machine.apply(1, 1, w.take(), null);
}

function machineOf(...batches: EventBatch[]): MetaMachine {
  const machine = new MetaMachine(() => undefined);
  apply(machine, encodeBootstrap(makeState(3)));
  for (const each of batches) apply(machine, encodeRecordEvents(encodeEventBatch(each)));
  return machine;
}

it('a flood of one kind of event does not evict other kinds', () => {
  const list = new EventList();
  list.add(event('node_down'));
  for (let i = 0; i < 2 * EVENTS_MAX; i++) list.add(event('election'));
  expect(list.all).toHaveLength(EVENTS_MAX);
  expect([list.all[0]?.kind, list.all[1]?.id]).toEqual(['node_down', EVENTS_MAX + 3]);
});

it('a batch counts once, even after a snapshot, and creates no new map', () => {
  const machine = machineOf(batch(1, 1), batch(1, 1), batch(2, 1), batch(1, 2), batch(1, 1, 99));
  expect(machine.events.all.map(({ kind }) => kind)).toEqual(['cluster_created', 'alert', 'alert']);
  expect(machine.state).toEqual(machineOf().state);
  expect(machine.stateHash()).not.toBe(machineOf().stateHash());

  const copy = new MetaMachine(() => undefined);
  const [source, loader] = [machine.snapshot(), copy.loader()];
  for (let chunk = source.next(1); chunk !== null; chunk = source.next(1)) loader.push(chunk);
  loader.finish();
  apply(copy, encodeRecordEvents(encodeEventBatch(batch(2, 1))));
  expect([copy.events.all, copy.stateHash()]).toEqual([machine.events.all, machine.stateHash()]);
});

it('backups, restores and followers keep their state in settings, and only notable changes become events', () => {
  const machine = machineOf();
  for (const [name, value] of [
    ['backup:last', '{"target":"s3://secret"}'],
    ['restore:state', '{"shardsDone":0}'],
    ['restore:state', '{"shardsDone":1}'],
    ['restore:state', '{"endedBy":"a"}'],
    ['restore:state', '{"shardsDone":0}'],
    ['readOnly.copiedUpTo', '2026-01-01T00:00:00Z'],
  ] as const)
    apply(machine, encodeSetting(name, value));
  const texts = machine.events.all.slice(1).map(({ text }) => text);
  expect(texts).toEqual(['a backup finished', 'a restore started', 'the restore ended', 'a restore started']);
});

it('a malformed batch adds nothing', () => {
  const malformed = { ...batch(1, 1), events: [event('alert'), event('<script>')] };
  expect(machineOf(malformed).events.lastId).toBe(1);
});

it('a text is truncated and sanitized so that the meta group accepts it', () => {
  const text = eventText(`\x1bx${'😀'.repeat(200)}`);
  expect(text).toMatch(/^\?x(😀)+\?…$/u);
  expect(machineOf({ ...batch(1, 1), events: [{ ...event('alert'), text }] }).events.lastId).toBe(2);
});

it('a watcher gets every event once, page by page', () => {
  const list = new EventList();
  for (const kind of ['move', 'alert', 'move', 'move', 'alert']) list.add(event(kind));
  const page = (afterId: number, isStale = false): [number[], number] => {
    const request = { afterId, sinceMs: 0, limit: 1, kinds: ['move'], forwarded: false };
    const { events, lastId } = selectEvents(list, request, isStale);
    return [events.map(({ id }) => id), lastId];
  };
  expect([page(0), page(1), page(3), page(5)]).toEqual([
    [[4], 4],
    [[3], 3],
    [[4], 5],
    [[], 5],
  ]);
  expect([page(9, true), page(9)]).toEqual([
    [[], 9],
    [[], 5],
  ]);
});

it('is encoded as in the golden file', () => {
  const list = new EventList();
  list.addBatch(batch(5, 6), new Set([1]));
  expect(encodeRecordEvents(encodeEventBatch(batch(5, 6))).toHex()).toBe(GOLDEN.recordEvents);
  expect(list.encode().toHex()).toBe(GOLDEN.eventList);
  expect(decodeEventBatch(new ByteReader(Uint8Array.fromHex(GOLDEN.recordEvents), 1))).toEqual(batch(5, 6));
  expect(EventList.decode(Uint8Array.fromHex(GOLDEN.eventList)).all).toEqual(list.all);
});

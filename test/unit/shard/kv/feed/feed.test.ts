/** Which events the state machine adds to its change feed, and what readers get at each position. */
import { describe, expect, test } from 'vitest';
import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import {
  encodeEvict,
  EventKind,
  FEED_START,
  FeedEvents,
  NO_FEED,
  type FeedLimits,
  type FeedPosition,
  type FeedResult,
  type Kv,
} from '../../../../../src/shard/kv/index.js';
import { Item } from '../../../../../src/shard/store/index.js';
import { chunksOf, cmd, encodeEntry, KvDriver, latin1, loadedFrom, encodeDue } from '../kv-driver.js';

const KIND_NAMES = Object.fromEntries(Object.entries(EventKind).map(([name, kind]) => [kind, name]));
const FEED: FeedLimits = { bytesMax: 64 * 1024, eventsMax: 1000 };

function read(kv: Kv, from: FeedPosition, bytesMax = 1 << 20): { reply: FeedResult; told: string[] } {
  const out = new ByteWriter();
  const reply = kv.feed.read(from, bytesMax, out);
  const events = new FeedEvents().reset(out.buffer, 0, out.length);
  const told: string[] = [];
  while (events.next()) {
    const key = latin1(events.keyBytes.subarray(events.keyStart, events.keyEnd));
    told.push(`${events.version} ${KIND_NAMES[events.kind]} ${key}`.trimEnd());
  }
  return { reply, told };
}

/** All events after a position. */
function toldSince(kv: Kv, from: FeedPosition): string[] {
  const { reply, told } = read(kv, from);
  expect(reply.kind).toBe(told.length > 0 ? 'changes' : 'end');
  return told;
}

describe('events', () => {
  test('every change of an item has one event with its version, and a command that changes nothing has none', () => {
    const d = new KvDriver();
    d.apply(cmd.set('a', '1'), cmd.mset([['b', '2'], ['c', '3']])); // prettier-ignore
    d.apply(
      cmd.incrby('a', 1n),
      cmd.append('b', 'x'),
      cmd.incrByFloat('c', '0.5'),
      cmd.setRange('b', 0, 'y'),
    );
    expect(toldSince(d.kv, FEED_START)).toEqual([
      '1 set a',
      '2 set b',
      '3 set c',
      '4 set a',
      '5 set b',
      '6 set c',
      '7 set b',
    ]);
    let before = d.kv.feed.newest;
    d.apply(
      cmd.expire('a', { px: 100 }),
      cmd.persist('a'),
      cmd.getEx('a', { px: 50 }),
      cmd.expire('b', { px: 0 }),
      cmd.set('c', 'z', { pxAt: 1 }),
    );
    expect(toldSince(d.kv, before)).toEqual([
      '8 expiry a',
      '9 expiry a',
      '10 expiry a',
      '11 deleted b',
      '12 deleted c',
    ]);
    before = d.kv.feed.newest;
    d.apply(
      cmd.incrby('a', 2n ** 63n - 1n),
      cmd.persist('absent'),
      cmd.many('del', ['b', 'c']),
      cmd.cas('a', 99, 'no'),
      cmd.cad('b', 0),
      cmd.setRange('a', 0, ''),
      cmd.get('a'),
      cmd.mark(),
    );
    expect(toldSince(d.kv, before)).toEqual([]);
    d.apply(cmd.cas('a', 10, 'yes'), cmd.set('b', 'b'), cmd.getDel('b'), cmd.cad('a', 13), cmd.flush());
    expect(toldSince(d.kv, before)).toEqual([
      '13 set a',
      '14 set b',
      '15 deleted b',
      '16 deleted a',
      '17 flushed',
    ]);
    expect(d.kv.feed.version).toBe(d.kv.lastVersion);
  });

  test('a reaped item has an event of kind expired, and one that was overwritten before has none', () => {
    const d = new KvDriver();
    d.apply(cmd.set('dead', '1', { px: 10 }), cmd.set('again', '2', { px: 10 }));
    const w = new ByteWriter();
    d.nowMs += 20;
    expect(encodeDue(d.kv, d.nowMs, 10, w)).toBe(2);
    const from = d.kv.feed.newest;
    // The key has expired and counts as absent. A write to it has an event, but its expiry doesn't.
    d.apply(cmd.many('del', ['dead']), cmd.set('again', '3'), w.take());
    expect(toldSince(d.kv, from)).toEqual(['3 set again', '4 expired dead']);
  });

  test('an evicted item has an event, and one that has another version by then has none', () => {
    const d = new KvDriver();
    d.apply(cmd.set('a', '1'), cmd.set('b', '2'));
    const names = ['a', 'b'].map((key, i) => {
      const item = new Item();
      const out = new ByteWriter();
      d.kv.feed.read(FEED_START, 1 << 20, out);
      const events = new FeedEvents().reset(out.view());
      for (let left = i + 1; left > 0; left--) events.next();
      expect(d.kv.itemOf(events.hash, events.version, item)).toBe(true);
      expect(latin1(item.keyBytes.subarray(item.keyStart, item.keyEnd))).toBe(key);
      return { hash: events.hash, version: events.version };
    });
    const w = new ByteWriter();
    encodeEvict(w, names);
    const from = d.kv.feed.newest;
    d.apply(cmd.set('b', '3'), w.take());
    expect(toldSince(d.kv, from)).toEqual(['3 set b', '4 evicted a']);
    expect(d.kv.itemOf(names[1]?.hash as number, 2, new Item())).toBe(false);
  });

  test('a write that is retried in its session has one event', () => {
    const d = new KvDriver();
    const write = cmd.inSession(cmd.incrby('n', 1n), { sequence: 1 });
    d.apply(write);
    d.apply(write, write);
    expect(toldSince(d.kv, FEED_START)).toEqual(['1 set n']);
  });
});

describe('positions', () => {
  test('a reader can stop anywhere, also inside an entry, and continue there', () => {
    const d = new KvDriver();
    for (let i = 0; i < 3; i++) d.apply(...['x', 'y', 'z'].map((key) => cmd.set(`${key}${i}`, 'v')));
    const oneEvent = 17 + 2;
    let from = FEED_START;
    const seen: string[] = [];
    const wholes: boolean[] = [];
    for (;;) {
      const { reply, told } = read(d.kv, from, oneEvent);
      if (reply.kind === 'end') break;
      if (reply.kind !== 'changes') throw new Error(reply.kind);
      expect(told).toHaveLength(1);
      seen.push(...told);
      wholes.push(reply.isWhole);
      from = reply.next;
      expect(from.index).toBe(Math.ceil(from.version / 3));
    }
    expect(seen).toEqual(toldSince(d.kv, FEED_START));
    expect(wholes).toEqual([false, false, true, false, false, true, false, false, true]);
    // A limit smaller than one event still returns one. A limit one byte short of three events returns two.
    expect(read(d.kv, FEED_START, 0).told).toHaveLength(1);
    expect(read(d.kv, FEED_START, 3 * oneEvent - 1).told).toHaveLength(2);
    expect(read(d.kv, FEED_START, 3 * oneEvent).told).toHaveLength(3);
  });

  test('a position after the last applied entry is from the future or from another history', () => {
    const d = new KvDriver();
    d.apply(cmd.set('a', '1'));
    d.kv.apply(2, 3, encodeEntry(d.nowMs, [cmd.set('b', '2')]), null);
    const kinds = (positions: FeedPosition[]): string[] => positions.map((p) => d.kv.feed.read(p, 100, new ByteWriter()).kind); // prettier-ignore
    expect(
      kinds([
        { index: 3, term: 3, version: 2 },
        { index: 3, term: 4, version: 9 },
      ]),
    ).toEqual(['ahead', 'ahead']);
    expect(
      kinds([
        { index: 3, term: 2, version: 3 }, // a term 2 entry can't follow a term 3 entry
        { index: 3, term: 3, version: 1 }, // versions don't go back
        { index: 2, term: 2, version: 2 }, // belongs to a lost entry
        { index: 1, term: 1, version: 2 }, // event 2 belongs to entry 2
        { index: 2, term: 3, version: 1 }, // entry 2 begins with event 2
        { index: 2, term: 3, version: 3 },
        { index: 0, term: 0, version: 1 },
      ]),
    ).toEqual(Array(7).fill('other_history'));
    expect(
      kinds([
        { index: 1, term: 1, version: 1 },
        { index: 2, term: 3, version: 2 },
      ]),
    ).toEqual(['changes', 'end']);
  });

  test('positions advance with entries that change nothing, and stay valid after them', () => {
    const d = new KvDriver();
    d.apply(cmd.set('a', '1'));
    const before = d.kv.feed.newest;
    d.apply();
    d.kv.apply(3, 1, new Uint8Array(0), null);
    d.kv.feed.advance(4, 2); // a membership change
    expect(read(d.kv, before).reply).toEqual({ kind: 'end', next: { index: 4, term: 2, version: 1 } });
    d.kv.apply(5, 2, encodeEntry(d.nowMs, [cmd.set('b', '2')]), null);
    for (const [index, term] of [
      [1, 1],
      [2, 1],
      [3, 1],
      [4, 2],
    ] as const)
      // prettier-ignore
      expect(read(d.kv, { index, term, version: 1 }).told).toEqual(['2 set b']);
  });

  test('after a snapshot the feed begins at its entry, and versions continue', () => {
    const d = new KvDriver();
    for (let i = 0; i < 5; i++) d.apply(cmd.set(`k${i}`, 'v'));
    const at = d.kv.feed.newest;
    const other = loadedFrom(chunksOf(d.kv));
    other.feed.restartAt(5, 1);
    expect(other.feed.oldest).toEqual(at);
    expect(read(other, { index: 4, term: 1, version: 4 }).reply).toEqual({
      kind: 'too_old',
      oldest: at,
      newest: at,
    });
    d.apply(cmd.set('k6', 'v'));
    other.apply(6, 1, d.log[5] as Uint8Array, null);
    expect(toldSince(other, at)).toEqual(['6 set k6']);
    expect(toldSince(d.kv, at)).toEqual(['6 set k6']);
  });
});

describe('the window', () => {
  test('reports a position as too old once its next event was dropped, and never skips events', () => {
    const d = new KvDriver({ feed: { bytesMax: 1 << 20, eventsMax: 10 } });
    for (let i = 1; i <= 25; i++) d.apply(cmd.set('a', `${i}`));
    expect(d.kv.feed.oldest).toEqual({ index: 15, term: 1, version: 15 });
    expect(read(d.kv, { index: 14, term: 1, version: 14 }).reply).toEqual({
      kind: 'too_old',
      oldest: { index: 15, term: 1, version: 15 },
      newest: { index: 25, term: 1, version: 25 },
    });
    expect(toldSince(d.kv, { index: 15, term: 1, version: 15 })).toHaveLength(10);
    expect(read(d.kv, FEED_START).reply.kind).toBe('too_old');
  });

  test('can begin inside an entry', () => {
    const d = new KvDriver({ feed: { bytesMax: 1 << 20, eventsMax: 10 } });
    const keys = Array.from({ length: 15 }, (_, i) => `k${i}`);
    d.apply(...keys.map((key) => cmd.set(key, 'v')));
    expect(d.kv.feed.oldest).toEqual({ index: 1, term: 1, version: 5 });
    expect(read(d.kv, FEED_START).reply.kind).toBe('too_old');
    expect(read(d.kv, { index: 1, term: 1, version: 4 }).reply.kind).toBe('too_old');
    expect(toldSince(d.kv, { index: 1, term: 1, version: 5 })).toHaveLength(10);
    expect(toldSince(d.kv, { index: 1, term: 1, version: 14 })).toEqual(['15 set k14']);
  });

  test('never exceeds its byte limit, whatever the keys', () => {
    const d = new KvDriver({ feed: { bytesMax: 8192, eventsMax: 1000 } });
    for (let round = 0; round < 400; round++) {
      const key = `${round}`.padStart((round * 37) % 700, 'k');
      d.apply(cmd.set(key, 'v'));
      const { feed } = d.kv;
      const before = { index: round, term: Math.min(round, 1), version: round };
      expect(feed.memoryBytes).toBeLessThanOrEqual(8192);
      expect(feed.eventCount).toBeGreaterThan(0);
      // The newest event is intact, even if its key wraps around the end of the ring.
      expect(toldSince(d.kv, before)).toEqual([`${round + 1} set ${key}`]);
      expect(toldSince(d.kv, feed.oldest)).toHaveLength(feed.eventCount);
    }
  });

  test('a key that is too long for it empties it, and it begins after that event', () => {
    const d = new KvDriver({ feed: { bytesMax: 2048, eventsMax: 16 } });
    d.apply(cmd.set('a', '1'));
    const before = d.kv.feed.newest;
    d.apply(cmd.set('b', '2'), cmd.set('k'.repeat(5000), 'v'), cmd.set('c', '3'));
    expect(read(d.kv, before).reply.kind).toBe('too_old');
    expect(d.kv.feed.oldest).toEqual({ index: 2, term: 1, version: 3 });
    expect(toldSince(d.kv, d.kv.feed.oldest)).toEqual(['4 set c']);
  });

  test('with a limit of 0 no event is kept, and every position but the last is too old', () => {
    const d = new KvDriver({ feed: NO_FEED });
    d.apply(cmd.set('a', '1'), cmd.set('b', '2'));
    expect(d.kv.feed.memoryBytes).toBe(0);
    expect(read(d.kv, FEED_START).reply.kind).toBe('too_old');
    expect(read(d.kv, d.kv.feed.newest).reply.kind).toBe('end');
  });

  test('changes of term do not accumulate without writes', () => {
    const d = new KvDriver({ feed: FEED });
    d.apply(cmd.set('a', '1'));
    const before = d.kv.feed.newest;
    for (let term = 2; term <= 60; term++) d.kv.apply(term, term, new Uint8Array(0), null);
    expect(read(d.kv, before).reply.kind).toBe('end');
    for (let term = 61; term <= 300; term++) d.kv.apply(term, term, new Uint8Array(0), null);
    expect(read(d.kv, before).reply.kind).toBe('too_old');
    const { oldest } = d.kv.feed;
    expect(oldest.term).toBe(oldest.index);
    expect(300 - oldest.index).toBeGreaterThanOrEqual(60);
    expect(300 - oldest.index).toBeLessThan(70);
    expect(read(d.kv, oldest).reply.kind).toBe('end');
  });

  test('an index far after the oldest event empties it', () => {
    const d = new KvDriver({ feed: FEED });
    d.apply(cmd.set('a', '1'));
    const before = d.kv.feed.newest;
    d.kv.apply(2 ** 32 - 1, 1, encodeEntry(d.nowMs, [cmd.set('b', '2')]), null);
    expect(toldSince(d.kv, before)).toEqual(['2 set b']);
    d.kv.apply(2 ** 33, 1, encodeEntry(d.nowMs, [cmd.set('c', '3')]), null);
    expect(read(d.kv, before).reply.kind).toBe('too_old');
    const { reply, told } = read(d.kv, d.kv.feed.oldest);
    expect(told).toEqual(['3 set c']);
    expect(reply).toMatchObject({ next: { index: 2 ** 33 } });
  });

  test('its memory is freed when its state machine is closed', () => {
    const d = new KvDriver({ feed: FEED });
    d.apply(cmd.set('a', '1'));
    expect(d.kv.feed.memoryBytes).toBeGreaterThan(0);
    d.kv.close();
    expect(d.kv.feed.memoryBytes).toBe(0);
  });
});

test('a window that is resized keeps its newest events, and stays within its new limit', () => {
  const d = new KvDriver({ feed: { bytesMax: 4096, eventsMax: 1000 } });
  let version = 0;
  const keyOf = (n: number): string => `key-${n}`.padEnd(10 + (n % 23), '.');
  for (const bytesMax of [4096, 1500, 300, 8192, 2000]) {
    d.kv.feed.resize({ bytesMax, eventsMax: 1000 });
    for (const writes of [0, 301]) {
      for (let i = 0; i < writes; i++) d.apply(cmd.set(keyOf(++version), 'v'));
      const { oldest, memoryBytes, eventCount } = d.kv.feed;
      const numbers = Array.from({ length: eventCount }, (_, i) => version - eventCount + i + 1);
      expect(toldSince(d.kv, oldest)).toEqual(numbers.map((n) => `${n} set ${keyOf(n)}`));
      expect(memoryBytes).toBeLessThanOrEqual(bytesMax);
    }
    expect(d.kv.feed.eventCount).toBeGreaterThan(bytesMax / 64);
  }
});

/** After a lost majority, a shard deliberately drops its sessions and feed positions. */
import { expect, test } from 'vitest';
import { ByteWriter, HISTORY_TERMS } from '../../../../../src/foundation/base/index.js';
import { createKv, encodeRecovered, type Kv } from '../../../../../src/shard/kv/index.js';
import { KvError, SESSION_LIFETIME_MS, Tag } from '../../../../../src/shard/protocol/index.js';
import { cmd, encodeEntry } from '../kv-driver.js';

const NOW_MS = 1_700_000_000_000;
const HOUR_MS = 3_600_000;
const OPTIONS = { hashSeed: 5, valueBytesMax: 1024, firstSlot: 0, lastSlot: 16_383 };

function recovered(sessionClockMs = NOW_MS): Uint8Array {
  const w = new ByteWriter();
  encodeRecovered(w, sessionClockMs);
  return w.take();
}

/** An INCR of the key in a session that was granted at `grantedMs`. */
function incr(session: number, grantedMs: number, sequence = 1): Uint8Array {
  const fields = { session, grantedMs, owner: 5, sequence, lowestPending: 1 };
  return cmd.inSession(cmd.incrby('n', 1n), fields);
}

/** Returns the result's bytes. */
function apply(kv: Kv, index: number, term: number, nowMs: number, command: Uint8Array): number[] {
  let reply: number[] = [];
  kv.apply(index, term, encodeEntry(nowMs, [command]), {
    onResult: (_, bytes, start, end) => void (reply = [...bytes.slice(start, end)]),
  });
  return reply;
}

function copyOf(kv: Kv): Kv {
  const copy = createKv(OPTIONS);
  const loader = copy.loader();
  const source = kv.snapshot();
  for (let chunk = source.next(64); chunk !== null; chunk = source.next(64)) loader.push(chunk);
  loader.finish();
  return copy;
}

const EXPIRED = [Tag.error, KvError.sessionExpired];
const one = [Tag.int, 0, 0, 0, 0, 0, 0, 0, 1];
const two = [Tag.int, 0, 0, 0, 0, 0, 0, 0, 2];

test('all sessions from before the recovery are rejected, even after a snapshot; new ones are accepted', () => {
  const kv = createKv(OPTIONS);
  expect(apply(kv, 1, 1, NOW_MS, incr(9, NOW_MS))).toEqual(one);
  expect(apply(kv, 2, 1, NOW_MS, incr(9, NOW_MS))).toEqual(one);
  apply(kv, 3, 1000, NOW_MS + 1000, recovered(NOW_MS + 1000));
  for (const shard of [kv, copyOf(kv)]) {
    expect(apply(shard, 4, 1000, NOW_MS + 1000, incr(9, NOW_MS))).toEqual(EXPIRED);
    expect(apply(shard, 5, 1000, NOW_MS + 1000, incr(8, NOW_MS + 900))).toEqual(EXPIRED);
    expect(apply(shard, 6, 1000, NOW_MS + 9000, incr(9, NOW_MS + 8000 + SESSION_LIFETIME_MS))).toEqual(two);
    expect(apply(shard, 7, 1000, NOW_MS + 9000, incr(9, NOW_MS + 8000 + SESSION_LIFETIME_MS))).toEqual(two);
  }
  expect(copyOf(kv).stateHash()).toBe(kv.stateHash());
});

test("a retry doesn't run again after a recovery if a fast clock granted its session", () => {
  const kv = createKv(OPTIONS);
  expect(apply(kv, 1, 1, NOW_MS, incr(9, NOW_MS + HOUR_MS))).toEqual(one);
  apply(kv, 2, 1000, NOW_MS, recovered());
  expect(apply(kv, 3, 1000, NOW_MS, incr(9, NOW_MS + HOUR_MS))).toEqual(EXPIRED);
  expect(apply(kv, 4, 1000, NOW_MS, incr(8, NOW_MS + HOUR_MS + 1))).toEqual(two);
});

test('the snapshot loads after a recovery that drops its own session', () => {
  const kv = createKv(OPTIONS);
  apply(kv, 1, 1, NOW_MS, cmd.inSession(recovered(), { grantedMs: NOW_MS, sequence: 1 }));
  expect(copyOf(kv).stateHash()).toBe(kv.stateHash());
});

test("a recovery goes by the session clock, which may be far ahead of the shard's time", () => {
  const kv = createKv(OPTIONS);
  apply(kv, 1, 1, NOW_MS, recovered(NOW_MS + HOUR_MS));
  expect(apply(kv, 2, 1, NOW_MS, incr(9, NOW_MS + HOUR_MS))).toEqual(EXPIRED);
  expect(apply(kv, 3, 1, NOW_MS, incr(9, kv.sessionClockMs))).toEqual(one);
});

test('every feed reader must reload the whole state, whatever its position', () => {
  const kv = createKv(OPTIONS);
  apply(kv, 1, 1, NOW_MS, cmd.set('a', '1'));
  const common = kv.feed.newest;
  // The lost majority had two more entries in the same term.
  const lost = { index: 3, term: 1, version: 3 };
  const beyond = { index: 9, term: 1, version: 9 };
  apply(kv, 2, 1000, NOW_MS, recovered());
  apply(kv, 3, 1000, NOW_MS, cmd.set('a', '2'));
  const out = new ByteWriter();
  expect(kv.feed.read(common, 1024, out)).toMatchObject({ kind: 'too_old' });
  for (const position of [lost, beyond])
    expect(kv.feed.read(position, 1024, out)).toMatchObject({ kind: 'other_history' });
  expect(kv.feed.read({ index: 2, term: 1000, version: 1 }, 1024, out)).toMatchObject({ kind: 'changes' });
});

test('the first timestamped entry of each history skips versions, with or without a snapshot in between', () => {
  const kv = createKv(OPTIONS);
  apply(kv, 1, 1, NOW_MS, cmd.set('a', '1'));
  kv.apply(2, HISTORY_TERMS, new Uint8Array(0), null);
  for (const shard of [copyOf(kv), kv]) {
    apply(shard, 3, HISTORY_TERMS, NOW_MS + 5, cmd.set('a', '2'));
    expect(shard.lastVersion).toBe((NOW_MS + 5) * 1000 + 1);
  }
  for (const shard of [copyOf(kv), kv]) {
    expect(shard.stateHash()).toBe(kv.stateHash());
    apply(shard, 4, HISTORY_TERMS + 1, NOW_MS + 5, cmd.set('a', '3'));
    expect(shard.lastVersion).toBe((NOW_MS + 5) * 1000 + 2);
    // The clock hasn't passed the last version, so it says nothing about the versions that were lost.
    apply(shard, 5, 2 * HISTORY_TERMS, NOW_MS, cmd.set('a', '4'));
    expect(shard.lastVersion).toBe((NOW_MS + 5) * 1000 + 1e9 + 3);
  }
});

/** A write that is retried in its session gets its original reply and changes nothing. Sessions use bounded memory. */
import { describe, expect, it, vi } from 'vitest';
import { ByteReader, ByteWriter, copyBytes } from '../../../../../src/foundation/base/index.js';
import {
  COMMAND_HEADER_BYTES,
  putSessionFields,
} from '../../../../../src/shard/protocol/command-encoding.js';
import { SessionKind } from '../../../../../src/shard/protocol/index.js';
import { SESSION_WINDOW } from '../../../../../src/shard/kv/index.js';
import { Sessions } from '../../../../../src/shard/kv/sessions/sessions.js';
import { chunksOf, cmd, KvDriver, loadedFrom, applyTo, encodeEntry } from '../kv-driver.js';

const incr = (sequence: number, lowestPending = 1, key = 'n'): Uint8Array =>
  cmd.inSession(cmd.incrby(key, 1n), { sequence, lowestPending });
const value = (d: KvDriver, key = 'n'): unknown => d.read(cmd.get(key));
const figures = (d: KvDriver): { sessions: number; sessionDuplicates: number } => {
  const { sessions, sessionDuplicates } = d.kv.figures();
  return { sessions, sessionDuplicates };
};

describe('a retried write', () => {
  it('gets the reply of the first attempt, and changes nothing', () => {
    const d = new KvDriver();
    expect(d.run(incr(1))).toBe(1n);
    expect(d.run(incr(2))).toBe(2n);
    const before = d.kv.stateHash();
    expect(d.run(incr(1))).toBe(1n);
    expect(d.run(incr(2))).toBe(2n);
    expect(d.kv.stateHash()).toBe(before);
    expect(value(d)).toBe('$2');
    expect(figures(d)).toEqual({ sessions: 1, sessionDuplicates: 2 });
  });

  it('is recognized within one entry too, and its reply has the key’s version of the first attempt', () => {
    const d = new KvDriver();
    const cas = cmd.inSession(cmd.cas('k', 0, 'mine'), { sequence: 1 });
    expect(d.apply(cas, cas, cmd.set('k', 'other'), cas)).toEqual([[1n, 1n], [1n, 1n], 'OK', [1n, 1n]]);
    expect(value(d, 'k')).toBe('$other');
  });

  it('gets the same error again, whatever the key’s value is by now', () => {
    const d = new KvDriver();
    d.run(cmd.set('n', 'text'));
    expect(d.run(incr(1))).toBe('-notInteger');
    d.run(cmd.set('n', '5'));
    expect(d.run(incr(1))).toBe('-notInteger');
    expect(value(d)).toBe('$5');
  });

  it('gets the version with its reply if it asked for that', () => {
    const d = new KvDriver();
    const versioned = cmd.inSession(cmd.versioned(cmd.incrby('n', 3n)), { sequence: 1 });
    expect(d.run(versioned)).toEqual([3n, 1n]);
    expect(d.run(versioned)).toEqual([3n, 1n]);
  });

  it.each([26, 27, 1000])('gets the %i-byte value that it removed', (length) => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v'.repeat(length)));
    const getDel = cmd.inSession(cmd.getDel('k'), { sequence: 1 });
    expect(d.run(getDel)).toBe('$' + 'v'.repeat(length));
    d.run(cmd.set('k', 'new'));
    expect(d.run(getDel)).toBe('$' + 'v'.repeat(length));
    expect(value(d, 'k')).toBe('$new');
  });

  it('counts as a new write in another session', () => {
    const d = new KvDriver();
    const other = { session: 78, sequence: 1 };
    expect(d.run(incr(1))).toBe(1n);
    expect(d.run(cmd.inSession(cmd.incrby('n', 1n), other))).toBe(2n);
    expect(figures(d).sessions).toBe(2);
  });
});

describe('sequences', () => {
  it('with 5, 6 and 7 in flight, 5 is lost and retried much later: each is applied once', () => {
    const d = new KvDriver();
    for (const sequence of [6, 7]) d.run(incr(sequence, 5));
    for (let sequence = 8; sequence < 8 + SESSION_WINDOW - 3; sequence++) d.run(incr(sequence, 5));
    expect(value(d)).toBe(`$${SESSION_WINDOW - 1}`);
    expect(d.run(incr(5, 5))).toBe(BigInt(SESSION_WINDOW));
    expect(d.run(incr(5, 5))).toBe(BigInt(SESSION_WINDOW));
    expect(d.run(incr(6, 5))).toBe(1n);
    expect(d.run(incr(7, 5))).toBe(2n);
    expect(value(d)).toBe(`$${SESSION_WINDOW}`);
  });

  it('a full window rejects new writes, accepts retries, and moves on as replies are acknowledged', () => {
    const d = new KvDriver();
    for (let sequence = 1; sequence <= SESSION_WINDOW; sequence++) d.run(incr(sequence));
    const before = d.kv.stateHash();
    expect(d.run(incr(SESSION_WINDOW + 1))).toBe('-sessionsFull');
    expect(d.kv.stateHash()).toBe(before);
    expect(d.run(incr(1))).toBe(1n);
    expect(d.run(incr(SESSION_WINDOW + 1, 2))).toBe(BigInt(SESSION_WINDOW + 1));
  });

  it('below the lowest pending one are rejected, even on their first attempt', () => {
    const d = new KvDriver();
    d.run(incr(1));
    d.run(incr(5, 4));
    expect(d.run(incr(1))).toBe('-sequenceAcknowledged');
    expect(d.run(incr(3))).toBe('-sequenceAcknowledged');
    expect(d.run(incr(4))).toBe(3n);
    expect(value(d)).toBe('$3');
  });

  it.each([
    ['no session', { session: 0, sequence: 1 }],
    ['no sequence', { sequence: 0, lowestPending: 0 }],
    ['a lowest pending sequence above their own', { sequence: 3, lowestPending: 4 }],
  ])('with %s are malformed', (_what, fields) => {
    const d = new KvDriver();
    expect(d.run(cmd.inSession(cmd.incrby('n', 1n), fields))).toBe('-malformed');
    expect(value(d)).toBe(null);
  });

  it('of a read are ignored', () => {
    const d = new KvDriver();
    d.run(cmd.set('n', '1'));
    const read = cmd.inSession(cmd.get('n'), { sequence: 1 });
    expect(d.run(read)).toBe('$1');
    d.run(cmd.set('n', '2'));
    expect(d.run(read)).toBe('$2');
    expect(d.read(read)).toBe('$2');
    expect(figures(d).sessions).toBe(0);
  });
});

describe('a session', () => {
  it('expires after ten minutes, and then rejects the retry', () => {
    const d = new KvDriver();
    for (; d.nowMs <= 1_600_000; d.nowMs += 30_000) expect(d.run(incr(1))).toBe(1n);
    expect([d.run(incr(1)), d.run(incr(2))]).toEqual(['-sessionExpired', '-sessionExpired']);
    expect([value(d), figures(d).sessions]).toEqual(['$1', 0]);
    d.kv = loadedFrom(chunksOf(d.kv));
    expect(d.run(incr(1))).toBe('-sessionExpired');
  });

  it.each([1, 2 ** 45])(
    "opens with the grant time %i, and survives a step of the log's time",
    (grantedMs) => {
      const d = new KvDriver();
      const write = cmd.inSession(cmd.incrby('n', 1n), { sequence: 1, grantedMs });
      expect(d.run(write)).toBe(1n);
      d.nowMs += 86_400_000;
      expect(d.run(write)).toBe(1n);
    },
  );

  it('survives FLUSHALL', () => {
    const d = new KvDriver();
    d.run(incr(1));
    d.run(cmd.flush());
    expect(d.run(incr(1))).toBe(1n);
    expect(value(d)).toBe(null);
  });

  it('is denied to a second client that picked the same number', () => {
    const d = new KvDriver();
    d.run(incr(1));
    const twin = cmd.inSession(cmd.incrby('n', 1n), { sequence: 1, grantedMs: 1_000_001 });
    expect(d.run(twin)).toBe('-sessionExpired');
    expect(d.run(incr(1))).toBe(1n);
  });
});

describe('a snapshot', () => {
  function busy(): KvDriver {
    const d = new KvDriver();
    for (let session = 1; session <= 300; session++) {
      for (let sequence = 1; sequence <= 1 + (session % 40); sequence++) {
        const lowestPending = Math.max(1, sequence - (session % 9));
        d.run(cmd.inSession(cmd.incrby(`n${session % 7}`, 1n), { session, sequence, lowestPending }));
      }
    }
    return d;
  }

  it('contains the sessions: a write that is retried after a restore is not applied twice', () => {
    const d = busy();
    const last = cmd.inSession(cmd.incrby('n4', 1n), { session: 39, sequence: 40, lowestPending: 37 });
    const reply = d.run(last);
    const restored = loadedFrom(chunksOf(d.kv));
    expect(restored.stateHash()).toBe(d.kv.stateHash());
    expect(restored.figures().sessions).toBe(300);
    expect(applyTo(restored, encodeEntry(d.nowMs, [last]), d.log.length + 1)).toEqual([reply]);
    expect(restored.stateHash()).toBe(d.kv.stateHash());
  });

  it('has the sessions as they were when it started, although they keep changing', () => {
    const d = busy();
    const hash = d.kv.stateHash();
    const source = d.kv.snapshot();
    const chunks: Uint8Array[] = [];
    for (let chunk = source.next(100); chunk !== null; chunk = source.next(100)) {
      chunks.push(copyBytes(chunk));
      d.run(cmd.inSession(cmd.incrby('n1', 1n), { session: 1, sequence: 50 + chunks.length }));
    }
    expect(loadedFrom(chunks).stateHash()).toBe(hash);
  });

  it('with a missing, repeated or changed session is rejected', () => {
    const chunks = chunksOf(busy().kv);
    const at = chunks.findIndex((chunk) => chunk[0] === 3);
    expect(at).toBe(2);
    const sessions = chunks[at] as Uint8Array;
    expect(() => loadedFrom(chunks.filter((_, i) => i !== at))).toThrow('sessions are not those');
    expect(() => loadedFrom(chunks.flatMap((chunk, i) => (i === at ? [chunk, chunk] : [chunk])))).toThrow(
      'invalid session',
    );
    const changed = sessions.slice();
    changed[changed.length - 1] = (changed[changed.length - 1] as number) ^ 1;
    expect(() => loadedFrom(chunks.map((chunk, i) => (i === at ? changed : chunk)))).toThrow(RangeError);
    expect(() => loadedFrom([...chunks, sessions])).toThrow('sessions come after items');
  });
});

describe('the hash of the floors', () => {
  it('is computed once per tick, and not for every entry', () => {
    const d = new KvDriver();
    d.run(incr(1));
    const encodeFloors = vi.spyOn(Sessions.prototype, 'encodeFloors');
    for (let sequence = 2; sequence <= 101; sequence++) {
      d.nowMs += 100;
      d.run(incr(sequence, sequence));
    }
    expect(encodeFloors).toHaveBeenCalledTimes(2);
    encodeFloors.mockRestore();
  });

  it('follows every change', () => {
    const grant = (session: number) => ({ session, grantedMs: 100 * session, owner: 1 });
    const changes: ((sessions: Sessions) => void)[] = [
      (sessions) => sessions.add(SessionKind.client, grant(2)),
      (sessions) => sessions.onTime(1, 5_001),
      (sessions) => sessions.raiseOwnerFloor(SessionKind.client, grant(1)),
      (sessions) => sessions.expireUpTo(50),
      (sessions) => sessions.restoreFloors(new ByteReader(new Uint8Array(32))),
    ];
    const hashed = new Sessions();
    for (const [i, change] of changes.entries()) {
      hashed.sums();
      change(hashed);
      const unhashed = new Sessions();
      for (const earlier of changes.slice(0, i + 1)) earlier(unhashed);
      expect(hashed.sums()).toEqual(unhashed.sums());
    }
  });
});

describe('the slots for replies', () => {
  /** Each session fills its window, and then confirms all replies. Returns a function that measures their memory. */
  function fillAndConfirm(sessions: Sessions, count: number): () => number {
    const w = new ByteWriter();
    for (let session = 1; session <= count; session++) {
      for (let sequence = 1; sequence <= SESSION_WINDOW + 1; sequence++) {
        const lowestPending = sequence > SESSION_WINDOW ? sequence : 1;
        putSessionFields(w, 0, { session, grantedMs: 1, owner: 1, sequence, lowestPending });
        expect(sessions.admit(new ByteReader(w.buffer, COMMAND_HEADER_BYTES), w)).toBe(true);
        sessions.storeAdmitted(w.buffer, 0, 1);
      }
    }
    return () => [...sessions.values()].reduce((sum, { heldBytes }) => sum + heldBytes, 0);
  }

  it('are kept for the next round trip, and freed by the next sweep', () => {
    const sessions = new Sessions();
    const heldBytes = fillAndConfirm(sessions, 1);
    expect(heldBytes()).toBeGreaterThan(32 * SESSION_WINDOW);
    sessions.onTime(1, 5_001);
    expect(heldBytes()).toBeLessThan(1024);
  });

  it('are freed at once when there are many sessions', () => {
    expect(fillAndConfirm(new Sessions(), 64)()).toBeLessThan(1024 * 1024);
  });
});

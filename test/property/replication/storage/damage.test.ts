/**
 * Corrupts the key or the value of every record in a node's state and entries. Either the node refuses to start,
 * or every replica that isn't suspect has exactly its previous data. Corrupt data is never trusted, and a voting
 * replica never lacks data.
 */
import { describe, expect, it } from 'vitest';
import { Prng } from '../../../../src/foundation/base/index.js';
import {
  NODE_GROUP,
  readRecordKey,
  RecordKind,
  type RecordKey,
} from '../../../../src/replication/codec/index.js';
import type { LogStore, RecoveredGroup } from '../../../../src/replication/storage/index.js';
import {
  CONFIGURATION,
  fetchAll,
  generationsOf,
  makeEntry,
  STORE,
  StorageWorld,
  tamper,
  textOf,
} from '../../../unit/replication/storage/harness.js';

const GROUPS = 3;
/** The pseudo record kind for a pack. */
const PACK = -1;

/** Creates three groups in different states, a tombstone and node values, and drains everything. */
function makeNode(): StorageWorld {
  const world = new StorageWorld(1);
  world.logSizes = { ...world.logSizes, journalBytes: 32 * 1024 };
  const log = world.open();
  for (let group = 1; group <= GROUPS; group++) log.createGroup(group, 10 * group, CONFIGURATION);
  log.putNodeValue('instance', Uint8Array.of(1, 2, 3));
  log.putNodeValue('member', Uint8Array.of(4, 5, 6));
  world.flush(log);
  for (let index = 1; index <= 6; index++) {
    for (let group = 1; group <= GROUPS; group++) {
      log.append(group, [makeEntry(index, group)]);
      log.saveHardState(group, { term: group, vote: 2, commit: index - 1 });
    }
    world.flush(log);
  }
  log.saveCheckpoint(2, { index: 2, term: 2, file: '2-2.ckpt' });
  log.saveCheckpoint(2, { index: 4, term: 2, file: '4-2.ckpt' });
  log.truncatePrefix(2, 2, 2);
  log.createGroup(9, 91, CONFIGURATION);
  log.removeGroup(9);
  world.flush(log);
  world.drain();
  return world;
}

function flipped(bytes: Uint8Array, bit: number): Uint8Array {
  const copy = bytes.slice();
  copy[bit >> 3] = (copy[bit >> 3] as number) ^ (1 << (bit & 7));
  return copy;
}

/** Describes, as text, the state that a replica needs for Raft's guarantees. */
function describeGroup(world: StorageWorld, log: LogStore, group: RecoveredGroup): string {
  const { replica, hardState, configuration, truncatedIndex, truncatedTerm, lastIndex } = group;
  const entries = fetchAll(world, log, group.group, truncatedIndex + 1, lastIndex + 1).map(
    (entry) => `${entry.index}/${entry.term} ${textOf(entry)}`,
  );
  return JSON.stringify([replica, hardState, configuration, truncatedIndex, truncatedTerm, entries]);
}

interface Found {
  readonly groups: ReadonlyMap<number, string>;
  readonly values: string;
  readonly tombstones: string;
}

function describeNode(world: StorageWorld, log: LogStore): Found {
  const groups = log.recovered.groups.filter((group) => group.suspect === null);
  for (const group of groups) {
    if (group.truncatedIndex > 0) expect(group.checkpoints.length).toBeGreaterThan(0);
  }
  return {
    groups: new Map(groups.map((group) => [group.group, describeGroup(world, log, group)])),
    values: JSON.stringify([...log.recovered.values]),
    tombstones: JSON.stringify([...log.recovered.tombstones]),
  };
}

/** Returns the number of suspect replicas, or 'rejected' if the node refuses to start. */
function check(world: StorageWorld, whole: Found, what: string): number | 'rejected' {
  const { error, value: log } = world.openOutcome();
  if (error !== null || log === null) {
    expect(['CORRUPT_NODE_RECORD'], what).toContain(error?.code);
    return 'rejected';
  }
  const found = describeNode(world, log);
  for (const [group, text] of found.groups) expect(text, what).toBe(whole.groups.get(group));
  const suspects = log.recovered.groups.filter((group) => group.suspect !== null);
  // A tombstone with a corrupt key may go unrecognized. In that case, the whole node must be suspect.
  expect(found.values, what).toBe(whole.values);
  if (suspects.length < GROUPS) expect(found.tombstones, what).toBe(whole.tombstones);
  // New replicas replace the suspect ones, and aren't affected by the earlier corruption.
  for (const { group, replica } of suspects) log.createGroup(group, replica + 1, CONFIGURATION);
  if (suspects.length > 0) {
    world.flush(log);
    world.settle();
    const next = world.reopen('kill');
    expect(
      next.recovered.groups.filter((group) => group.suspect !== null),
      what,
    ).toEqual([]);
  }
  const present = found.groups.size + suspects.length;
  expect(present, what).toBe(GROUPS);
  return suspects.length;
}

function nameOf(key: Uint8Array): string {
  const at: RecordKey = { group: 0, kind: 0, index: 0 };
  if (!readRecordKey(key, at)) return 'unreadable';
  return `${at.group === NODE_GROUP ? 'node' : at.group} kind ${at.kind} index ${at.index}`;
}

describe('a corrupt store', () => {
  const whole = (() => {
    const world = makeNode();
    world.endLife('kill');
    const log = world.open();
    return describeNode(world, log);
  })();
  const sample = makeNode();
  const records = [STORE, ...generationsOf(sample)].flatMap((path) =>
    sample.disk.storeRecords(path).map((record) => ({ path, ...record })),
  );

  it('a flipped bit in any record’s value is noticed, and makes the right replicas suspect', () => {
    const prng = new Prng(62);
    const outcomes = new Map<number, Set<number | 'rejected'>>();
    for (const { path, key, value } of records) {
      // The version, the CRC, and the fields.
      for (const bit of [prng.below(8), prng.between(8, 39), prng.between(40, value.length * 8 - 1)]) {
        const world = makeNode();
        tamper(world, path, (batch) => batch.put(key, flipped(value, bit)));
        const outcome = check(world, whole, `value of ${nameOf(key)}, bit ${bit}`);
        const kind = path === STORE ? (key[4] as number) : PACK;
        // The state's checksum covers the CRCs, so it can't identify which record is corrupt.
        if (path === STORE && bit >= 8 && bit < 40) {
          expect([GROUPS, 'rejected']).toContain(outcome);
          continue;
        }
        outcomes.set(kind, (outcomes.get(kind) ?? new Set()).add(outcome));
      }
    }
    const of = (kind: number): unknown[] => [...(outcomes.get(kind) ?? [])].sort();
    for (const kind of [
      RecordKind.replica,
      RecordKind.hardState,
      RecordKind.configuration,
      RecordKind.truncation,
      RecordKind.run,
      PACK,
    ]) {
      expect([kind, of(kind)]).toEqual([kind, [1]]); // the replica it belongs to
    }
    expect(of(RecordKind.checkpoint)).toEqual([0]); // the other checkpoint record is used
    expect(of(RecordKind.tombstone)).toEqual(['rejected']);
    expect(of(RecordKind.nodeValue)).toEqual(['rejected']);
    expect(of(RecordKind.drainMark)).toEqual([GROUPS]);
  });

  it('after a flipped bit in any record’s key no replica misses data without being suspect', () => {
    const counts = { rejected: 0, suspect: 0, harmless: 0 };
    const prng = new Prng(63);
    for (const { path, key, value } of records) {
      const bits = new Set(Array.from({ length: 12 }, () => prng.below(key.length * 8)));
      // Flipping the lowest bits of the group, kind or index produces another plausible key.
      for (const bit of [24, 25, 32, 33, (key.length - 1) * 8, (key.length - 1) * 8 + 3]) bits.add(bit);
      for (const bit of bits) {
        const world = makeNode();
        tamper(world, path, (batch) => {
          batch.del(key);
          batch.put(flipped(key, bit), value);
        });
        const outcome = check(world, whole, `key of ${nameOf(key)}, bit ${bit}`);
        if (outcome === 'rejected') counts.rejected++;
        else if (outcome > 0) counts.suspect++;
        else counts.harmless++;
      }
    }
    expect(counts.harmless).toBe(0);
    expect(counts.suspect).toBeGreaterThan(200);
    expect(counts.rejected).toBeGreaterThan(50);
  });
});

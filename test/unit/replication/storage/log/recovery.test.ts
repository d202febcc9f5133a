/**
 * One test for each row of the table "Recovery outcomes" in docs/internals/formats.md. Titles start with the row's id.
 */
import { describe, expect, it } from 'vitest';
import { crc32 } from '../../../../../src/adapters/hashes.js';
import {
  JournalBatchWriter,
  NODE_GROUP,
  RecordKind,
  RecordWriter,
  readRecordKey,
  type RecordKey,
} from '../../../../../src/replication/codec/index.js';
import { encodeUtf8, must } from '../../../../../src/foundation/base/index.js';
import type { StoreBatch, StoreRecord } from '../../../../../src/foundation/ports/index.js';
import type { LogStore } from '../../../../../src/replication/storage/index.js';
import {
  CONFIGURATION,
  damageBatch,
  fetchAll,
  DIRECTORY,
  generationsOf,
  groupOf,
  JOURNAL,
  makeEntries,
  makeEntry,
  makeNode,
  STORE,
  StorageWorld,
  tamper,
} from '../harness.js';

const WATERMARK = `${DIRECTORY}/WATERMARK`;

/** A node with a batch per entry from 2 on, each with its hard state. Entry N is in batch N + 1. */
function makeBusyNode(world: StorageWorld, batches: number, groups = 2): LogStore {
  const log = makeNode(world, groups, 1);
  for (let i = 0; i < batches; i++) {
    for (let group = 1; group <= groups; group++) {
      log.append(group, [makeEntry(2 + i)]);
      log.saveHardState(group, { term: 1, vote: 2, commit: 1 + i });
    }
    world.flush(log);
  }
  return log;
}

function suspects(log: LogStore): (string | null)[] {
  return log.recovered.groups.map((group) => group.suspect);
}

function keyIs(group: number, kind: number, index: number): (key: Uint8Array) => boolean {
  const at: RecordKey = { group: 0, kind: 0, index: 0 };
  return (key) => readRecordKey(key, at) && at.group === group && at.kind === kind && at.index === index;
}

/** Drains the journal, so that the stores have everything, and kills the process. */
function drainAndKill(world: StorageWorld): void {
  world.drain();
  world.endLife('kill');
}

/** Flips a bit in the fields of a state record. */
function damageRecord(world: StorageWorld, pick: (key: Uint8Array) => boolean): void {
  const { key, value } = must(
    world.disk.storeRecords(STORE).find((record) => pick(record.key)),
    'record',
  );
  tamper(world, STORE, (batch) =>
    batch.put(
      key,
      value.map((byte, at) => (at === 5 ? byte ^ 1 : byte)),
    ),
  );
}

/** Two groups, each with the entries 1 to 5 in one pack, and 6 to 10 in another. */
function makeDrainedNode(world: StorageWorld): { log: LogStore; generation: string } {
  const log = makeNode(world, 2, 5);
  world.drain();
  for (const group of [1, 2]) log.append(group, makeEntries(6, 10));
  world.flush(log);
  world.drain();
  return { log, generation: generationsOf(world)[0] as string };
}

const isPack = (group: number, lastIndex: number) => (key: Uint8Array) =>
  key[7] === group && key[15] === lastIndex;
const lossOf = (batch: number, durable: number): string =>
  `log batch ${batch} is missing or corrupt, but batch ${durable} was durable`;

describe('recovery outcomes', () => {
  it('R1 killed at any point while the directory is being created: the next start continues, no replica is suspect', () => {
    for (let seed = 1; seed <= 60; seed++) {
      const world = new StorageWorld(seed);
      world.startOpen(() => undefined);
      world.loop.runUntil(world.loop.now() + seed * 0.15);
      const log = world.reopen(seed % 2 === 0 ? 'power' : 'kill');
      log.createGroup(1, 11, CONFIGURATION);
      world.flush(log);
      expect(suspects(world.reopen())).toEqual([null]);
    }
  });

  it('R1 a creation that was interrupted lost nothing, so the node may still bootstrap a cluster', () => {
    for (let seed = 1; seed <= 60; seed++) {
      const world = new StorageWorld(seed);
      world.startOpen(() => undefined);
      world.loop.runUntil(world.loop.now() + seed * 0.15);
      const log = world.reopen(seed % 2 === 0 ? 'power' : 'kill');
      expect(log.hasLostBatches).toBe(false);
      expect(log.diskFailures.recent(Infinity)).toEqual([]);
    }
  });

  it('R7 the loss of a batch covered by a synced watermark is detected at the next start, however soon the process exited', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 1);
    world.do((done) => log.syncWatermark(done));
    world.endLife('power');
    damageBatch(world, 2);
    const again = world.open();
    expect(again.hasLostBatches).toBe(true);
    expect(again.recovered.groups).toEqual([]);
    expect(again.mayHaveLost(1, 11)).toBe(true);
  });

  it('R2 R3 power lost before the fsync returned: the batch is complete or absent, no replica is suspect', () => {
    let present = 0;
    for (let seed = 1; seed <= 40; seed++) {
      const world = new StorageWorld(seed);
      const log = makeBusyNode(world, 3);
      log.append(1, [makeEntry(5)]);
      log.append(2, [makeEntry(5)]);
      log.flush(() => undefined);
      const again = world.reopen();
      expect(suspects(again)).toEqual([null, null]);
      const last = groupOf(again, 1).lastIndex;
      expect(groupOf(again, 2).lastIndex).toBe(last);
      expect([4, 5]).toContain(last);
      if (last === 5) present++;
    }
    expect(present).toBeGreaterThan(0);
    expect(present).toBeLessThan(40);
  });

  it('R4 power lost right after the fsync returned, watermark behind: nothing is lost, no replica is suspect', () => {
    for (let seed = 1; seed <= 20; seed++) {
      const world = new StorageWorld(seed);
      makeBusyNode(world, 5);
      const again = world.reopen(); // the last flush has just called back
      expect(suspects(again)).toEqual([null, null]);
      expect(groupOf(again, 1).lastIndex).toBe(6);
      expect(groupOf(again, 1).hardState).toEqual({ term: 1, vote: 2, commit: 5 });
    }
  });

  it('R5 one slot of the watermark is torn: the other one counts', () => {
    for (const at of [3, 4096 + 3]) {
      const world = new StorageWorld();
      makeBusyNode(world, 5);
      world.settle();
      world.endLife('power');
      expect(world.disk.corruptFile(WATERMARK, at)).toBe(true);
      const again = world.open();
      expect(suspects(again)).toEqual([null, null]);
      expect(groupOf(again, 1).lastIndex).toBe(6);
    }
  });

  it('R6 a batch in the middle of the journal is corrupt: every replica on the node is suspect', () => {
    const world = new StorageWorld();
    makeBusyNode(world, 30);
    world.settle();
    damageBatch(world, 13);
    const again = world.reopen('kill');
    expect(suspects(again)).toEqual(Array(2).fill(lossOf(13, 32)));
    // Entries after the gap are never returned.
    expect(groupOf(again, 1).lastIndex).toBe(11);
    expect(fetchAll(world, again, 1, 1, 12)).toHaveLength(11);
    expect(world.lines.filter((line) => line.event === 'replica is suspect')).toHaveLength(2);
  });

  it('R6 a later batch reveals the corruption even if the watermark is behind', () => {
    const world = new StorageWorld();
    makeBusyNode(world, 5);
    world.endLife('power');
    damageBatch(world, 6);
    expect(suspects(world.open())).toEqual(Array(2).fill(lossOf(6, 6)));
  });

  it.each(['lost', 'misdirected'] as const)(
    'R6 a write to the journal was %s: no replica misses it unnoticed',
    (kind) => {
      const world = new StorageWorld();
      const log = makeNode(world, 2, 1);
      world.disk.falsifyNext('journal', kind);
      for (const index of [2, 3]) {
        log.append(1, [makeEntry(index)]);
        world.flush(log);
      }
      const again = world.reopen('kill');
      // Recovery finds a batch wherever it is, so a misdirected one is lost only if it collides with another.
      if (kind === 'lost' || groupOf(again, 1).lastIndex < 3)
        expect(suspects(again)).toEqual(Array(2).fill(lossOf(3, 3)));
      else expect(groupOf(again, 1)).toMatchObject({ lastIndex: 3, suspect: null });
    },
  );

  it('R6 once batches are missing, any group may have had a replica here, so each group’s first new replica is rejected', () => {
    const world = new StorageWorld();
    makeBusyNode(world, 30);
    world.settle();
    damageBatch(world, 13);
    const again = world.reopen('kill');
    expect([again.mayHaveLost(9, 3), again.mayHaveLost(9, 4)]).toEqual([true, true]);
    again.rejectLostReplica(9, 3);
    world.flush(again);
    const third = world.reopen();
    expect([third.mayHaveLost(9, 3), third.mayHaveLost(9, 4), third.mayHaveLost(8, 1)]).toEqual([
      true,
      false,
      true,
    ]);
  });

  it('R7 the end of the log is gone although its fsync had returned: every replica is suspect', () => {
    const world = new StorageWorld();
    makeBusyNode(world, 30);
    world.settle();
    damageBatch(world, 32);
    const again = world.reopen('kill');
    expect(suspects(again)).toEqual(Array(2).fill(lossOf(32, 32)));
  });

  it('R8 the corrupt batch contained only a vote: every replica is suspect', () => {
    const world = new StorageWorld();
    const log = makeBusyNode(world, 5);
    log.saveHardState(1, { term: 2, vote: 3, commit: 5 });
    world.flush(log);
    log.append(2, [makeEntry(7)]);
    world.flush(log);
    world.settle();
    damageBatch(world, 8);
    const again = world.reopen('kill');
    expect(suspects(again)).toEqual(Array(2).fill(lossOf(8, 9)));
    expect(groupOf(again, 1).hardState.term).toBe(1);
  });

  it('R9 a corrupt entry: its replica is suspect, its log is truncated before the pack, and the others continue', () => {
    const world = new StorageWorld();
    const { generation } = makeDrainedNode(world);
    world.endLife('kill');
    world.disk.flipStoredValue(generation, isPack(1, 10));
    const again = world.open();
    expect(suspects(again)).toEqual(['log entry 6 is missing or corrupt', null]);
    expect(groupOf(again, 1).lastIndex).toBe(5);
    expect(groupOf(again, 2).lastIndex).toBe(10);
    expect(world.counter('log_corrupt_records_total')).toBe(1);
    expect(fetchAll(world, again, 1, 1, 6)).toHaveLength(5);
    // The truncated entries don't come back.
    again.append(1, [makeEntry(6, 1)]);
    world.flush(again);
    expect(groupOf(world.reopen(), 1)).toMatchObject({
      lastIndex: 6,
      suspect: 'log entry 6 is missing or corrupt',
    });
  });

  it('R9 reading a corrupt entry at runtime returns an error, never an entry', () => {
    const world = new StorageWorld();
    const { log, generation } = makeDrainedNode(world);
    world.disk.flipStoredValue(generation, isPack(1, 10));
    const { error, value } = world.outcome((done) => log.fetch(1, 7, 9, 1000, done));
    expect(error?.code).toBe('CORRUPT_ENTRY');
    expect(value).toBeNull();
    expect(world.counter('log_corrupt_records_total')).toBe(1);
  });

  describe('R31 a corrupt entry that the newest checkpoint covers', () => {
    function restartWithDamage(checkpointIndex: number): { world: StorageWorld; log: LogStore } {
      const world = new StorageWorld();
      const { log, generation } = makeDrainedNode(world);
      log.saveCheckpoint(1, { index: checkpointIndex, term: 1, file: 'newest.ckpt' });
      world.flush(log);
      world.endLife('kill');
      world.disk.flipStoredValue(generation, isPack(1, 5));
      return { world, log: world.open() };
    }

    it('is not read at the start, and is an error when it is read', () => {
      const { world, log } = restartWithDamage(5);
      expect(suspects(log)).toEqual([null, null]);
      expect(world.counter('log_corrupt_records_total')).toBe(0);
      expect(world.outcome((done) => log.fetch(1, 1, 9, 1000, done)).error?.code).toBe('CORRUPT_ENTRY');
      expect(fetchAll(world, log, 1, 6, 11)).toHaveLength(5);
    });

    it('is found at the start if its pack has a later entry', () => {
      expect(suspects(restartWithDamage(4).log)).toEqual(['log entry 5 is missing or corrupt', null]);
    });

    it.each<[string, (log: LogStore) => void]>([
      ['the checkpoint was dropped', (log) => log.dropCheckpoint(1, 'newest.ckpt')],
      ['the replica became suspect', (log) => log.saveSuspect(1, 'a reason')],
    ])('is found at the next start after %s', (_, change) => {
      const { world, log } = restartWithDamage(5);
      change(log);
      world.flush(log);
      const group = groupOf(world.reopen(), 1);
      expect(group.suspect).not.toBeNull();
      expect(group.lastIndex).toBe(0);
    });
  });

  it('the promise record survives a restart and a reload, and its replica is suspect if it is corrupt', () => {
    const world = new StorageWorld();
    const first = makeNode(world, 2, 3);
    first.savePromise(1, 1000);
    world.flush(first);
    const log = world.reopen('power');
    const { promiseMs, hardState, configuration } = groupOf(log, 1);
    expect([promiseMs, groupOf(log, 2).promiseMs]).toEqual([1000, undefined]);
    expect(log.reopen(1, hardState, configuration).promiseMs).toBe(1000);
    log.savePromise(1, 2000);
    expect(log.reopen(1, hardState, configuration).promiseMs).toBe(2000);
    world.flush(log);
    drainAndKill(world);
    damageRecord(world, keyIs(1, RecordKind.promise, 0));
    expect(suspects(world.open())).toEqual(['the promise record is corrupt', null]);
  });

  it('R10 a corrupt hard state: its replica is suspect, and its term is at least its log’s last term', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 2, 3);
    log.append(1, [makeEntry(4, 8)]);
    log.saveHardState(1, { term: 8, vote: 3, commit: 3 });
    world.flush(log);
    drainAndKill(world);
    damageRecord(world, keyIs(1, RecordKind.hardState, 0));
    const again = world.open();
    expect(suspects(again)).toEqual(['the hard state (term and vote) is missing or corrupt', null]);
    expect(groupOf(again, 1).hardState).toEqual({ term: 8, vote: 0, commit: 0 });
  });

  it('R11 any other record of a group is corrupt: only that replica is suspect', () => {
    const rows: [number, string][] = [
      [RecordKind.replica, 'the replica id record is missing or corrupt'],
      [RecordKind.configuration, 'the configuration is missing or corrupt'],
      [RecordKind.run, 'the record for the log entries starting at 1 is corrupt'],
      [RecordKind.truncation, 'the truncation point is missing or corrupt'],
    ];
    for (const [kind, reason] of rows) {
      const world = new StorageWorld();
      makeNode(world, 2, 3);
      drainAndKill(world);
      damageRecord(world, keyIs(1, kind, kind === RecordKind.run ? 1 : 0));
      expect(suspects(world.open())).toEqual([reason, null]);
      world.endLife('power');
      expect(suspects(world.open())).toEqual([reason, null]);
    }
  });

  it('R11 a replica with a corrupt id is suspect, and is not mistaken for its removed predecessor', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 3);
    log.removeGroup(1);
    log.createGroup(1, 12, CONFIGURATION);
    world.flush(log);
    world.drain();
    damageRecord(world, keyIs(1, RecordKind.replica, 0));
    expect(suspects(world.open())).toEqual(['the replica id record is missing or corrupt']);
    const again = world.reopen();
    again.removeGroup(1);
    world.flush(again);
    expect(world.reopen().tombstoneOf(1)).toBe(11);
  });

  it('R12 entries are missing from their generation, or terms decrease: that replica is suspect', () => {
    const world = new StorageWorld();
    const { log, generation } = makeDrainedNode(world);
    log.append(2, [makeEntry(11, 0)]);
    world.flush(log);
    tamper(world, generation, (batch) =>
      batch.del(world.disk.storeKeys(generation).find(isPack(1, 5)) as Uint8Array),
    );
    expect(suspects(world.open())).toEqual([
      'log entry 1 is missing or corrupt',
      'the term decreases from 1 to 0 at log entry 11',
    ]);
  });

  it('R12 a generation is gone: the replicas with entries in it are suspect', () => {
    const world = new StorageWorld();
    const { log, generation } = makeDrainedNode(world);
    log.createGroup(2, 99, CONFIGURATION);
    world.flush(log);
    world.endLife('kill');
    world.do((done) => world.ports.files.removeDirectory(generation, done));
    expect(suspects(world.open())).toEqual(['log entry 1 is missing or corrupt', null]);
  });

  it('R13 the log ends before its commit index, or has a later term than the hard state: suspect', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 2, 8);
    log.saveHardState(1, { term: 1, vote: 0, commit: 9 });
    log.saveHardState(2, { term: 0, vote: 0, commit: 0 });
    world.flush(log);
    expect(suspects(world.reopen())).toEqual([
      'the log ends at 8, but 9 was committed',
      'the stored term is 0, but the log reached term 1',
    ]);
  });

  it('a stored term that no election can have reached: suspect, and it starts in the term of its log', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 2, 9);
    log.saveHardState(1, { term: 2 ** 53 - 1, vote: 3, commit: 9 });
    world.flush(log);
    const again = world.reopen('kill');
    expect(suspects(again)).toEqual([expect.stringContaining('is implausibly far ahead'), null]);
    expect(groupOf(again, 1).hardState).toEqual({ term: 1, vote: 0, commit: 9 });
    // Later updates don't make the replica trusted again.
    again.saveHardState(1, { term: 2, vote: 0, commit: 9 });
    world.flush(again);
    expect(suspects(world.reopen('kill'))[0]).toContain('is implausibly far ahead');
  });

  it('R14 no checkpoint reaches the truncation point: suspect, but not if only one of two pointers is corrupt', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 9);
    log.saveCheckpoint(1, { index: 4, term: 1, file: '4-1.ckpt' });
    log.saveCheckpoint(1, { index: 6, term: 1, file: '6-1.ckpt' });
    log.truncatePrefix(1, 4, 1);
    world.flush(log);
    drainAndKill(world);
    damageRecord(world, keyIs(1, RecordKind.checkpoint, 1));
    const again = world.open();
    expect(suspects(again)).toEqual([null]);
    expect(groupOf(again, 1).checkpoints.map((pointer) => pointer.index)).toEqual([4]);
    world.endLife('kill');
    damageRecord(world, keyIs(1, RecordKind.checkpoint, 0));
    expect(suspects(world.open())).toEqual([
      'the log begins after 4, but no checkpoint covers the entries before that',
    ]);
  });

  it('R15 killed at any moment of an opening that finds a gap: the next one finds the suspects again', () => {
    for (let seed = 1; seed <= 60; seed++) {
      const world = new StorageWorld(seed);
      makeBusyNode(world, 12);
      world.settle();
      damageBatch(world, 7);
      world.endLife('kill');
      world.startOpen(() => undefined);
      world.loop.runUntil(world.loop.now() + seed * 0.05);
      const again = world.reopen(seed % 2 === 0 ? 'power' : 'kill');
      expect(suspects(again)).toHaveLength(2);
      for (const reason of suspects(again)) expect(reason).toContain('log batch 7 is missing');
    }
  });

  it('R16 the watermark is missing or both slots are corrupt: every replica is suspect', () => {
    const world = new StorageWorld();
    makeBusyNode(world, 5);
    world.settle();
    world.endLife('kill');
    world.disk.removeFile(WATERMARK);
    expect(suspects(world.open())).toEqual(Array(2).fill('the watermark file is missing'));

    const other = new StorageWorld();
    makeBusyNode(other, 5);
    other.settle();
    other.endLife('kill');
    other.disk.corruptFile(WATERMARK, 3);
    other.disk.corruptFile(WATERMARK, 4096 + 3);
    expect(suspects(other.open())).toEqual(Array(2).fill('the watermark file is corrupt'));
  });

  it('R16 the journal is missing or its header is corrupt: every replica is suspect, wherever the opening is killed', () => {
    for (let events = 0; events < 40; events++) {
      const world = new StorageWorld(events);
      makeNode(world);
      drainAndKill(world);
      if (events % 2 === 0) world.disk.removeFile(JOURNAL);
      else world.disk.corruptFile(JOURNAL, 7);
      world.startOpen(() => undefined);
      for (let i = 0; i < events; i++) world.loop.step();
      const log = world.reopen('kill');
      expect(suspects(log)).toEqual(Array(2).fill('the journal file is missing or corrupt'));
      // The new journal survives a power loss.
      log.createGroup(1, 99, CONFIGURATION);
      world.flush(log);
      expect(groupOf(world.reopen('power'), 1)).toMatchObject({ replica: 99, suspect: null });
    }
  });

  it('R17 the log was removed or replaced but the watermark exists: rejected, never started empty', () => {
    const world = new StorageWorld();
    makeBusyNode(world, 5);
    world.settle();
    world.endLife('kill');
    world.disk.removeStore(STORE);
    expect(world.openOutcome().error?.code).toBe('LOG_MISSING');
  });

  it('R18 a newer format is rejected with an error code, and nothing is written', () => {
    const world = new StorageWorld();
    makeNode(world, 1, 1);
    world.endLife('kill');
    const write = (text: string): void => {
      const files = world.disk.files(world.owner);
      world.do((done) =>
        files.open(`${DIRECTORY}/FORMAT`, 'create', (error, file) => {
          if (error || !file) return done(error);
          file.write(0, encodeUtf8(text), done);
        }),
      );
    };
    write('quorate format 26\n');
    const writes = world.disk.storeWrites;
    const { error } = world.openOutcome();
    expect(error?.code).toBe('NEWER_FORMAT');
    expect(error?.message).toContain('format 25');
    expect(world.disk.storeWrites).toBe(writes);
    write('something else\n');
    expect(world.openOutcome().error?.code).toBe('UNKNOWN_FORMAT');
  });

  it('R19 a suspect replica stays suspect over restarts; a fresh replica in its place is not', () => {
    const world = new StorageWorld();
    makeBusyNode(world, 12);
    world.settle();
    damageBatch(world, 7);
    let log = world.reopen('kill');
    for (let i = 0; i < 3; i++) {
      expect(suspects(log).filter((reason) => reason !== null)).toHaveLength(2);
      log = world.reopen(i % 2 === 0 ? 'power' : 'kill');
    }
    log.createGroup(1, 77, CONFIGURATION);
    world.flush(log);
    world.settle();
    const last = world.reopen();
    expect(groupOf(last, 1)).toMatchObject({ replica: 77, suspect: null });
    expect(groupOf(last, 2).suspect).not.toBeNull();
  });

  it('R20 a corrupt node record is rejected with an error code', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 1);
    log.putNodeValue('identity', Uint8Array.of(7));
    world.flush(log);
    drainAndKill(world);
    damageRecord(world, (key) => key[0] === 0xff && key[4] === RecordKind.nodeValue);
    const { error } = world.openOutcome();
    expect(error?.code).toBe('CORRUPT_NODE_RECORD');
    expect(error?.message).toContain('identity');
  });

  it('R21 LevelDB dropped a drain from the middle of the state: every replica is suspect, and nothing counts as committed', () => {
    const world = new StorageWorld();
    const log = makeBusyNode(world, 5);
    world.drain();
    log.saveHardState(1, { term: 2, vote: 3, commit: 5 });
    world.flush(log);
    world.drain();
    log.append(2, [makeEntry(7)]);
    world.flush(log);
    drainAndKill(world);
    world.disk.flipStoreBit(STORE, 2, 1);
    for (let start = 0; start < 2; start++) {
      const again = world.reopen();
      expect(suspects(again)).toEqual(Array(2).fill("records are missing from the log's state store"));
      expect(groupOf(again, 1).hardState.commit).toBe(0);
    }
  });

  it('R21 the drain mark is corrupt: every replica is suspect, and stale batches restore no old value', () => {
    const world = new StorageWorld();
    let log = makeBusyNode(world, 5);
    log.putNodeValue('fence', Uint8Array.of(1));
    world.flush(log);
    // Each start writes from the beginning of the journal, so the third start overwrites the newer value but not the
    // older one.
    for (const name of ['fence', 'other']) {
      log = world.reopen();
      log.putNodeValue(name, Uint8Array.of(2));
      world.flush(log);
    }
    drainAndKill(world);
    damageRecord(world, keyIs(NODE_GROUP, RecordKind.drainMark, 0));
    const again = world.open();
    expect(suspects(again)).toEqual([expect.any(String), expect.any(String)]);
    expect(again.recovered.values.get('fence')).toEqual(Uint8Array.of(2));
  });

  it('R22 a removed replica never comes back, even if a batch before its removal is corrupt', () => {
    const world = new StorageWorld();
    const log = makeBusyNode(world, 3);
    log.removeGroup(1);
    world.flush(log);
    damageBatch(world, 4);
    const again = world.reopen();
    expect(again.recovered.groups.map((group) => group.group)).toEqual([2]);
    expect(again.recovered.tombstones.get(1)).toBe(11);
    expect(() => again.createGroup(1, 11, CONFIGURATION)).toThrow(/cannot be recreated/);
  });

  it('R23 a record with a corrupt key could belong to any replica, so every replica is suspect, once', () => {
    for (const byte of [3, 4, 12]) {
      const world = new StorageWorld();
      makeNode(world, 3, 3);
      world.drain();
      const { key, value } = world.disk
        .storeRecords(STORE)
        .find((each) => keyIs(1, RecordKind.run, 1)(each.key)) as StoreRecord;
      tamper(world, STORE, (batch) => {
        batch.put(
          key.map((each, at) => (at === byte ? each ^ 1 : each)),
          value,
        );
        batch.del(key);
      });
      const log = world.open();
      expect(suspects(log)).toEqual(Array(3).fill("records are missing from the log's state store"));
      for (let group = 1; group <= 3; group++) log.createGroup(group, 90 + group, CONFIGURATION);
      world.flush(log);
      world.settle();
      expect(suspects(world.reopen())).toEqual([null, null, null]);
    }
  });

  it('R24 a corrupt tombstone, or a record with an unreadable key, is rejected with an error code', () => {
    const damage: ((batch: StoreBatch) => void)[] = [
      (batch) => {
        const writer = new RecordWriter(crc32);
        writer.tombstone(7, 70);
        batch.put(writer.key, writer.value.slice().fill(9, 6));
      },
      (batch) => batch.put(Uint8Array.of(0, 0, 0, 1, 16), Uint8Array.of(1, 2, 3)),
    ];
    const names = ['tombstone of group 7', 'unreadable key'];
    for (const [i, change] of damage.entries()) {
      const world = new StorageWorld();
      makeNode(world, 2, 3);
      tamper(world, STORE, change);
      const { error } = world.openOutcome();
      expect(error?.code).toBe('CORRUPT_NODE_RECORD');
      expect(error?.message).toContain(names[i]);
    }
  });

  it('R28 stale batches of an earlier start are skipped', () => {
    const world = new StorageWorld();
    makeBusyNode(world, 20, 1);
    const log = world.reopen();
    log.saveHardState(1, { term: 2, vote: 0, commit: 20 });
    log.append(1, [makeEntry(21, 2)]);
    world.flush(log);
    expect(groupOf(world.reopen(), 1)).toMatchObject({
      suspect: null,
      hardState: { term: 2 },
      termRuns: [{ term: 1 }, { index: 21, term: 2 }],
    });
  });

  it('R28 a client’s value that imitates a batch is not replayed', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 1);
    const forger = new JournalBatchWriter(Infinity);
    forger.clear(1);
    const forged = forger.finish({ salt: new Uint8Array(8), sectorBytes: 512, fileBytes: 0 }, 4, 3, crc32);
    // After the headers of the batch and the entry, the forged batch begins on a sector.
    const data = new Uint8Array(1024 - 58);
    data.set(forged, 512 - 58);
    log.append(1, [{ ...makeEntry(2), data }]);
    world.flush(log);
    expect(world.disk.fileBytes(JOURNAL)?.subarray(1536, 2048)).toEqual(forged);
    expect(groupOf(world.reopen(), 1)).toMatchObject({ lastIndex: 2, suspect: null });
  });

  it('R29 LevelDB dropped the last drain of the state, but the journal still has its batches: nothing is lost', () => {
    const world = new StorageWorld();
    makeBusyNode(world, 5);
    drainAndKill(world);
    world.disk.flipStoreBit(STORE, 1, 1);
    expect(groupOf(world.open(), 1)).toMatchObject({ lastIndex: 6, suspect: null });
  });

  it('R30 without fsync, a gap that no durable batch follows is a torn tail: the log ends before it', () => {
    const world = new StorageWorld();
    world.sync = false;
    makeBusyNode(world, 5);
    damageBatch(world, 5);
    const again = world.reopen('kill');
    expect([groupOf(again, 1).lastIndex, again.hasLostBatches]).toEqual([3, false]);
    again.append(1, [makeEntry(4)]);
    world.flush(again);
    expect(groupOf(world.reopen('kill'), 1).lastIndex).toBe(4);
  });

  it('repeated power loss under load: no replica is suspect, nothing acknowledged is missing', () => {
    for (let seed = 1; seed <= 25; seed++) {
      const world = new StorageWorld(seed);
      let log = makeNode(world, 3, 1);
      let acknowledged = 1;
      for (let round = 0; round < 6; round++) {
        let next = round === 0 ? 1 : groupOf(log, 1).lastIndex;
        const pump = (): void => {
          next++;
          const index = next;
          for (let group = 1; group <= 3; group++) log.append(group, [makeEntry(index)]);
          log.flush((error) => {
            if (error) throw error;
            acknowledged = index;
            pump();
          });
        };
        pump();
        world.loop.runUntil(world.loop.now() + 5 + seed);
        log = world.reopen();
        expect(suspects(log)).toEqual([null, null, null]);
        for (let group = 1; group <= 3; group++) {
          expect(groupOf(log, group).lastIndex).toBeGreaterThanOrEqual(acknowledged);
        }
      }
      expect(acknowledged).toBeGreaterThan(10);
    }
  });

  it('one group’s entries under another group’s key count as corruption, never as that group’s log', () => {
    const world = new StorageWorld();
    const { generation } = makeDrainedNode(world);
    const [first, second] = world.disk.storeRecords(generation) as [StoreRecord, StoreRecord];
    tamper(world, generation, (batch) => batch.put(second.key, first.value));
    expect(suspects(world.open())).toEqual([null, 'log entry 1 is missing or corrupt']);
  });

  it('two processes on one directory: the second one stops at once', () => {
    const world = new StorageWorld();
    makeNode(world, 1, 1);
    const first = world.owner;
    world.owner = world.loop.owner();
    expect(world.openOutcome().error?.code).toBe('LOCKED');
    world.owner = first;
  });
});

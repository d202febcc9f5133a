/**
 * The logs of all groups in one ordered store. Every change is added to the open batch; `flush` writes it, together
 * with the changes of all other groups (batch-writer.ts).
 *
 * Invariants:
 * - A batch that replaces the end of a log deletes all of it, and so does one that installs a snapshot: no deleted
 *   entry can come back.
 * - Truncated entries are hidden by the truncation point at once, and deleted in steps with later batches.
 */
import {
  assert,
  META_GROUP,
  type GroupId,
  type LogIndex,
  type ReplicaId,
  type Term,
} from '../../base/index.js';
import {
  ENTRY_RECORD_OVERHEAD_BYTES,
  PieceJoiner,
  readRecordKey,
  recordKey,
  RecordKind,
  RecordReader,
  type RecordKey,
  type RecordWriter,
} from '../../codec/index.js';
import type { Done, OrderedStore, StoreRecord } from '../../ports/index.js';
import {
  EntryKind,
  type Configuration,
  type Entry,
  type HardState,
  type SnapshotMeta,
} from '../../raft/index.js';
import type { CheckpointPointer, LogStore, RecoveredGroup, RecoveredNode, Successor } from '../api.js';
import { DiskFailures, VALUE_DISK } from '../disk-failures.js';
import { StorageError } from '../errors.js';
import {
  BatchWriter,
  logMetrics,
  type BatchWriterDeps,
  type LogMetrics,
  type OpenBatch,
} from './batch-writer.js';
import { EntrySizes, GroupLog, termRunsOf, type DeferredDeletes } from './log-state.js';
import { LostReplicas, VALUE_LOST } from './lost-replicas.js';
import { encodeUnsynced, powerLossOf, VALUE_UNSYNCED } from './power-loss.js';
import type { Watermark } from './watermark.js';

export interface LevelLogStoreDeps extends BatchWriterDeps {
  /** The machine's boot id; '' when it is unknown or not needed. */
  readonly bootId: string;
}

/** Records without which a replica can't be recovered, besides entries and checkpoints. */
const DESCRIBING_KINDS = [
  RecordKind.replica,
  RecordKind.hardState,
  RecordKind.configuration,
  RecordKind.truncation,
  RecordKind.suspect,
] as const;

export class LevelLogStore implements LogStore {
  readonly recovered: RecoveredNode;
  readonly diskFailures: DiskFailures;

  private readonly logs: Map<GroupId, GroupLog>;
  private readonly tombstones: Map<GroupId, ReplicaId>;
  private readonly lost: LostReplicas;
  private readonly reader: RecordReader;
  private readonly metrics: LogMetrics;

  private readonly writer: BatchWriter;
  private readonly batch: OpenBatch;
  private readonly records: RecordWriter;
  private readonly deferredDeletes: DeferredDeletes;

  constructor(private readonly deps: LevelLogStoreDeps) {
    const { recovery } = deps;
    this.recovered = recovery.node;
    this.logs = recovery.logs;
    this.tombstones = new Map(recovery.node.tombstones);
    this.lost = recovery.hasNewLoss
      ? LostReplicas.afterNewLoss()
      : LostReplicas.from(recovery.node.values.get(VALUE_LOST));
    this.diskFailures = DiskFailures.from(recovery.node.values.get(VALUE_DISK));
    this.reader = new RecordReader(deps.crc32);
    this.metrics = logMetrics(deps.metrics, deps.sync);
    this.metrics.damagedRecords.inc(recovery.damagedRecords);
    this.writer = new BatchWriter(deps, this.metrics);
    this.batch = this.writer.batch;
    this.records = this.batch.records;
    this.deferredDeletes = recovery.deferredDeletes;
  }

  // --- Opening ----------------------------------------------------------------------------------------------------

  /** The first batch: the conclusions of recovery become durable before anything acts on them. */
  openingBatch(): void {
    const { keysToDelete, newSuspects, hasNewLoss } = this.deps.recovery;
    for (const { group, reason } of newSuspects) {
      this.records.suspect(group, reason);
      this.batch.put();
    }
    if (hasNewLoss || newSuspects.some(({ reason }) => powerLossOf(reason) === null))
      this.recordDiskFailure();
    const { sync, bootId } = this.deps;
    if (!sync || this.recovered.values.has(VALUE_UNSYNCED))
      this.putNodeValue(VALUE_UNSYNCED, encodeUnsynced(sync ? '' : bootId));
    for (const key of keysToDelete) this.batch.del(key);
    if (hasNewLoss) this.putNodeValue(VALUE_LOST, this.lost.encode());
    this.batch.begin();
  }

  // --- Changes ----------------------------------------------------------------------------------------------------

  createGroup(group: GroupId, replica: ReplicaId, configuration: Configuration): void {
    const tombstone = this.tombstoneOf(group);
    assert(
      replica > tombstone,
      `group ${group}: replica ${replica} was removed (tombstone ${tombstone}) and never comes back`,
    );
    const old = this.logs.get(group);
    if (old) {
      assert(
        replica > old.replica,
        `group ${group}: replica ${replica} can't take the place of replica ${old.replica}`,
      );
      this.eraseForSuccessor(old);
    }
    // The group may still have entries of a replica that was removed lately.
    this.deferredDeletes.takeGroup(group, this.batch.delEntry);
    const log = new GroupLog(group, replica);
    this.logs.set(group, log);
    this.writer.onChanged(log, 1);
    this.records.replica(group, replica);
    this.batch.put();
    this.records.hardState(group, { term: 0, vote: 0, commit: 0 });
    this.batch.put();
    this.records.configuration(group, 0, configuration);
    this.batch.put();
    this.records.truncation(group, 0, 0);
    this.batch.put();
  }

  tombstoneOf(group: GroupId): ReplicaId {
    return this.tombstones.get(group) ?? 0;
  }

  get hasLostBatches(): boolean {
    return this.lost.isPossible;
  }

  mayHaveLost(group: GroupId, replica: ReplicaId): boolean {
    return this.lost.has(group, replica);
  }

  forgetLostReplicas(): void {
    if (this.lost.clear()) this.putNodeValue(VALUE_LOST, this.lost.encode());
  }

  refuseLostReplica(group: GroupId, replica: ReplicaId): void {
    if (this.lost.refuse(group, replica)) this.putNodeValue(VALUE_LOST, this.lost.encode());
  }

  removeGroup(group: GroupId): void {
    const log = this.logOf(group);
    this.tombstones.set(group, log.replica);
    this.records.tombstone(group, log.replica);
    this.batch.put();
    // Without these records recovery deletes the entries that are left.
    for (const kind of DESCRIBING_KINDS) this.batch.delRecord(group, kind, 0);
    for (let slot = 0; slot < log.checkpoints.length; slot++) {
      this.batch.delRecord(group, RecordKind.checkpoint, slot);
    }
    this.deferredDeletes.add(group, log.truncatedIndex + 1, log.lastIndex + 1);
    this.logs.delete(group);
  }

  succeed(
    group: GroupId,
    { replica, configuration, term, entries }: Successor,
    termAt: (index: LogIndex) => Term,
  ): RecoveredGroup | null {
    const log = this.logOf(group);
    assert(replica > log.replica, `group ${group}: replica ${replica} can't succeed replica ${log.replica}`);
    const { truncatedIndex, truncatedTerm, lastIndex } = log;
    const checkpoints = log.usableCheckpoints();
    if (truncatedIndex > 0 && checkpoints.length === 0) return null;
    const termRuns = termRunsOf(truncatedIndex, lastIndex, termAt);
    log.replica = replica;
    this.records.replica(group, replica);
    this.batch.put();
    // Writes every record that describes the group: those of a suspect replica may be damaged.
    this.records.truncation(group, truncatedIndex, truncatedTerm);
    this.batch.put();
    this.batch.delRecord(group, RecordKind.suspect, 0);
    this.append(
      group,
      entries.map((entry, i) => ({ ...entry, index: lastIndex + 1 + i, term })),
    );
    const commit = log.lastIndex;
    const hardState = { term, vote: 0, commit };
    this.saveHardState(group, hardState);
    this.saveConfiguration(group, commit, configuration);
    return {
      group,
      replica,
      hardState,
      configuration,
      configurationIndex: commit,
      truncatedIndex,
      truncatedTerm,
      lastIndex: commit,
      termRuns: [...termRuns, { index: lastIndex + 1, term }],
      checkpoints,
      suspect: null,
      logBytes: log.sizes.bytes,
    };
  }

  reopen(
    group: GroupId,
    hardState: HardState,
    configuration: Configuration,
    termAt: (index: LogIndex) => Term,
  ): RecoveredGroup {
    const log = this.logOf(group);
    const { replica, truncatedIndex, truncatedTerm, lastIndex } = log;
    this.saveHardState(group, hardState);
    return {
      group,
      replica,
      hardState,
      configuration,
      // Only a lower bound for the commit index, and the hard state is current.
      configurationIndex: 0,
      truncatedIndex,
      truncatedTerm,
      lastIndex,
      termRuns: termRunsOf(truncatedIndex, lastIndex, termAt),
      checkpoints: log.usableCheckpoints(),
      suspect: null,
      logBytes: log.sizes.bytes,
    };
  }

  append(group: GroupId, entries: readonly Entry[]): void {
    const first = entries[0];
    if (!first) return;
    const log = this.logOf(group);
    if (!(first.index > log.truncatedIndex && first.index <= log.lastIndex + 1))
      assert(
        false,
        `group ${group}: append at ${first.index}, log is (${log.truncatedIndex}, ${log.lastIndex}]`,
      );
    this.writer.onChanged(log, first.index);
    const replaced = log.lastIndex - first.index + 1;
    if (replaced > 0) log.sizes.dropLast(replaced);
    let index = first.index;
    let term = first.term;
    for (const entry of entries) {
      if (entry.index !== index || entry.term < term) {
        assert(
          false,
          `group ${group}: entry ${entry.index}/${entry.term} where ${index}/${term} or later belongs`,
        );
      }
      term = entry.term;
      this.batch.putEntry(group, entry);
      if (entry.kind !== EntryKind.normal) this.batch.mustSync = true;
      log.sizes.push(entry.data.length + ENTRY_RECORD_OVERHEAD_BYTES);
      index++;
    }
    // Entries after the new end are deleted with the same batch.
    for (let dead = index; dead <= log.lastIndex; dead++) this.batch.delEntry(group, dead);
    log.lastIndex = index - 1;
    // The meta group's entries are always fsynced.
    if (group === META_GROUP) this.batch.mustSync = true;
  }

  saveHardState(group: GroupId, hardState: HardState): void {
    const log = this.logOf(group);
    const { term, vote } = hardState;
    this.records.hardState(group, hardState);
    this.batch.putWrite();
    // A vote that is lost would be given twice; the commit index may be behind.
    if (term !== log.savedTerm || vote !== log.savedVote) this.batch.mustSync = true;
    log.savedTerm = term;
    log.savedVote = vote;
  }

  saveSuspect(group: GroupId, reason: string): void {
    this.logOf(group);
    this.records.suspect(group, reason);
    this.batch.put();
    this.recordDiskFailure();
  }

  clearSuspect(group: GroupId): void {
    this.logOf(group);
    this.batch.delRecord(group, RecordKind.suspect, 0);
    this.batch.mustSync = true;
  }

  saveConfiguration(group: GroupId, index: LogIndex, configuration: Configuration): void {
    this.logOf(group);
    this.records.configuration(group, index, configuration);
    this.batch.put();
  }

  installSnapshot(group: GroupId, snapshot: SnapshotMeta, checkpoint: CheckpointPointer): void {
    const log = this.logOf(group);
    const { index, term } = snapshot;
    assert(
      checkpoint.index === index,
      `group ${group}: snapshot ${index} with checkpoint ${checkpoint.index}`,
    );
    assert(
      index >= log.truncatedIndex,
      `group ${group}: snapshot ${index} behind the truncation point ${log.truncatedIndex}`,
    );
    this.writer.onChanged(log, Math.min(index, log.lastIndex) + 1);
    // Entries after the new truncation point must go at once, since nothing hides them; those before it are deleted
    // in steps.
    for (let dead = index + 1; dead <= log.lastIndex; dead++) this.batch.delEntry(group, dead);
    this.deferredDeletes.add(group, log.truncatedIndex + 1, Math.min(index, log.lastIndex) + 1);
    log.sizes = new EntrySizes();
    log.truncatedIndex = log.lastIndex = index;
    log.truncatedTerm = term;
    this.records.truncation(group, index, term);
    this.batch.put();
    this.records.configuration(group, index, snapshot.configuration);
    this.batch.put();
    const slot = log.slotFor(checkpoint);
    this.putCheckpoint(log, slot, checkpoint);
    this.clearCheckpoint(log, 1 - slot);
  }

  saveCheckpoint(group: GroupId, checkpoint: CheckpointPointer): void {
    const log = this.logOf(group);
    const newest = log.newestCheckpoint();
    assert(
      newest === null || checkpoint.index >= newest.index,
      `group ${group}: checkpoint ${checkpoint.index} after ${newest?.index}`,
    );
    this.putCheckpoint(log, log.slotFor(checkpoint), checkpoint);
  }

  dropCheckpoint(group: GroupId, file: string): void {
    const log = this.logOf(group);
    for (let slot = 0; slot < log.checkpoints.length; slot++) {
      if (log.checkpoints[slot]?.file === file) this.clearCheckpoint(log, slot);
    }
    this.recordDiskFailure();
  }

  truncatePrefix(group: GroupId, index: LogIndex, term: Term): void {
    const log = this.logOf(group);
    if (index <= log.truncatedIndex) return;
    assert(index <= log.lastIndex, `group ${group}: truncation at ${index} behind the end ${log.lastIndex}`);
    const newest = log.newestCheckpoint();
    assert(
      newest !== null && newest.index >= index,
      `group ${group}: truncation at ${index} without a checkpoint that reaches so far`,
    );
    log.sizes.dropFirst(index - log.truncatedIndex);
    this.deferredDeletes.add(group, log.truncatedIndex + 1, index + 1);
    log.truncatedIndex = index;
    log.truncatedTerm = term;
    this.records.truncation(group, index, term);
    this.batch.put();
  }

  putNodeValue(name: string, value: Uint8Array): void {
    this.records.nodeValue(name, value);
    this.batch.put();
  }

  acknowledgeDiskFailures(): void {
    this.diskFailures.acknowledge();
    this.putNodeValue(VALUE_DISK, this.diskFailures.encode());
  }

  /** With `log.sync` off the cause may be a loss of power, which says nothing about the disk. */
  private recordDiskFailure(): void {
    if (this.deps.sync && this.diskFailures.record(this.deps.clock.wallMs()))
      this.putNodeValue(VALUE_DISK, this.diskFailures.encode());
  }

  // --- Writing ----------------------------------------------------------------------------------------------------

  get dirty(): boolean {
    return !this.batch.isEmpty;
  }

  get openBytes(): number {
    return this.batch.bytes;
  }

  get writing(): boolean {
    return this.writer.writing;
  }

  flush(done: Done): void {
    this.writer.flush(done);
  }

  /** Called when the store is ready: from now on fsynced batches advance the watermark. */
  attachWatermark(watermark: Watermark): void {
    this.writer.watermark = watermark;
  }

  syncWatermark(done: Done): void {
    this.writer.syncWatermark(done);
  }

  close(done: Done): void {
    this.writer.close(done);
  }

  // --- Reading ----------------------------------------------------------------------------------------------------

  fetch(
    group: GroupId,
    lo: LogIndex,
    hi: LogIndex,
    bytesMax: number,
    done: (error: Error | null, entries: Entry[] | null) => void,
  ): void {
    const log = this.logOf(group);
    assert(lo < hi, `group ${group}: fetch [${lo}, ${hi})`);
    if (lo <= log.truncatedIndex) {
      this.deps.timers.soon(() => done(null, null));
      return;
    }
    const end = Math.min(hi, log.writtenEnd, log.endOfBytes(lo, bytesMax));
    assert(
      lo < end,
      `group ${group}: fetch of ${lo}, which is not written yet (written to ${log.writtenEnd})`,
    );
    readEntries(this.deps.store, this.reader, group, lo, end, (error, entries) => {
      // The log was truncated or replaced by a snapshot during the scan, or the group has a new replica.
      if (this.logs.get(group) !== log || lo <= log.truncatedIndex) return done(null, null);
      if (error instanceof StorageError) this.metrics.damagedRecords.inc();
      done(error, entries);
    });
  }

  logBytes(group: GroupId, after: LogIndex = 0): number {
    const log = this.logs.get(group);
    return log === undefined ? 0 : log.sizes.bytesBehind(Math.max(0, after - log.truncatedIndex));
  }

  // --- Parts ------------------------------------------------------------------------------------------------------

  private putCheckpoint(log: GroupLog, slot: number, checkpoint: CheckpointPointer): void {
    log.checkpoints[slot] = checkpoint;
    this.records.checkpoint(log.group, slot, checkpoint);
    this.batch.put();
  }

  private clearCheckpoint(log: GroupLog, slot: number): void {
    if (!log.checkpoints[slot]) return;
    log.checkpoints[slot] = null;
    this.batch.delRecord(log.group, RecordKind.checkpoint, slot);
  }

  /** A new replica replaces the old one: everything of the old one must be deleted. */
  private eraseForSuccessor(old: GroupLog): void {
    const { batch } = this;
    for (let index = old.truncatedIndex + 1; index <= old.lastIndex; index++) {
      batch.delEntry(old.group, index);
    }
    for (let slot = 0; slot < old.checkpoints.length; slot++) {
      batch.delRecord(old.group, RecordKind.checkpoint, slot); // also one that is too damaged to be known
    }
    batch.delRecord(old.group, RecordKind.suspect, 0);
  }

  private logOf(group: GroupId): GroupLog {
    const log = this.logs.get(group);
    if (!log) assert(false, `group ${group} has no log on this node`);
    return log;
  }
}

/**
 * Reads a range of one group's log, and checks everything: the CRC of each record, that no index is missing, and that
 * terms don't fall. Damage is an error, and is never returned as an entry.
 *
 * Reads the entries of [lo, hi).
 */
function readEntries(
  store: OrderedStore,
  reader: RecordReader,
  group: GroupId,
  lo: LogIndex,
  hi: LogIndex,
  done: (error: Error | null, entries: Entry[] | null) => void,
): void {
  const range = {
    gte: recordKey(group, RecordKind.entry, lo),
    lt: recordKey(group, RecordKind.entry, hi),
  };
  store.scan(range, (error, records) => {
    if (error) return done(error, null);
    const entries: Entry[] = [];
    const problem = decodeRun(reader, group, lo, joinPieces(records), entries);
    if (problem === null) done(null, entries);
    else done(new StorageError('DAMAGED_ENTRY', `group ${group}: ${problem}`), null);
  });
}

function joinPieces(records: readonly StoreRecord[]): StoreRecord[] {
  const joined: StoreRecord[] = [];
  const joiner = new PieceJoiner((key, value) => joined.push({ key, value }));
  for (const record of records) joiner.push(record);
  joiner.end();
  return joined;
}

function decodeRun(
  reader: RecordReader,
  group: GroupId,
  lo: LogIndex,
  records: readonly StoreRecord[],
  entries: Entry[],
): string | null {
  const at: RecordKey = { group, kind: 0, index: 0 };
  let term: Term = 0;
  let expected = lo;
  for (const { key, value } of records) {
    if (!readRecordKey(key, at)) return `a damaged key behind entry ${expected - 1}`;
    if (at.index !== expected) return `log entries ${expected} to ${at.index - 1} are missing`;
    const entry = reader.entry(key, value, expected);
    if (entry === null) return `log entry ${expected} is damaged`;
    if (entry.term < term) return `the term falls at log entry ${expected}`;
    term = entry.term;
    entries.push(entry);
    expected++;
  }
  return entries.length > 0 ? null : `log entry ${lo} is missing`;
}

/**
 * Stores the logs of all of a node's groups (docs/design/storage.md#the-log). Every change takes effect
 * in memory immediately and is added to the open batch. `flush` makes that batch durable for all groups at once
 * (log-writer.ts).
 */
import {
  assert,
  META_GROUP,
  must,
  type Counter,
  type GroupId,
  type LogIndex,
  type ReplicaId,
  type Term,
} from '../../../foundation/base/index.js';
import { RecordKind, type RecordWriter } from '../../codec/index.js';
import type { Done } from '../../../foundation/ports/index.js';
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
import { GroupLog } from './group-log.js';
import { LogWriter, type LogWriterDeps } from './log-writer.js';
import { LostReplicas, VALUE_LOST } from './lost-replicas.js';
import { encodeUnsynced, powerLossOf, VALUE_UNSYNCED } from './power-loss.js';
import type { Recovery } from './recovery.js';
import type { Watermark } from './watermark.js';
import type { Keyring } from '../encryption/keyring.js';

/** The cluster version that the FORMAT file is known to have. */
export interface FormatVersion {
  clusterVersion: number;
}

export interface NodeLogStoreDeps extends LogWriterDeps {
  /** The machine's boot id, or '' if it is unknown or not needed. */
  readonly bootId: string;
  readonly keyring: Keyring | null;
  readonly formatVersion: FormatVersion;
  /** Calls `stopWriting`, and closes the files and stores. */
  readonly close: (done: Done) => void;
}

/** The records needed to recover a replica, other than its entries and checkpoints. */
const DESCRIBING_KINDS = [
  RecordKind.replica,
  RecordKind.hardState,
  RecordKind.configuration,
  RecordKind.truncation,
  RecordKind.suspect,
  RecordKind.promise,
] as const;

export class NodeLogStore implements LogStore {
  readonly recovered: RecoveredNode;
  readonly keyring: Keyring | null;
  readonly diskFailures: DiskFailures;

  private readonly logs: Map<GroupId, GroupLog>;
  private readonly tombstones: Map<GroupId, ReplicaId>;
  private readonly lost: LostReplicas;
  private readonly writer: LogWriter;
  private readonly records: RecordWriter;
  private readonly corruptRecords: Counter;
  /** Whether the files may hold entries that a shard has dropped. */
  private hasGarbage = true;

  constructor(
    private readonly deps: NodeLogStoreDeps,
    private readonly recovery: Recovery,
  ) {
    this.recovered = recovery.node;
    this.keyring = deps.keyring;
    this.logs = recovery.logs;
    this.tombstones = new Map(recovery.node.tombstones);
    this.lost = recovery.hasNewLoss
      ? LostReplicas.afterNewLoss()
      : LostReplicas.from(recovery.node.values.get(VALUE_LOST));
    this.diskFailures = DiskFailures.from(recovery.node.values.get(VALUE_DISK));
    this.writer = new LogWriter(deps, recovery.lastBatch);
    this.records = this.writer.records;
    this.corruptRecords = deps.metrics.counter(
      'log_corrupt_records_total',
      'Log records that were corrupt when they were read back.',
    );
    this.corruptRecords.inc(recovery.corruptRecords);
  }

  // --- Opening and closing ----------------------------------------------------------------------------------------

  /** Writes the first batch, so that the results of recovery are durable before anything acts on them. */
  start(done: Done): void {
    const { newSuspects, hasNewLoss } = this.recovery;
    for (const { group, reason } of newSuspects) {
      this.records.suspect(group, reason);
      this.writer.put();
    }
    if (hasNewLoss || newSuspects.some(({ reason }) => powerLossOf(reason) === null))
      this.recordDiskFailure();
    const { sync, bootId } = this.deps;
    if (!sync || this.recovered.values.has(VALUE_UNSYNCED))
      this.putNodeValue(VALUE_UNSYNCED, encodeUnsynced(sync ? '' : bootId));
    if (hasNewLoss) {
      this.putNodeValue(VALUE_LOST, this.lost.encode());
      // Recovery may have lowered commit indexes because of the loss. Persist the lower values. The next recovery won't
      // detect this loss again, so it would trust the old ones.
      for (const { group, hardState } of this.recovered.groups) this.saveHardState(group, hardState);
    }
    this.writer.flushRecovered(done);
  }

  /** Called once the store is ready. From then on, the watermark file tracks the last fsynced batch. */
  attachWatermark(watermark: Watermark): void {
    this.writer.watermark = watermark;
  }

  stopWriting(done: Done): void {
    this.writer.stop(done);
  }

  close(done: Done): void {
    this.deps.close(done);
  }

  // --- Changes ----------------------------------------------------------------------------------------------------

  createGroup(group: GroupId, replica: ReplicaId, configuration: Configuration): void {
    const tombstone = this.tombstoneOf(group);
    assert(
      replica > tombstone,
      `group ${group}: replica ${replica} was removed (tombstone ${tombstone}) and cannot be recreated`,
    );
    const old = this.logs.get(group);
    if (old) {
      assert(
        replica > old.replica,
        `group ${group}: replica ${replica} cannot replace replica ${old.replica}`,
      );
      this.erase(old);
    }
    const log = new GroupLog(group, this.deps.runs);
    log.replica = replica;
    this.logs.set(group, log);
    this.records.replica(group, replica);
    this.writer.put();
    this.writer.saveHardState(log, { term: 0, vote: 0, commit: 0 });
    this.records.configuration(group, 0, configuration);
    this.writer.put();
    this.records.truncation(group, 0, 0);
    this.writer.put();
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

  rejectLostReplica(group: GroupId, replica: ReplicaId): void {
    if (this.lost.reject(group, replica)) this.putNodeValue(VALUE_LOST, this.lost.encode());
  }

  removeGroup(group: GroupId): void {
    const log = this.logOf(group);
    // A replica whose id record was corrupt has id 0.
    const replica = Math.max(log.replica, this.tombstoneOf(group));
    this.tombstones.set(group, replica);
    this.records.tombstone(group, replica);
    this.writer.put();
    this.erase(log);
    this.logs.delete(group);
  }

  succeed(group: GroupId, { replica, configuration, term, entries }: Successor): RecoveredGroup | null {
    const log = this.logOf(group);
    assert(replica > log.replica, `group ${group}: replica ${replica} can't succeed replica ${log.replica}`);
    const { truncatedIndex, truncatedTerm, lastIndex } = log;
    const checkpoints = log.usableCheckpoints();
    if (truncatedIndex > 0 && checkpoints.length === 0) return null;
    log.replica = replica;
    this.records.replica(group, replica);
    this.writer.put();
    // Rewrite every record that describes the group, because the old replica's records may be corrupt.
    this.records.truncation(group, truncatedIndex, truncatedTerm);
    this.writer.put();
    this.writer.delete(group, RecordKind.suspect);
    this.savePromise(group, 0);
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
      termRuns: log.termRuns(),
      checkpoints,
      suspect: null,
      logBytes: log.bytesAfter(0),
    };
  }

  reopen(group: GroupId, hardState: HardState, configuration: Configuration): RecoveredGroup {
    const log = this.logOf(group);
    const { replica, truncatedIndex, truncatedTerm, lastIndex } = log;
    this.saveHardState(group, hardState);
    return {
      group,
      replica,
      hardState,
      promiseMs: log.promiseMs,
      configuration,
      // The Raft core uses this index only as a lower bound for the commit index. 0 is enough, because the hard state
      // has the current commit index.
      configurationIndex: 0,
      truncatedIndex,
      truncatedTerm,
      lastIndex,
      termRuns: log.termRuns(),
      checkpoints: log.usableCheckpoints(),
      suspect: null,
      logBytes: log.bytesAfter(0),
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
    let index = first.index;
    let term = first.term;
    for (const entry of entries) {
      if (entry.index !== index || entry.term < term) {
        assert(
          false,
          `group ${group}: got entry ${entry.index}/${entry.term}, expected index ${index} and term ${term} or later`,
        );
      }
      term = entry.term;
      this.writer.append(log, entry);
      if (entry.kind !== EntryKind.normal) this.writer.mustSync = true;
      index++;
    }
    // The meta group's entries are always fsynced.
    if (group === META_GROUP) this.writer.mustSync = true;
  }

  saveHardState(group: GroupId, hardState: HardState): void {
    this.writer.saveHardState(this.logOf(group), hardState);
  }

  savePromise(group: GroupId, durationMs: number): void {
    this.logOf(group).promiseMs = durationMs;
    this.records.promise(group, durationMs);
    this.writer.put();
  }

  saveSuspect(group: GroupId, reason: string): void {
    this.logOf(group);
    this.records.suspect(group, reason);
    this.writer.put();
    this.recordDiskFailure();
  }

  clearSuspect(group: GroupId): void {
    this.logOf(group);
    this.writer.delete(group, RecordKind.suspect);
  }

  saveConfiguration(group: GroupId, index: LogIndex, configuration: Configuration): void {
    this.logOf(group);
    this.records.configuration(group, index, configuration);
    this.writer.put();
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
      `group ${group}: snapshot ${index} is before the truncation point ${log.truncatedIndex}`,
    );
    this.hasGarbage ||= group !== META_GROUP;
    this.writer.clear(log);
    log.truncate(index, term);
    this.records.truncation(group, index, term);
    this.writer.put();
    this.records.configuration(group, index, snapshot.configuration);
    this.writer.put();
    const slot = log.slotFor(checkpoint);
    this.putCheckpoint(log, slot, checkpoint);
    this.clearCheckpoint(log, 1 - slot);
  }

  saveCheckpoint(group: GroupId, checkpoint: CheckpointPointer): void {
    const log = this.logOf(group);
    const newest = log.newestCheckpoint();
    assert(
      newest === null || checkpoint.index >= newest.index,
      `group ${group}: checkpoint ${checkpoint.index} is older than ${newest?.index}`,
    );
    this.putCheckpoint(log, log.slotFor(checkpoint), checkpoint);
  }

  dropCheckpoint(group: GroupId, file: string): void {
    this.forgetCheckpoint(group, file);
    this.recordDiskFailure();
  }

  forgetCheckpoint(group: GroupId, file: string): void {
    const log = this.logOf(group);
    for (let slot = 0; slot < log.checkpoints.length; slot++) {
      if (log.checkpoints[slot]?.file === file) this.clearCheckpoint(log, slot);
    }
  }

  truncatePrefix(group: GroupId, index: LogIndex, term: Term): void {
    const log = this.logOf(group);
    if (index <= log.truncatedIndex) return;
    const newest = log.newestCheckpoint();
    assert(
      newest !== null && newest.index >= index,
      `group ${group}: truncation at ${index} is not covered by a checkpoint`,
    );
    this.discardPrefix(group, index, term);
  }

  discardPrefix(group: GroupId, index: LogIndex, term: Term): void {
    const log = this.logOf(group);
    if (index <= log.truncatedIndex) return;
    assert(
      index <= log.lastIndex,
      `group ${group}: truncation at ${index} is beyond the last index ${log.lastIndex}`,
    );
    this.hasGarbage ||= group !== META_GROUP;
    log.truncate(index, term);
    this.records.truncation(group, index, term);
    this.writer.put();
  }

  putNodeValue(name: string, value: Uint8Array): void {
    this.records.nodeValue(name, value);
    this.writer.put();
  }

  acknowledgeDiskFailures(): void {
    this.diskFailures.acknowledge();
    this.putNodeValue(VALUE_DISK, this.diskFailures.encode());
  }

  /**
   * Records a disk failure. Does nothing if `log.sync` is off, because the cause may then be a power loss rather than a
   * faulty disk.
   */
  private recordDiskFailure(): void {
    if (this.deps.sync && this.diskFailures.record(this.deps.clock.wallMs()))
      this.putNodeValue(VALUE_DISK, this.diskFailures.encode());
  }

  // --- Writing ----------------------------------------------------------------------------------------------------

  get dirty(): boolean {
    return this.writer.openBytes > 0;
  }

  get openBytes(): number {
    return this.writer.openBytes;
  }

  get writing(): boolean {
    return this.writer.writing;
  }

  get partialWrites(): number {
    return this.deps.generations.partialWrites;
  }

  flush(done: Done): void {
    this.writer.flush(done);
  }

  onFormatRaised(clusterVersion: number): void {
    this.deps.formatVersion.clusterVersion = clusterVersion;
  }

  shrink(): void {
    this.writer.shrink();
  }

  purge(done: Done): void {
    if (!this.hasGarbage) return this.deps.timers.soon(() => done(null));
    this.hasGarbage = false;
    this.writer.purge((error) => {
      this.hasGarbage ||= error !== null;
      done(error);
    });
  }

  syncWatermark(done: Done): void {
    must(this.writer.watermark, 'watermark of an open log').sync(done);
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
    assert(lo < hi, `group ${group}: empty fetch range [${lo}, ${hi})`);
    if (lo <= log.truncatedIndex) {
      this.deps.timers.soon(() => done(null, null));
      return;
    }
    assert(lo <= log.lastIndex, `group ${group}: fetch at ${lo} is beyond the last index ${log.lastIndex}`);
    this.deps.generations.readRuns(log.runsToRead(lo, hi, bytesMax), lo, hi, bytesMax, (error, entries) => {
      // The log was truncated or replaced by a snapshot during the read, or the group has a new replica.
      if (this.logs.get(group) !== log || lo <= log.truncatedIndex) return done(null, null);
      if (error instanceof StorageError) this.corruptRecords.inc();
      done(error, entries);
    });
  }

  get groups(): GroupId[] {
    return [...this.logs.keys()];
  }

  logBytes(group: GroupId, after: LogIndex = 0): number {
    return this.logs.get(group)?.bytesAfter(after) ?? 0;
  }

  // --- Helpers ----------------------------------------------------------------------------------------------------

  private putCheckpoint(log: GroupLog, slot: number, checkpoint: CheckpointPointer): void {
    log.checkpoints[slot] = checkpoint;
    this.records.checkpoint(log.group, slot, checkpoint);
    this.writer.put();
  }

  private clearCheckpoint(log: GroupLog, slot: number): void {
    if (!log.checkpoints[slot]) return;
    log.checkpoints[slot] = null;
    this.writer.delete(log.group, RecordKind.checkpoint, slot);
  }

  /** Deletes all of a replica's data except its tombstone. */
  private erase(log: GroupLog): void {
    const { writer } = this;
    this.hasGarbage ||= log.group !== META_GROUP;
    writer.clear(log);
    writer.forget(log);
    for (const kind of DESCRIBING_KINDS) writer.delete(log.group, kind);
    for (let slot = 0; slot < log.checkpoints.length; slot++)
      writer.delete(log.group, RecordKind.checkpoint, slot);
  }

  private logOf(group: GroupId): GroupLog {
    const log = this.logs.get(group);
    if (!log) assert(false, `group ${group} has no log on this node`);
    return log;
  }
}

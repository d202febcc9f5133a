/**
 * Recovers a node's log from its state store and journal, following the rules in docs/internals/formats.md. A replica
 * that may have lost data is marked as suspect, so that it is replaced. A loss that can't be traced to one group makes
 * all of the node's replicas suspect. Corruption within one group makes only that group's replica suspect, and its log
 * is truncated just before the first corrupt entry.
 *
 * Recovery writes nothing to disk itself. Its changes to the state store and to the runs stay in memory until the first
 * drain. A run is a range of consecutive log entries (run.ts), and a drain writes buffered changes to LevelDB.
 */
import {
  isImplausible,
  META_GROUP,
  type BatchNumber,
  type GroupId,
  type LogIndex,
  type ReplicaId,
  type Term,
} from '../../../foundation/base/index.js';
import {
  NODE_GROUP,
  readRecordKey,
  RecordKind,
  RecordReader,
  RecordWriter,
  replayJournalBatch,
  type JournalBatch,
  type JournalVisitor,
  type RecordKey,
} from '../../codec/index.js';
import type { Crc32, StoreRecord } from '../../../foundation/ports/index.js';
import { NO_CONFIGURATION, type Configuration, type HardState } from '../../raft/index.js';
import type { RecoveredGroup, RecoveredNode } from '../api.js';
import { StorageError } from '../errors.js';
import { GroupLog } from './group-log.js';
import type { JournalFound } from './journal.js';
import { decodeUnsynced, powerLossReason, VALUE_UNSYNCED } from './power-loss.js';
import type { RunTable } from './run-table.js';
import type { Run } from './run.js';
import { idOf, type StateFound, type StateStore } from './state-store.js';
import type { WatermarkFound } from './watermark.js';

export interface Recovery {
  readonly node: RecoveredNode;
  readonly logs: Map<GroupId, GroupLog>;
  /** An upper bound on the number of any batch ever written. */
  readonly lastBatch: BatchNumber;
  /** The replicas that this recovery found to be suspect. The first new journal batch records them. */
  readonly newSuspects: readonly { readonly group: GroupId; readonly reason: string }[];
  /** Whether this recovery found missing changes that could belong to any group. Recorded along with `newSuspects`. */
  readonly hasNewLoss: boolean;
  readonly corruptRecords: number;
}

/** The data that was read from disk at startup. */
export interface LogFound {
  readonly state: StateFound;
  readonly journal: JournalFound;
  readonly watermark: WatermarkFound;
}

/** Usage: construct it, check `rejection`, verify the entries, and call `finish`. */
export class LogRecovery {
  private readonly reader: RecordReader;
  private readonly groups = new Map<GroupId, GroupRecovery>();
  private readonly values = new Map<string, Uint8Array>();
  /** The last batch that was drained or replayed. Replay stops at the first missing batch. */
  private lastReplayed: BatchNumber;
  private corruptRecords = 0;
  private corruptNodeRecord: string | null = null;

  constructor(
    private readonly found: LogFound,
    private readonly state: StateStore,
    private readonly runs: RunTable,
    private readonly crc32: Crc32,
  ) {
    this.reader = new RecordReader(crc32);
    this.lastReplayed = found.state.drained;
    const { records } = found.state;
    // Load the run records before replaying the journal, because the journal's entries modify the runs. Load the other
    // records afterward, because the journal may have newer versions of them.
    for (const record of records.values()) if (record.key[4] === RecordKind.run) this.onRecord(record);
    this.replayJournal();
    for (const record of records.values()) if (record.key[4] !== RecordKind.run) this.onRecord(record);
    for (const group of this.groups.values()) group.truncate();
  }

  /** Whether the node last stopped with client writes that hadn't been fsynced. */
  get hasUnsynced(): boolean {
    return this.unsyncedIn !== '';
  }

  /**
   * The error that prevents the node from starting, or null. These are the problems that replacing the node's replicas
   * wouldn't fix.
   */
  get rejection(): StorageError | null {
    const { state, watermark } = this.found;
    if (state.isEmpty && watermark.kind === 'batch' && watermark.batch > 0)
      return new StorageError(
        'LOG_MISSING',
        'the log is empty although data was written to it; it was probably removed or replaced',
      );
    if (this.corruptNodeRecord === null) return null;
    return new StorageError('CORRUPT_NODE_RECORD', `the node record "${this.corruptNodeRecord}" is corrupt`);
  }

  readonly firstIndexToVerify = (group: GroupId): LogIndex => this.groupOf(group).firstIndexToVerify;

  /** `damaged` maps each run that failed verification to its first bad index. */
  finish(damaged: ReadonlyMap<Run, LogIndex>, bootId: string): Recovery {
    const { state, journal } = this.found;
    const tombstones = new Map<GroupId, ReplicaId>();
    const replicas: GroupRecovery[] = [];
    for (const [group, each] of [...this.groups].sort(([a], [b]) => a - b)) {
      if (each.tombstone !== null) tombstones.set(group, each.tombstone);
      if (each.hasReplica) replicas.push(each);
      else each.erase(this.state);
    }
    const isBlank =
      replicas.length + tombstones.size === 0 &&
      [...this.values.keys()].every((name) => name === VALUE_UNSYNCED);
    const loss = this.findLoss(isBlank);
    const lostPower = this.hasUnsynced && bootId !== '' && bootId !== this.unsyncedIn;
    const newSuspects: { group: GroupId; reason: string }[] = [];
    const groups = replicas.map((each): RecoveredGroup => {
      const { group, problem } = each.finish(damaged, state.loss === null);
      // Prefer the node-wide loss as the reason, since it may have caused the group's corruption. A power loss doesn't
      // affect the meta group, which is always fsynced.
      const reason =
        loss ?? problem ?? (lostPower && group.group !== META_GROUP ? powerLossReason(bootId) : null);
      if (group.suspect !== null || reason === null) return group;
      newSuspects.push({ group: group.group, reason });
      return { ...group, suspect: reason };
    });
    return {
      node: { groups, tombstones, values: this.values },
      logs: new Map(replicas.map(({ log }) => [log.group, log])),
      lastBatch: Math.max(this.lastReplayed, this.lastDurable, journal.batches.at(-1)?.number ?? 0),
      newSuspects,
      hasNewLoss: loss !== null,
      corruptRecords: this.corruptRecords + damaged.size,
    };
  }

  private get unsyncedIn(): string {
    return decodeUnsynced(this.values.get(VALUE_UNSYNCED));
  }

  /** The last batch that is known to have been durable. A power loss may have torn any later batch. */
  private get lastDurable(): BatchNumber {
    const { journal, watermark } = this.found;
    return Math.max(watermark.kind === 'batch' ? watermark.batch : 0, journal.batches.at(-1)?.durable ?? 0);
  }

  /** Describes a loss that could affect any group. Returns null if there is no such loss. */
  private findLoss(isBlank: boolean): string | null {
    const { state, journal, watermark } = this.found;
    if (this.lastDurable > this.lastReplayed)
      return `log batch ${this.lastReplayed + 1} is missing or corrupt, but batch ${this.lastDurable} was durable`;
    // The watermark file records the last fsynced batch. A blank log without one means that the first startup was
    // interrupted. A node writes no data until the watermark exists, so nothing was lost.
    if (isBlank && watermark.kind !== 'batch') return null;
    if (watermark.kind === 'absent') return 'the watermark file is missing';
    if (watermark.kind === 'damaged') return 'the watermark file is corrupt';
    return journal.header === null ? 'the journal file is missing or corrupt' : state.loss;
  }

  private replayJournal(): void {
    const { records } = this.found.state;
    const writer = new RecordWriter(this.crc32);
    const hardStates = new Map<GroupId, HardState>();
    const put = (key: Uint8Array, value: Uint8Array): void => {
      records.set(idOf(key), { key, value });
      this.state.put(key, value);
    };
    const all: JournalVisitor = {
      entry: (group, entry) => this.groupOf(group).log.append(entry),
      hardState: (group, state) => hardStates.set(group, state),
      clear: (group) => this.groupOf(group).log.dropFrom(0),
      put,
      delete: (key) => {
        const at: RecordKey = { group: 0, kind: 0, index: 0 };
        if (readRecordKey(key, at) && at.kind === RecordKind.hardState) hardStates.delete(at.group);
        records.delete(idOf(key));
        this.state.delete(key);
      },
    };
    // After a missing batch, later entries and votes could contradict earlier data. Only the node's own values and the
    // tombstones of removed replicas are safe to replay.
    const ignore = (): void => undefined;
    const afterCorruption: JournalVisitor = {
      entry: ignore,
      hardState: ignore,
      clear: ignore,
      put: (key, value) => {
        if (key[4] === RecordKind.nodeValue || key[4] === RecordKind.tombstone) put(key, value);
      },
      delete: ignore,
    };
    // If `lastReplayed` is 0, the state store has no record of which batches were already drained. In that case, use
    // only the batches after the journal's last gap, because earlier ones may have outdated values.
    const { batches } = this.found.journal;
    const isAfterGap = ({ number }: JournalBatch, i: number): boolean =>
      batches[i - 1]?.number !== number - 1;
    for (const batch of this.lastReplayed > 0 ? batches : batches.slice(batches.findLastIndex(isAfterGap))) {
      if (batch.number === this.lastReplayed + 1) {
        replayJournalBatch(batch, all);
        this.lastReplayed++;
      } else if (this.lastDurable > this.lastReplayed) replayJournalBatch(batch, afterCorruption);
    }
    for (const [group, state] of hardStates) {
      writer.hardState(group, state);
      put(writer.key.slice(), writer.value.slice());
    }
  }

  /** Loads a record. A corrupt record is deleted, so that it doesn't make a future replica suspect. */
  private onRecord({ key, value }: StoreRecord): void {
    const at: RecordKey = { group: 0, kind: 0, index: 0 };
    const isReadable = readRecordKey(key, at);
    if (isReadable && at.kind === RecordKind.nodeValue && at.group === NODE_GROUP) {
      const found = this.reader.nodeValue(key, value);
      if (found) this.values.set(found.name, found.bytes);
      else this.corruptNodeRecord ??= idOf(key.subarray(5));
      return;
    }
    if (isReadable && at.group !== NODE_GROUP && this.groupOf(at.group).onRecord(at, key, value)) return;
    if (!isReadable) this.corruptNodeRecord ??= 'unreadable key';
    else if (at.kind === RecordKind.tombstone) this.corruptNodeRecord ??= `tombstone of group ${at.group}`;
    this.corruptRecords++;
    // Keep a corrupt suspect record, because it still shows that the replica is suspect.
    if (at.kind !== RecordKind.suspect) this.state.delete(key);
  }

  private groupOf(group: GroupId): GroupRecovery {
    let found = this.groups.get(group);
    if (found === undefined)
      this.groups.set(
        group,
        (found = new GroupRecovery(new GroupLog(group, this.runs), this.runs, this.reader)),
      );
    return found;
  }
}

/** Recovers one group. */
class GroupRecovery {
  tombstone: ReplicaId | null = null;
  private replica: ReplicaId | null = null;
  private hardState: HardState | null = null;
  private configuration: { index: LogIndex; configuration: Configuration } | null = null;
  private truncation: { index: LogIndex; term: Term } | null = null;
  /** The suspect reason that was stored before this startup. */
  private storedReason: string | null = null;
  /** The first problem that this recovery has found. */
  private problem: string | null = null;
  /** The keys of all records except runs and the tombstone. */
  private readonly keys: Uint8Array[] = [];
  private hasIntactRecords = false;

  constructor(
    readonly log: GroupLog,
    private readonly runs: RunTable,
    private readonly reader: RecordReader,
  ) {}

  /**
   * Whether the records belong to a live replica. Removing a replica leaves only its tombstone. If there are other
   * records, they belong to a later replica, even if the record with that replica's id is corrupt.
   */
  get hasReplica(): boolean {
    return this.hasIntactRecords && (this.replica ?? Infinity) > (this.tombstone ?? -1);
  }

  /**
   * The first entry to verify at startup. Startup doesn't need the entries that the newest checkpoint covers, so they
   * are verified only when they are read (docs/design/storage.md#recovery). All of a suspect replica's entries are
   * verified now, because recovering from lost quorum may rely on its log.
   */
  get firstIndexToVerify(): LogIndex {
    return this.storedReason === null ? (this.log.newestCheckpoint()?.index ?? 0) + 1 : 0;
  }

  /** Loads a record, and returns false if it is corrupt. Runs must be passed in key order. */
  onRecord(at: RecordKey, key: Uint8Array, value: Uint8Array): boolean {
    const isWhole = this.decode(at, key, value);
    if (at.kind === RecordKind.run || at.kind === RecordKind.tombstone) return isWhole;
    this.keys.push(key);
    this.hasIntactRecords ||= isWhole;
    return isWhole;
  }

  /** Drops the entries before the truncation point. Replaying the journal leaves them in place. */
  truncate(): void {
    const { log, truncation } = this;
    // Runs count as intact records only if they remain after the journal has been replayed.
    this.hasIntactRecords ||= log.runs.length > 0;
    if (truncation !== null) return log.truncate(truncation.index, truncation.term);
    // The start of the log is unknown, so only the newest checkpoint can be used.
    this.problem ??= 'the truncation point is missing or corrupt';
    const newest = log.newestCheckpoint();
    log.dropFrom(0);
    log.truncate(newest?.index ?? 0, newest?.term ?? 0);
  }

  /** Deletes the leftover records of a removed replica. */
  erase(state: StateStore): void {
    this.log.dropFrom(0);
    for (const key of this.keys) state.delete(key);
  }

  /**
   * Returns the recovered group. `isStateComplete` is false if the state store has lost changes. Overwritten entries
   * may then have reappeared, so no entry is treated as committed.
   */
  finish(
    damaged: ReadonlyMap<Run, LogIndex>,
    isStateComplete: boolean,
  ): { group: RecoveredGroup; problem: string | null } {
    const { log } = this;
    this.truncateBeforeCorruption(damaged);
    const { truncatedIndex, truncatedTerm, lastIndex } = log;
    const lastTerm = log.runs.at(-1)?.term ?? truncatedTerm;
    const state = { term: 0, vote: 0, commit: 0, ...this.hardState };
    this.check(lastTerm);
    // A replica with an implausibly high term would ignore every leader. Resetting the term is safe, because the
    // replica is suspect and will never vote again.
    if (isImplausible(lastTerm, state.term)) state.term = 0;
    const term = Math.max(state.term, lastTerm);
    log.replica = this.replica ?? 0;
    const group: RecoveredGroup = {
      group: log.group,
      replica: log.replica,
      hardState: {
        term,
        // A vote is only valid for its term. If the term had to be raised, this replica's vote is unknown.
        vote: term === state.term ? state.vote : 0,
        commit: Math.min(Math.max(isStateComplete ? state.commit : 0, truncatedIndex), lastIndex),
      },
      ...(this.log.promiseMs > 0 && { promiseMs: this.log.promiseMs }),
      configuration: this.configuration?.configuration ?? NO_CONFIGURATION,
      configurationIndex: this.configuration?.index ?? 0,
      truncatedIndex,
      truncatedTerm,
      lastIndex,
      termRuns: log.termRuns(),
      checkpoints: log.usableCheckpoints(),
      suspect: this.storedReason,
      logBytes: log.bytesAfter(0),
    };
    return { group, problem: this.problem };
  }

  private decode({ kind, index }: RecordKey, key: Uint8Array, value: Uint8Array): boolean {
    const { reader: r, log } = this;
    if (kind !== RecordKind.run && index > (kind === RecordKind.checkpoint ? 1 : 0)) return false;
    switch (kind) {
      case RecordKind.replica:
        return (this.replica = r.replica(key, value)) !== null;
      case RecordKind.hardState:
        return (this.hardState = r.hardState(key, value)) !== null;
      case RecordKind.promise: {
        const promiseMs = r.promise(key, value);
        if (promiseMs === null) this.problem ??= 'the promise record is corrupt';
        else this.log.promiseMs = promiseMs;
        return promiseMs !== null;
      }
      case RecordKind.configuration:
        return (this.configuration = r.configuration(key, value)) !== null;
      case RecordKind.truncation:
        return (this.truncation = r.truncation(key, value)) !== null;
      case RecordKind.checkpoint:
        return (log.checkpoints[index] = r.checkpoint(key, value)) !== null;
      case RecordKind.tombstone:
        return (this.tombstone = r.tombstone(key, value)) !== null;
      case RecordKind.suspect:
        this.storedReason =
          r.suspect(key, value) ?? 'it was marked suspect earlier, but the stored reason is corrupt';
        return r.isWhole(key, value);
      case RecordKind.run: {
        const fields = r.run(key, value);
        if (fields === null)
          this.problem ??= `the record for the log entries starting at ${index} is corrupt`;
        if (fields === null) return false;
        // Runs overlap only if the state has lost a change.
        log.dropFrom(index);
        log.runs.push(this.runs.load(log.group, index, fields));
        return true;
      }
      default:
        return false;
    }
  }

  private truncateBeforeCorruption(damaged: ReadonlyMap<Run, LogIndex>): void {
    const { log } = this;
    let next = log.truncatedIndex + 1;
    let term = log.truncatedTerm;
    const cut = (index: LogIndex, problem: string): void => {
      this.problem ??= problem;
      log.dropFrom(index);
    };
    for (const run of log.runs) {
      const corruptIndex = damaged.get(run);
      if (run.firstIndex !== next)
        return cut(next, `log entries ${next} to ${run.firstIndex - 1} are missing`);
      if (run.term < term)
        return cut(next, `the term decreases from ${term} to ${run.term} at log entry ${next}`);
      if (corruptIndex !== undefined)
        return cut(corruptIndex, `log entry ${corruptIndex} is missing or corrupt`);
      next = run.endIndex;
      term = run.term;
    }
  }

  private check(lastTerm: Term): void {
    const { log, hardState } = this;
    if (this.replica === null) this.problem ??= 'the replica id record is missing or corrupt';
    if (hardState === null) this.problem ??= 'the hard state (term and vote) is missing or corrupt';
    else if (hardState.term < lastTerm) {
      this.problem ??= `the stored term is ${hardState.term}, but the log reached term ${lastTerm}`;
    } else if (isImplausible(lastTerm, hardState.term)) {
      this.problem ??=
        `the stored term ${hardState.term} is implausibly far ahead of the log's last term ` +
        `${lastTerm}; it must have come from a message that no Quorate node sent`;
    }
    if (this.configuration === null) this.problem ??= 'the configuration is missing or corrupt';
    if (hardState !== null && hardState.commit > log.lastIndex)
      this.problem ??= `the log ends at ${log.lastIndex}, but ${hardState.commit} was committed`;
    if (log.truncatedIndex > 0 && log.usableCheckpoints().length === 0)
      this.problem ??= `the log begins after ${log.truncatedIndex}, but no checkpoint covers the entries before that`;
  }
}

/**
 * Recovers a node's log from its state and its journal. The rules are in the table of docs/internals/formats.md. A loss that may have hit
 * any group makes all replicas of the node suspect. Damage inside a group makes only its replica suspect, and its log is cut
 * before the first damaged entry.
 *
 * All conclusions become changes of the state and the runs, which the opening drain writes.
 */
import {
  isImplausible,
  META_GROUP,
  type BatchNumber,
  type GroupId,
  type LogIndex,
  type ReplicaId,
  type Term,
} from '../../base/index.js';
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
import type { Crc32, StoreRecord } from '../../ports/index.js';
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
  /** No batch was ever written with a higher number. */
  readonly lastBatch: BatchNumber;
  /** Replicas that this recovery found suspect, to be stored in the first batch. */
  readonly newSuspects: readonly { readonly group: GroupId; readonly reason: string }[];
  /** This recovery found that changes are missing which may have belonged to any group. Stored in the first batch, too. */
  readonly hasNewLoss: boolean;
  readonly damagedRecords: number;
}

/** What a start has read. */
export interface LogFound {
  readonly state: StateFound;
  readonly journal: JournalFound;
  readonly watermark: WatermarkFound;
}

/** Its steps are the constructor, `refusal`, a verification of the entries by the caller, and `finish`. */
export class LogRecovery {
  private readonly reader: RecordReader;
  private readonly groups = new Map<GroupId, GroupRecovery>();
  private readonly values = new Map<string, Uint8Array>();
  /** The last batch before the first gap. */
  private lastReplayed: BatchNumber;
  private damagedRecords = 0;
  private damagedNodeRecord: string | null = null;

  constructor(
    private readonly found: LogFound,
    private readonly state: StateStore,
    private readonly runs: RunTable,
    private readonly crc32: Crc32,
  ) {
    this.reader = new RecordReader(crc32);
    this.lastReplayed = found.state.drained;
    const { records } = found.state;
    // The journal changes runs by their entries, and all other records by their keys.
    for (const record of records.values()) if (record.key[4] === RecordKind.run) this.onRecord(record);
    this.replayJournal();
    for (const record of records.values()) if (record.key[4] !== RecordKind.run) this.onRecord(record);
    for (const group of this.groups.values()) group.truncate();
  }

  /** Whether clients' writes were not fsynced before the last stop. */
  get hasUnsynced(): boolean {
    return this.unsyncedIn !== '';
  }

  /** Why the node can't start, even with all its replicas replaced; null if it can. */
  get refusal(): StorageError | null {
    const { state, watermark } = this.found;
    if (state.isEmpty && watermark.kind === 'batch' && watermark.batch > 0)
      return new StorageError(
        'LOG_MISSING',
        'the log is empty although batches were written: it was removed or replaced',
      );
    if (this.damagedNodeRecord === null) return null;
    return new StorageError(
      'DAMAGED_NODE_RECORD',
      `the node's record "${this.damagedNodeRecord}" is damaged`,
    );
  }

  readonly firstIndexToVerify = (group: GroupId): LogIndex => this.groupOf(group).firstIndexToVerify;

  /** `damaged` has the first bad index of each run that failed its verification. */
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
      // Damage inside a group may follow from a loss, so the loss is the reason to show. The meta group is always fsynced.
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
      damagedRecords: this.damagedRecords + damaged.size,
    };
  }

  private get unsyncedIn(): string {
    return decodeUnsynced(this.values.get(VALUE_UNSYNCED));
  }

  /** The last batch that is known to have been durable. Any later one may have been torn by a power loss. */
  private get lastDurable(): BatchNumber {
    const { journal, watermark } = this.found;
    return Math.max(watermark.kind === 'batch' ? watermark.batch : 0, journal.batches.at(-1)?.durable ?? 0);
  }

  /** Why changes of any group may be missing; null if none is. */
  private findLoss(isBlank: boolean): string | null {
    const { state, journal, watermark } = this.found;
    if (this.lastDurable > this.lastReplayed)
      return `log batch ${this.lastReplayed + 1} is missing or damaged, but batch ${this.lastDurable} was durable`;
    // The first start was interrupted. Until the watermark exists a node writes nothing of its own, so it has lost nothing.
    if (isBlank && watermark.kind !== 'batch') return null;
    if (watermark.kind === 'absent') return 'the watermark file is missing';
    if (watermark.kind === 'damaged') return 'the watermark file is damaged';
    return journal.header === null ? 'the journal file is missing or damaged' : state.loss;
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
    // After a gap, entries and votes could contradict what is before it. The node's values and tombstones can't.
    const ignore = (): void => undefined;
    const afterDamage: JournalVisitor = {
      entry: ignore,
      hardState: ignore,
      clear: ignore,
      put: (key, value) => {
        if (key[4] === RecordKind.nodeValue || key[4] === RecordKind.tombstone) put(key, value);
      },
      delete: ignore,
    };
    // Without the state's mark it is unknown which batches are stale. Only the last consecutive ones have no outdated values.
    const { batches } = this.found.journal;
    const isAfterGap = ({ number }: JournalBatch, i: number): boolean =>
      batches[i - 1]?.number !== number - 1;
    for (const batch of this.lastReplayed > 0 ? batches : batches.slice(batches.findLastIndex(isAfterGap))) {
      if (batch.number === this.lastReplayed + 1) {
        replayJournalBatch(batch, all);
        this.lastReplayed++;
      } else if (this.lastDurable > this.lastReplayed) replayJournalBatch(batch, afterDamage);
    }
    for (const [group, state] of hardStates) {
      writer.hardState(group, state);
      put(writer.key.slice(), writer.value.slice());
    }
  }

  /** A damaged record is deleted, so that it isn't held against a new replica later on. */
  private onRecord({ key, value }: StoreRecord): void {
    const at: RecordKey = { group: 0, kind: 0, index: 0 };
    const isReadable = readRecordKey(key, at);
    if (isReadable && at.kind === RecordKind.nodeValue && at.group === NODE_GROUP) {
      const found = this.reader.nodeValue(key, value);
      if (found) this.values.set(found.name, found.bytes);
      else this.damagedNodeRecord ??= idOf(key.subarray(5));
      return;
    }
    if (isReadable && at.group !== NODE_GROUP && this.groupOf(at.group).onRecord(at, key, value)) return;
    if (!isReadable) this.damagedNodeRecord ??= 'unreadable key';
    else if (at.kind === RecordKind.tombstone) this.damagedNodeRecord ??= `tombstone of group ${at.group}`;
    this.damagedRecords++;
    // A damaged reason still says that the replica is suspect.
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
  /** Why the replica is suspect, as stored at an earlier start. */
  private storedReason: string | null = null;
  /** The first problem that this recovery has found. */
  private problem: string | null = null;
  /** The keys of all records but runs and the tombstone. */
  private readonly keys: Uint8Array[] = [];
  private hasWholeRecords = false;

  constructor(
    readonly log: GroupLog,
    private readonly runs: RunTable,
    private readonly reader: RecordReader,
  ) {}

  /** A removal leaves only the tombstone, so other records are a later replica's even if its id is damaged. */
  get hasReplica(): boolean {
    return this.hasWholeRecords && (this.replica ?? Infinity) > (this.tombstone ?? -1);
  }

  /**
   * A start doesn't need the entries that the newest checkpoint covers, so they are checked only when they are read
   * (docs/decisions/0102-restarts.md). A suspect replica's are checked now: a recovery may build on its log.
   */
  get firstIndexToVerify(): LogIndex {
    return this.storedReason === null ? (this.log.newestCheckpoint()?.index ?? 0) + 1 : 0;
  }

  /** Returns false for a damaged record. Runs must come in the order of their keys. */
  onRecord(at: RecordKey, key: Uint8Array, value: Uint8Array): boolean {
    const isWhole = this.decode(at, key, value);
    if (at.kind === RecordKind.run || at.kind === RecordKind.tombstone) return isWhole;
    this.keys.push(key);
    this.hasWholeRecords ||= isWhole;
    return isWhole;
  }

  /** Drops the entries that are before the truncation point. The journal doesn't do that. */
  truncate(): void {
    const { log, truncation } = this;
    // Runs count only now, since the journal may have dropped them.
    this.hasWholeRecords ||= log.runs.length > 0;
    if (truncation !== null) return log.truncate(truncation.index, truncation.term);
    // The beginning of the log is unknown, so only the newest checkpoint can be used.
    this.problem ??= 'the truncation point is missing or damaged';
    const newest = log.newestCheckpoint();
    log.dropFrom(0);
    log.truncate(newest?.index ?? 0, newest?.term ?? 0);
  }

  /** Deletes what is left of a replica that is gone. */
  erase(state: StateStore): void {
    this.log.dropFrom(0);
    for (const key of this.keys) state.delete(key);
  }

  /** Without `isStateWhole` replaced entries may have come back, so none counts as committed. */
  finish(
    damaged: ReadonlyMap<Run, LogIndex>,
    isStateWhole: boolean,
  ): { group: RecoveredGroup; problem: string | null } {
    const { log } = this;
    this.cutBeforeDamage(damaged);
    const { truncatedIndex, truncatedTerm, lastIndex } = log;
    const lastTerm = log.runs.at(-1)?.term ?? truncatedTerm;
    const state = { term: 0, vote: 0, commit: 0, ...this.hardState };
    this.check(lastTerm);
    // A replica with a term that no other can reach would ignore every leader. It is suspect, so it won't vote again
    // in any term.
    if (isImplausible(lastTerm, state.term)) state.term = 0;
    const term = Math.max(state.term, lastTerm);
    log.replica = this.replica ?? 0;
    const group: RecoveredGroup = {
      group: log.group,
      replica: log.replica,
      hardState: {
        term,
        // A vote belongs to its term. When the term had to be raised it is unknown whom this replica voted for.
        vote: term === state.term ? state.vote : 0,
        commit: Math.min(Math.max(isStateWhole ? state.commit : 0, truncatedIndex), lastIndex),
      },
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
      case RecordKind.configuration:
        return (this.configuration = r.configuration(key, value)) !== null;
      case RecordKind.truncation:
        return (this.truncation = r.truncation(key, value)) !== null;
      case RecordKind.checkpoint:
        return (log.checkpoints[index] = r.checkpoint(key, value)) !== null;
      case RecordKind.tombstone:
        return (this.tombstone = r.tombstone(key, value)) !== null;
      case RecordKind.suspect:
        this.storedReason = r.suspect(key, value) ?? 'it was found suspect earlier (the reason is damaged)';
        return r.isWhole(key, value);
      case RecordKind.run: {
        const fields = r.run(key, value);
        if (fields === null) this.problem ??= `the record of the log entries from ${index} on is damaged`;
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

  private cutBeforeDamage(damaged: ReadonlyMap<Run, LogIndex>): void {
    const { log } = this;
    let next = log.truncatedIndex + 1;
    let term = log.truncatedTerm;
    const cut = (index: LogIndex, problem: string): void => {
      this.problem ??= problem;
      log.dropFrom(index);
    };
    for (const run of log.runs) {
      const damagedIndex = damaged.get(run);
      if (run.firstIndex !== next)
        return cut(next, `log entries ${next} to ${run.firstIndex - 1} are missing`);
      if (run.term < term)
        return cut(next, `the term falls from ${term} to ${run.term} at log entry ${next}`);
      if (damagedIndex !== undefined)
        return cut(damagedIndex, `log entry ${damagedIndex} is missing or damaged`);
      next = run.endIndex;
      term = run.term;
    }
  }

  private check(lastTerm: Term): void {
    const { log, hardState } = this;
    if (this.replica === null) this.problem ??= 'the record of its replica id is missing or damaged';
    if (hardState === null) this.problem ??= 'the hard state (term and vote) is missing or damaged';
    else if (hardState.term < lastTerm) {
      this.problem ??= `the stored term is ${hardState.term}, but the log reached term ${lastTerm}`;
    } else if (isImplausible(lastTerm, hardState.term)) {
      this.problem ??=
        `the stored term is ${hardState.term}, which no election can have reached since the log's last, ` +
        `${lastTerm}: it came with a message that no Quorate node sent`;
    }
    if (this.configuration === null) this.problem ??= 'the configuration is missing or damaged';
    if (hardState !== null && hardState.commit > log.lastIndex)
      this.problem ??= `the log ends at ${log.lastIndex}, but ${hardState.commit} was committed`;
    if (log.truncatedIndex > 0 && log.usableCheckpoints().length === 0)
      this.problem ??= `the log begins after ${log.truncatedIndex} and no checkpoint reaches that far`;
  }
}

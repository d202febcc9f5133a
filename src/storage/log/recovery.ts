/**
 * Recovers a node's log: one pass over all records of the store, then the conclusions. A gap in the batch numbers
 * makes all replicas of the node suspect. Damage inside a group makes only its replica suspect.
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
  ENTRY_RECORD_OVERHEAD_BYTES,
  NODE_GROUP,
  readRecordKey,
  RecordKind,
  RecordReader,
  type RecordKey,
} from '../../codec/index.js';
import type { Crc32 } from '../../ports/index.js';
import {
  NO_CONFIGURATION,
  type Configuration,
  type Entry,
  type HardState,
  type TermRun,
} from '../../raft/index.js';
import type { RecoveredGroup, RecoveredNode } from '../api.js';
import { StorageError } from '../errors.js';
import { DeferredDeletes, GroupLog, StoredPieces } from './log-state.js';
import { decodeUnsynced, powerLossReason, VALUE_UNSYNCED } from './power-loss.js';
import { BatchScan, judgeBatches, type BatchVerdict, type WatermarkFound } from './watermark.js';

export interface Recovery {
  readonly node: RecoveredNode;
  readonly logs: Map<GroupId, GroupLog>;
  /** Number of the next batch. */
  readonly next: BatchNumber;
  /** The oldest number record in the store. */
  readonly oldestNumber: BatchNumber;
  readonly deferredDeletes: DeferredDeletes;
  readonly pieces: StoredPieces;
  /** Keys that the first batch must delete. */
  readonly keysToDelete: readonly Uint8Array[];
  /** Replicas that this recovery found suspect, to be stored in the first batch. */
  readonly newSuspects: readonly { readonly group: GroupId; readonly reason: string }[];
  /**
   * This recovery found that records are missing which may have belonged to any group. Stored in the first batch,
   * too.
   */
  readonly hasNewLoss: boolean;
  readonly damagedRecords: number;
}

export class RecoveryScan {
  private readonly records: RecordReader;
  private readonly batches = new BatchScan();
  private readonly values = new Map<string, Uint8Array>();
  private readonly tombstones = new Map<GroupId, ReplicaId>();
  private readonly groups: RecoveredGroup[] = [];
  private readonly logs = new Map<GroupId, GroupLog>();
  private readonly deferredDeletes = new DeferredDeletes();
  private readonly pieces = new StoredPieces();
  private readonly keysToDelete: Uint8Array[] = [];
  private readonly newSuspects: { group: GroupId; reason: string }[] = [];
  private damagedRecords = 0;
  /** Describes a damaged record that may have belonged to any group. */
  private misplaced: string | null = null;
  private damagedNodeRecord: string | null = null;
  private isEmpty = true;
  private current: GroupScan | null = null;
  private currentGroup: GroupId = -1;
  private readonly at: RecordKey = { group: 0, kind: 0, index: 0 };

  constructor(crc32: Crc32) {
    this.records = new RecordReader(crc32);
  }

  /** Whether clients' writes were not fsynced before the last stop. Known after the whole scan. */
  get hasUnsynced(): boolean {
    return this.unsyncedIn !== '';
  }

  private get unsyncedIn(): string {
    return decodeUnsynced(this.values.get(VALUE_UNSYNCED));
  }

  /** Must be called for every record of the store, in the order of keys, with the pieces of entries joined. */
  onRecord(key: Uint8Array, value: Uint8Array, pieceKeys: readonly Uint8Array[]): void {
    this.isEmpty = false;
    this.pieces.add(key, pieceKeys);
    const { at } = this;
    if (!readRecordKey(key, at)) {
      this.damagedRecords++;
      this.damagedNodeRecord ??= 'unreadable key';
      return;
    }
    if (at.group === NODE_GROUP) return this.onNodeRecord(key, value);
    if (at.group !== this.currentGroup) {
      this.endGroup();
      this.current = new GroupScan(at.group, this.records);
      this.currentGroup = at.group;
    }
    this.current?.onRecord(at, key, value);
  }

  /** Returns an error when the node can't start, even with all its replicas replaced. */
  finish(
    watermark: WatermarkFound,
    bootId = '',
  ): { error: StorageError } | { error: null; recovery: Recovery } {
    this.endGroup();
    const verdict = this.judge(watermark);
    if (verdict.kind === 'missing') {
      const what = 'the log is empty although batches were written: it was removed or replaced';
      return { error: new StorageError('LOG_MISSING', what) };
    }
    if (this.damagedNodeRecord !== null) {
      const what = `the node's record "${this.damagedNodeRecord}" is damaged`;
      return { error: new StorageError('DAMAGED_NODE_RECORD', what) };
    }
    const reason = verdict.kind === 'gap' ? verdict.reason : this.misplaced;
    const lostPower = this.unsyncedIn !== '' && bootId !== '' && bootId !== this.unsyncedIn;
    let groups: readonly RecoveredGroup[] = this.groups;
    if (reason !== null) groups = this.suspectAll(reason);
    else if (lostPower) groups = this.suspectShards(powerLossReason(bootId));
    return {
      error: null,
      recovery: {
        node: { groups, tombstones: this.tombstones, values: this.values },
        logs: this.logs,
        next: nextBatch(verdict),
        oldestNumber: this.batches.lowest ?? nextBatch(verdict),
        deferredDeletes: this.deferredDeletes,
        pieces: this.pieces,
        keysToDelete: this.keysToDelete,
        newSuspects: this.newSuspects,
        hasNewLoss: reason !== null,
        damagedRecords: this.damagedRecords,
      },
    };
  }

  /**
   * When the first start of a folder was interrupted, there are batches and no watermark. Until the watermark exists
   * the node writes nothing of its own, so a store without replicas and values has lost nothing.
   */
  private judge(watermark: WatermarkFound): BatchVerdict {
    const verdict = judgeBatches(this.batches, watermark, this.isEmpty);
    const own = [...this.values.keys()].filter((name) => name !== VALUE_UNSYNCED);
    const isBlank = this.groups.length + this.tombstones.size + own.length === 0;
    if (verdict.kind !== 'gap' || watermark.kind === 'batch' || !isBlank) return verdict;
    return { kind: 'whole', next: verdict.next };
  }

  private onNodeRecord(key: Uint8Array, value: Uint8Array): void {
    const { at } = this;
    if (at.kind === RecordKind.batchNumber) {
      // A damaged number counts as missing.
      if (this.records.isWhole(key, value)) this.batches.onBatch(at.index);
      else this.damagedRecords++;
    } else if (at.kind === RecordKind.lowMark) {
      const low = this.records.lowMark(key, value);
      if (low === null) this.damagedRecords++;
      else this.batches.onLowMark(low);
    } else if (at.kind === RecordKind.nodeValue) {
      const found = this.records.nodeValue(key, value);
      if (found) this.values.set(found.name, found.bytes);
      else {
        this.damagedRecords++;
        this.damagedNodeRecord ??= String.fromCharCode(...key.subarray(5));
      }
    } else this.damagedRecords++;
  }

  private endGroup(): void {
    const scan = this.current;
    if (!scan) return;
    this.current = null;
    this.damagedRecords += scan.damagedRecords;
    const found = scan.finish();
    this.misplaced ??= scan.misplaced;
    if (scan.isTombstoneDamaged) this.damagedNodeRecord ??= `tombstone of group ${this.currentGroup}`;
    if (scan.tombstone !== null) this.tombstones.set(this.currentGroup, scan.tombstone);
    for (const key of scan.keysToDelete) this.keysToDelete.push(key);
    if (!found) return;
    this.groups.push(found.group);
    this.logs.set(found.group.group, found.log);
    this.deferredDeletes.add(found.group.group, scan.deferredFrom, found.log.truncatedIndex + 1);
    if (found.isNew && found.group.suspect !== null) {
      this.newSuspects.push({ group: found.group.group, reason: found.group.suspect });
    }
  }

  /**
   * Marks all replicas as suspect because of a gap. Damage inside a group may follow from the gap, so the gap is the
   * reason to show.
   */
  private suspectAll(reason: string): RecoveredGroup[] {
    const remembered = new Set(this.groups.filter((row) => row.suspect !== null).map((row) => row.group));
    for (const { group } of this.newSuspects) remembered.delete(group);
    this.newSuspects.length = 0;
    return this.groups.map((group) => {
      if (remembered.has(group.group)) return group;
      this.newSuspects.push({ group: group.group, reason });
      return { ...group, suspect: reason };
    });
  }

  /** Marks all shards' replicas as suspect that aren't yet. The meta group is always fsynced. */
  private suspectShards(reason: string): RecoveredGroup[] {
    return this.groups.map((group) => {
      if (group.suspect !== null || group.group === META_GROUP) return group;
      this.newSuspects.push({ group: group.group, reason });
      return { ...group, suspect: reason };
    });
  }
}

function nextBatch(verdict: Exclude<BatchVerdict, { kind: 'missing' }>): BatchNumber {
  return verdict.kind === 'fresh' ? 1 : verdict.next;
}

/**
 * Recovers one group from its records, which come in the order of their keys: first those that describe the group,
 * then its entries. The rules are in the table of docs/formats.md. A damaged or missing record makes this replica
 * suspect, and no other. Its log is cut before the first damaged entry, so that such an entry is never returned.
 *
 * A damaged record that doesn't belong where it is found is another matter. A flipped bit in its key may have moved
 * it here from any group, and that group may show no gap (if it was the last entry of its log, for example).
 */
class GroupScan {
  replica: ReplicaId | null = null;
  tombstone: ReplicaId | null = null;
  isTombstoneDamaged = false;
  damagedRecords = 0;
  /** Describes a damaged record that doesn't belong here. */
  misplaced: string | null = null;
  /** Keys of records to be deleted before anything new is appended: mostly entries after a cut. */
  readonly keysToDelete: Uint8Array[] = [];
  private wholeRecords = 0;
  /** Keys of damaged records, as long as all records were damaged. */
  private damagedKeys: Uint8Array[] = [];
  /** The first entry before the truncation point that is still in the store. */
  deferredFrom: LogIndex = 0;
  /** Why the replica is suspect, as stored at an earlier start. */
  private storedReason: string | null = null;
  /** The first problem that this scan has found. */
  private problem: string | null = null;
  private hardState: HardState | null = null;
  private configuration: { index: LogIndex; configuration: Configuration } | null = null;
  private truncation: { index: LogIndex; term: Term } | null = null;
  private readonly log: GroupLog;
  private readonly termRuns: TermRun[] = [];
  private lastTerm: Term = 0;
  private isCut = false;
  private sawEntries = false;

  constructor(
    private readonly group: GroupId,
    private readonly records: RecordReader,
  ) {
    this.log = new GroupLog(group, 0);
  }

  onRecord(at: RecordKey, key: Uint8Array, value: Uint8Array): void {
    const whole = this.decode(at, key, value);
    if (whole) {
      this.wholeRecords++;
      this.damagedKeys = [];
    } else {
      this.damagedRecords++;
      if (this.wholeRecords === 0) this.damagedKeys.push(key);
    }
  }

  /** Returns null when there is no replica here: only a tombstone, or nothing but damaged records. */
  finish(): { group: RecoveredGroup; log: GroupLog; isNew: boolean } | null {
    if (this.wholeRecords === 0) {
      this.misplaced ??= `a damaged record of group ${this.group}, which has no other records here`;
      this.keysToDelete.push(...this.damagedKeys);
      return null;
    }
    if (this.tombstone !== null && (this.replica ?? 0) <= this.tombstone) return null;
    this.beginEntries();
    this.checkGroup();
    const { log } = this;
    log.replica = this.replica ?? 0;
    const { truncatedIndex, truncatedTerm, lastIndex } = log;
    const state = { term: 0, vote: 0, commit: 0, ...this.hardState };
    // A replica with a term that no other can reach would ignore every leader. It is suspect, so it won't vote again
    // in any term.
    if (this.isTermLeaping) state.term = 0;
    const term = Math.max(state.term, this.lastTerm, truncatedTerm);
    const group: RecoveredGroup = {
      group: this.group,
      replica: log.replica,
      hardState: {
        term,
        // A vote belongs to its term. When the term had to be raised it is unknown whom this replica voted for.
        vote: term === state.term ? state.vote : 0,
        commit: Math.min(Math.max(state.commit, truncatedIndex), lastIndex),
      },
      configuration: this.configuration?.configuration ?? NO_CONFIGURATION,
      configurationIndex: this.configuration?.index ?? 0,
      truncatedIndex,
      truncatedTerm,
      lastIndex,
      termRuns: this.termRuns,
      checkpoints: log.usableCheckpoints(),
      suspect: this.storedReason ?? this.problem,
      logBytes: log.sizes.bytes,
    };
    return { group, log, isNew: this.storedReason === null && this.problem !== null };
  }

  /** Decodes one record; returns false when it is damaged. */
  private decode(at: RecordKey, key: Uint8Array, value: Uint8Array): boolean {
    const r = this.records;
    if (at.kind !== RecordKind.entry && at.index > (at.kind === RecordKind.checkpoint ? 1 : 0)) {
      this.onMisplaced(`of kind ${at.kind} under number ${at.index}`, key);
      return false;
    }
    switch (at.kind) {
      case RecordKind.replica:
        return (this.replica = r.replica(key, value)) !== null;
      case RecordKind.hardState:
        return (this.hardState = r.hardState(key, value)) !== null;
      case RecordKind.configuration:
        return (this.configuration = r.configuration(key, value)) !== null;
      case RecordKind.truncation:
        return (this.truncation = r.truncation(key, value)) !== null;
      case RecordKind.checkpoint: {
        const pointer = r.checkpoint(key, value);
        this.log.checkpoints[at.index] = pointer;
        return pointer !== null;
      }
      case RecordKind.tombstone:
        this.tombstone = r.tombstone(key, value);
        this.isTombstoneDamaged = this.tombstone === null;
        return !this.isTombstoneDamaged;
      case RecordKind.suspect:
        this.storedReason = r.suspect(key, value) ?? 'it was found suspect earlier (the reason is damaged)';
        return r.isWhole(key, value);
      case RecordKind.entry:
        return this.decodeEntry(at.index, key, value);
      default:
        if (!r.isWhole(key, value)) this.onMisplaced(`of unknown kind ${at.kind}`, key);
        return false;
    }
  }

  /** The record is deleted with the first batch, so that it isn't held against a new replica later on. */
  private onMisplaced(what: string, key: Uint8Array): void {
    this.misplaced ??= `a damaged record ${what} in group ${this.group}`;
    this.keysToDelete.push(key);
  }

  private decodeEntry(index: LogIndex, key: Uint8Array, value: Uint8Array): boolean {
    this.beginEntries();
    const { log } = this;
    if (index <= log.truncatedIndex) {
      this.deferredFrom = Math.min(this.deferredFrom, index); // truncated: ignored, unless it doesn't belong here
      if (this.records.isWhole(key, value)) return true;
      this.onMisplaced(`at the dead log index ${index}`, key);
      return false;
    }
    if (this.isCut) {
      this.keysToDelete.push(key);
      return this.records.isWhole(key, value);
    }
    const expected = log.lastIndex + 1;
    const entry = this.records.entry(key, value, index);
    const wrong = this.problemOf(index, expected, entry);
    if (wrong !== null) {
      this.isCut = true;
      this.problem ??= wrong;
      if (entry === null && index !== expected) this.onMisplaced(`at log index ${index}`, key);
      else this.keysToDelete.push(key);
      return entry !== null;
    }
    const { term, data } = entry as Entry;
    if (term !== this.lastTerm || this.termRuns.length === 0) this.termRuns.push({ index, term });
    this.lastTerm = term;
    log.lastIndex = index;
    log.sizes.push(data.length + ENTRY_RECORD_OVERHEAD_BYTES);
    return true;
  }

  private problemOf(index: LogIndex, expected: LogIndex, entry: Entry | null): string | null {
    if (index !== expected) return `log entries ${expected} to ${index - 1} are missing`;
    if (entry === null) return `log entry ${index} is damaged`;
    if (entry.term < this.lastTerm) {
      return `the term falls from ${this.lastTerm} to ${entry.term} at log entry ${index}`;
    }
    return null;
  }

  /** Called once, before the first entry: all records that describe the group have been decoded. */
  private beginEntries(): void {
    if (this.sawEntries) return;
    this.sawEntries = true;
    const { log } = this;
    if (this.truncation === null) {
      // The beginning of the log is unknown: only the newest checkpoint can be used.
      this.problem ??= 'the truncation point is missing or damaged';
      this.isCut = true;
      const newest = this.log.newestCheckpoint();
      this.truncation = { index: newest?.index ?? 0, term: newest?.term ?? 0 };
    }
    log.truncatedIndex = log.lastIndex = this.truncation.index;
    log.truncatedTerm = this.lastTerm = this.truncation.term;
    this.deferredFrom = log.truncatedIndex + 1;
  }

  private get isTermLeaping(): boolean {
    return this.hardState !== null && isImplausible(this.lastTerm, this.hardState.term);
  }

  private checkGroup(): void {
    const { log } = this;
    const commit = this.hardState?.commit ?? 0;
    if (this.replica === null) this.problem ??= 'the record of its replica id is missing or damaged';
    if (this.hardState === null) this.problem ??= 'the hard state (term and vote) is missing or damaged';
    else if (this.hardState.term < this.lastTerm) {
      this.problem ??= `the stored term is ${this.hardState.term}, but the log reached term ${this.lastTerm}`;
    } else if (this.isTermLeaping) {
      this.problem ??=
        `the stored term is ${this.hardState.term}, which no election can have reached since the log's last, ` +
        `${this.lastTerm}: it came with a message that no Quorate node sent`;
    }
    if (this.configuration === null) this.problem ??= 'the configuration is missing or damaged';
    if (commit > log.lastIndex) {
      this.problem ??= `the log ends at ${log.lastIndex}, but ${commit} was committed`;
    }
    if (log.truncatedIndex > 0 && log.usableCheckpoints().length === 0) {
      this.problem ??= `the log begins after ${log.truncatedIndex} and no checkpoint reaches that far`;
    }
  }
}

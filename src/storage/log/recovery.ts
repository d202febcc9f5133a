/**
 * Recovers a node's log: one pass over all records of the store, then the conclusions. A gap in the batch numbers
 * makes all replicas of the node suspect. Damage inside a group makes only its replica suspect.
 */
import { META_GROUP, type BatchNumber, type GroupId, type ReplicaId } from '../../base/index.js';
import { NODE_GROUP, readRecordKey, RecordKind, RecordReader, type RecordKey } from '../../codec/index.js';
import type { Crc32 } from '../../ports/index.js';
import type { RecoveredGroup, RecoveredNode } from '../api.js';
import { BatchScan, judgeBatches, type BatchVerdict } from './batch-window.js';
import { DeferredDeletes } from './deferred-deletes.js';
import { StorageError } from '../errors.js';
import type { GroupLog } from './group-log.js';
import { GroupScan } from './group-scan.js';
import { decodeUnsynced, powerLossReason, VALUE_UNSYNCED } from './power-loss.js';
import { StoredPieces } from './stored-pieces.js';
import type { WatermarkFound } from './watermark.js';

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

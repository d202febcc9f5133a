/**
 * The interface of storage: the Raft logs of all groups with group commit, and checkpoint files.
 * Callbacks come from the event loop, never from inside the call. Any write error is final: the caller ends the
 * process.
 */
import type { GroupId, LogIndex, ReplicaId, Term } from '../base/index.js';
import type { Done, SnapshotLoader, SnapshotSource } from '../ports/index.js';
import type { Configuration, Entry, HardState, RaftInitial, SnapshotMeta } from '../raft/index.js';
import type { DiskFailures } from './disk-failures.js';

/** A checkpoint file of a group. */
export interface CheckpointPointer {
  readonly index: LogIndex;
  readonly term: Term;
  /** File name inside the group's checkpoint folder. */
  readonly file: string;
}

/** A group as recovery found it. */
export interface RecoveredGroup extends Omit<RaftInitial, 'appliedIndex'> {
  readonly group: GroupId;
  readonly replica: ReplicaId;
  /** Newest first; at most two. */
  readonly checkpoints: readonly CheckpointPointer[];
  /** Why this replica may have lost entries that it acknowledged; null when its log is complete. */
  readonly suspect: string | null;
  /** Bytes of all log entries. */
  readonly logBytes: number;
}

/** The replica that replaces a local one after its group lost its majority (docs/decisions/0018-lost-majority.md). */
export interface Successor {
  readonly replica: ReplicaId;
  readonly configuration: Configuration;
  /** Term of `entries`. */
  readonly term: Term;
  /** Appended to the present log. The last one is that of the configuration. */
  readonly entries: readonly Pick<Entry, 'kind' | 'data'>[];
}

export interface RecoveredNode {
  readonly groups: readonly RecoveredGroup[];
  /** By group, the highest replica id that was removed from this node. Ids up to it are never used again here. */
  readonly tombstones: ReadonlyMap<GroupId, ReplicaId>;
  /** Values stored with `putNodeValue`. */
  readonly values: ReadonlyMap<string, Uint8Array>;
}

/**
 * The logs of all groups of a node. Changes are collected in an open batch, which `flush` writes. While that write is
 * in flight, changes go to the next batch (group commit). `flush` must not be called while a write is in flight.
 */
export interface LogStore {
  readonly recovered: RecoveredNode;
  /** Creates a replica's records: id, first configuration, empty log. */
  createGroup(group: GroupId, replica: ReplicaId, configuration: Configuration): void;
  /**
   * Deletes the local replica of a group. A tombstone refuses its id for ever.
   */
  removeGroup(group: GroupId): void;
  /**
   * Replaces the local replica by a new one that keeps its log and state, all of it committed. Returns what a recovery would find; null, and nothing changed, when the replica's state is
   * incomplete.
   */
  succeed(group: GroupId, successor: Successor): RecoveredGroup | null;
  /**
   * For a replica that is reloaded while the node runs: saves its hard state, and returns what a recovery would find
   * once the open batch is durable.
   */
  reopen(group: GroupId, hardState: HardState, configuration: Configuration): RecoveredGroup;
  /** The highest replica id of the group that was removed here; 0: none. */
  tombstoneOf(group: GroupId): ReplicaId;
  /** Whether batches of the log were ever lost. Then replicas may have been here of which nothing is left. */
  readonly hasLostBatches: boolean;
  /** Called when the data folder is given to a new node, none of whose replicas can have been here. */
  forgetLostReplicas(): void;
  /** Whether this replica may have been here, and was lost with a part of the log. */
  mayHaveLost(group: GroupId, replica: ReplicaId): boolean;
  /** Called when the replica was refused for that reason: from now on only higher ids of the group are accepted. */
  refuseLostReplica(group: GroupId, replica: ReplicaId): void;
  /**
   * Appends entries. They replace everything from the first one's index on. Their data must not change afterwards.
   */
  append(group: GroupId, entries: readonly Entry[]): void;
  saveHardState(group: GroupId, hardState: HardState): void;
  /** Marks a running replica as suspect; it stays so after a restart. */
  saveSuspect(group: GroupId, reason: string): void;
  /** The replica can be trusted again. */
  clearSuspect(group: GroupId): void;
  saveConfiguration(group: GroupId, index: LogIndex, configuration: Configuration): void;
  /** Replaces the log by a snapshot, whose checkpoint file must be in place. */
  installSnapshot(group: GroupId, snapshot: SnapshotMeta, checkpoint: CheckpointPointer): void;
  /** Records a new checkpoint. The one that was the newest is kept as the second. */
  saveCheckpoint(group: GroupId, checkpoint: CheckpointPointer): void;
  /** Removes the record of a checkpoint that was found damaged. */
  dropCheckpoint(group: GroupId, file: string): void;
  /** Moves the truncation point. The disk space is freed later, a generation at a time. */
  truncatePrefix(group: GroupId, index: LogIndex, term: Term): void;
  /** Stores a small value of the node (identity, shard map, hints, fences). */
  putNodeValue(name: string, value: Uint8Array): void;
  /** History of the disk's failures. A new one is recorded in the same batch as the loss that shows it. */
  readonly diskFailures: DiskFailures;
  /** An operator has dealt with the disk's failures so far. */
  acknowledgeDiskFailures(): void;
  /** Whether the open batch holds anything that `flush` should write. */
  readonly dirty: boolean;
  /** Bytes of the records in the open batch. */
  readonly openBytes: number;
  readonly writing: boolean;
  /**
   * Writes and fsyncs the open batch, then advances the watermark. With `log.sync` off it fsyncs only batches that
   * hold more than clients' writes.
   */
  flush(done: Done): void;
  /**
   * Calls back once the watermark on disk covers everything that was flushed: from then on the next start would
   * notice if any of it were missing.
   */
  syncWatermark(done: Done): void;
  /**
   * Reads entries of [lo, hi): at least one, and about `bytesMax` bytes at most. `done` gets null when they were
   * truncated.
   */
  fetch(
    group: GroupId,
    lo: LogIndex,
    hi: LogIndex,
    bytesMax: number,
    done: (error: Error | null, entries: Entry[] | null) => void,
  ): void;
  /** Bytes of a group's entries after its truncation point, or after `after` if that is later. An estimate within a run. */
  logBytes(group: GroupId, after?: LogIndex): number;
  close(done: Done): void;
}

export interface CheckpointMeta {
  readonly group: GroupId;
  readonly index: LogIndex;
  readonly term: Term;
  readonly configuration: Configuration;
  readonly stateHash: string;
}

/** A checkpoint file that is open for streaming, and isn't deleted before `release`. */
export interface CheckpointStream {
  readonly bytes: number;
  /** CRC-32 of the whole file. */
  readonly crc: number;
  readonly meta: CheckpointMeta;
  /** Fills `into`, as `OpenFile.read` does. */
  read(offset: number, into: Uint8Array, done: (error: Error | null, bytes: Uint8Array) => void): void;
  release(): void;
}

/**
 * Identifies the file of a transfer, so that another transfer of the same file can be resumed. `crc` is that of the
 * whole file.
 */
export interface TransferIdentity {
  readonly group: GroupId;
  /** The sender's replica. */
  readonly from: ReplicaId;
  readonly index: LogIndex;
  readonly term: Term;
  readonly bytes: number;
  readonly crc: number;
}

/** A checkpoint file that arrives in chunks, in order. */
export interface CheckpointReceiver {
  /** Offset of the next chunk: 0, or the end of what an earlier transfer of the same file left. */
  readonly position: number;
  /** Writes the next chunk, which must begin at `position`. Copies the bytes. */
  write(offset: number, bytes: Uint8Array, done: Done): void;
  /** Verifies all CRCs, and makes the file durable under its final name. */
  finish(
    done: (error: Error | null, pointer: CheckpointPointer | null, meta: CheckpointMeta | null) => void,
  ): void;
  /** The transfer was interrupted: the file is kept for a while, in case it is resumed. */
  suspend(): void;
  /** The transfer is of no use any more: the file is deleted. */
  discard(): void;
}

/** How fast a checkpoint is written. */
export type CheckpointPace = 'paused' | 'throttled' | 'full';

export interface CheckpointStore {
  /**
   * Writes a state in steps while other work runs: temporary file, fsync, rename, fsync of the folder. `pace` (default:
   * `full`) is asked before each step. It is ignored while clients overwrite so much of the source that waiting would cost
   * them more.
   */
  write(
    meta: CheckpointMeta,
    source: SnapshotSource,
    done: (error: Error | null, pointer: CheckpointPointer | null, bytes: number) => void,
    pace?: () => CheckpointPace,
  ): void;
  /**
   * Checks all CRCs and passes the state to the loader, in steps. After any error the loader was dropped. `bytes` is
   * the size of the file. `gentle` is for a node that serves clients meanwhile (checkpoint-receiver.ts); default:
   * `full`.
   */
  load(
    group: GroupId,
    pointer: CheckpointPointer,
    loader: SnapshotLoader,
    done: (error: Error | null, meta: CheckpointMeta | null, bytes: number) => void,
    pace?: 'full' | 'gentle',
  ): void;
  openStream(
    group: GroupId,
    pointer: CheckpointPointer,
    done: (error: Error | null, stream: CheckpointStream | null) => void,
  ): void;
  /**
   * Begins to receive a file, or resumes an earlier transfer of the same one. What is left of other transfers of the
   * group is deleted.
   */
  receive(
    transfer: TransferIdentity,
    done: (error: Error | null, receiver: CheckpointReceiver | null) => void,
  ): void;
  /**
   * Deletes the group's files that are neither in `keep` nor being streamed, and leftovers of crashes. A partly
   * received file that is newer than all of `keep` stays for a while, since its transfer may be resumed. If `keep` is
   * empty it is deleted, too.
   */
  prune(group: GroupId, keep: readonly CheckpointPointer[], done: Done): void;
  /**
   * Deletes all files of a group whose replica was removed, as soon as none of them is being written or received. The
   * group must have no new replica here until `done`.
   */
  removeAll(group: GroupId, done: Done): void;
  /** Deletes partly received files that are old. */
  dropOldPartials(): void;
}

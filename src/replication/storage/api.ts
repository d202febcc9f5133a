/**
 * The storage interface: the Raft logs of all groups, with group commit, and checkpoint files. Callbacks are always
 * invoked from the event loop, never synchronously. Every write error is fatal, and the caller must exit the process.
 */
import type { GroupId, LogIndex, ReplicaId, Term } from '../../foundation/base/index.js';
import type { Done, SnapshotLoader, SnapshotSource } from '../../foundation/ports/index.js';
import type { Configuration, Entry, HardState, RaftInitial, SnapshotMeta } from '../raft/index.js';
import type { DiskFailures } from './disk-failures.js';
import type { Keyring } from './encryption/keyring.js';

/** Identifies one of a group's checkpoint files. */
export interface CheckpointPointer {
  readonly index: LogIndex;
  readonly term: Term;
  /** The file name within the group's checkpoint directory. */
  readonly file: string;
}

/** A group's state after recovery. */
export interface RecoveredGroup extends Omit<RaftInitial, 'appliedIndex'> {
  readonly group: GroupId;
  readonly replica: ReplicaId;
  /** The group's checkpoints, newest first. There are at most two. */
  readonly checkpoints: readonly CheckpointPointer[];
  /** The reason why this replica may have lost acknowledged entries, or null if its log is complete. */
  readonly suspect: string | null;
  /** The total size of the log entries in bytes. */
  readonly logBytes: number;
}

/** The replica that replaces a local replica after its group lost quorum (docs/design/cluster.md#lost-majorities). */
export interface Successor {
  readonly replica: ReplicaId;
  readonly configuration: Configuration;
  /** The term of `entries`. */
  readonly term: Term;
  /** Entries to append to the existing log. The last one is the configuration entry. */
  readonly entries: readonly Pick<Entry, 'kind' | 'data'>[];
}

export interface RecoveredNode {
  readonly groups: readonly RecoveredGroup[];
  /** For each group, the highest replica id removed from this node. The node never reuses ids up to that one. */
  readonly tombstones: ReadonlyMap<GroupId, ReplicaId>;
  /** Values stored with `putNodeValue`. */
  readonly values: ReadonlyMap<string, Uint8Array>;
}

/**
 * The logs of all of a node's groups. Changes accumulate in an open batch, which `flush` writes. While that write is in
 * flight, new changes go into the next batch (group commit). Don't call `flush` while a write is in flight.
 */
export interface LogStore {
  readonly recovered: RecoveredNode;
  /** The keys for the data directory's other files, or null if it isn't encrypted. */
  readonly keyring: Keyring | null;
  /** Creates a replica's records: its id, its initial configuration and an empty log. */
  createGroup(group: GroupId, replica: ReplicaId, configuration: Configuration): void;
  /** Deletes a group's local replica. A tombstone prevents its id from ever being used again. */
  removeGroup(group: GroupId): void;
  /**
   * Replaces the local replica with a new one that inherits its log and state, and treats all entries as committed.
   * Returns what recovery would find. If the replica's state is incomplete, changes nothing and returns null.
   */
  succeed(group: GroupId, successor: Successor): RecoveredGroup | null;
  /**
   * Prepares to reload a replica while the node is running. Saves the replica's hard state, and returns what recovery
   * would find once the open batch is durable.
   */
  reopen(group: GroupId, hardState: HardState, configuration: Configuration): RecoveredGroup;
  /** Returns the group's highest replica id that was removed from this node, or 0. */
  tombstoneOf(group: GroupId): ReplicaId;
  /** Whether log batches have ever been lost. If so, they may have held the only records of some replicas. */
  readonly hasLostBatches: boolean;
  /**
   * Makes `mayHaveLost` forget past losses. Call this when the data directory is assigned to a new node, which has had
   * no replicas.
   */
  forgetLostReplicas(): void;
  /** Whether this replica may have existed on this node and been lost along with part of the log. */
  mayHaveLost(group: GroupId, replica: ReplicaId): boolean;
  /**
   * Records that this node refused to create a replica because of `mayHaveLost`. Afterward, only higher replica ids are
   * accepted for the group.
   */
  rejectLostReplica(group: GroupId, replica: ReplicaId): void;
  /**
   * Appends entries, overwriting the log from the first entry's index onward. Their data must not be modified later. The
   * store holds or copies pooled data.
   */
  append(group: GroupId, entries: readonly Entry[]): void;
  saveHardState(group: GroupId, hardState: HardState): void;
  /** Saves `RaftInitial.promiseMs`. */
  savePromise(group: GroupId, durationMs: number): void;
  /**
   * Marks a running replica as suspect, meaning that it may have lost or corrupted data. The mark survives restarts.
   */
  saveSuspect(group: GroupId, reason: string): void;
  /** Removes a replica's suspect mark. */
  clearSuspect(group: GroupId): void;
  saveConfiguration(group: GroupId, index: LogIndex, configuration: Configuration): void;
  /** Replaces the log with a snapshot, whose checkpoint file must already be in place. */
  installSnapshot(group: GroupId, snapshot: SnapshotMeta, checkpoint: CheckpointPointer): void;
  /** Records a new checkpoint. The previous newest checkpoint is kept as the second one. */
  saveCheckpoint(group: GroupId, checkpoint: CheckpointPointer): void;
  /** Removes the record of a checkpoint that is corrupt, or that corruption has made useless. */
  dropCheckpoint(group: GroupId, file: string): void;
  /**
   * Drops the entries up to `index`. Their disk space is freed later, when the whole LevelDB store that holds them is
   * deleted (log/generations.ts).
   */
  truncatePrefix(group: GroupId, index: LogIndex, term: Term): void;
  /** Like `truncatePrefix`, but no checkpoint has to cover the entries. Only for a node that never restarts. */
  discardPrefix(group: GroupId, index: LogIndex, term: Term): void;
  /** Removes the record of a checkpoint that isn't needed anymore. */
  forgetCheckpoint(group: GroupId, file: string): void;
  /** The groups that have a log on this node. */
  readonly groups: readonly GroupId[];
  /**
   * Removes the entries that shards have dropped so far from the log's files (docs/design/security.md#erasure). The first
   * purge also replaces all generations from before the restart. The caller must keep flushing in the meantime. Only one
   * call may be in flight.
   */
  purge(done: Done): void;
  /** FORMAT durably has this cluster version, so the log may write what older builds can't read. */
  onFormatRaised(clusterVersion: number): void;
  /** Starts deleting the newest log files too, if most of their entries have been dropped. Older files go by themselves. */
  shrink(): void;
  /**
   * Stores a small node-level value, such as the node's identity, its leader hints, or the highest coordinator term
   * that it has seen.
   */
  putNodeValue(name: string, value: Uint8Array): void;
  /**
   * The times when the disk was found to have lost data. Each timestamp is saved in the same batch as the other records
   * about that loss, such as a replica's suspect mark.
   */
  readonly diskFailures: DiskFailures;
  /** Records that an operator has dealt with all disk failures so far. */
  acknowledgeDiskFailures(): void;
  /** Whether the open batch holds anything that `flush` should write. */
  readonly dirty: boolean;
  /** The size of the records in the open batch. */
  readonly openBytes: number;
  readonly writing: boolean;
  /** Large entries take several synced writes. This counts all but the last of those, and so shows that the disk works. */
  readonly partialWrites: number;
  /**
   * Writes and fsyncs the open batch, then advances the watermark (the number of the last durable batch; see
   * log/watermark.ts). With `log.sync` off, a batch that contains only client writes isn't fsynced.
   */
  flush(done: Done): void;
  /**
   * Calls back once the on-disk watermark covers everything that has been flushed. From then on, recovery would detect
   * the loss of any of that data.
   */
  syncWatermark(done: Done): void;
  /**
   * Reads entries in [lo, hi), up to about `bytesMax` bytes but at least one entry. `done` receives null if the entries
   * were truncated.
   */
  fetch(
    group: GroupId,
    lo: LogIndex,
    hi: LogIndex,
    bytesMax: number,
    done: (error: Error | null, entries: Entry[] | null) => void,
  ): void;
  /**
   * Returns the size in bytes of a group's entries after index `after`, or of all its entries if `after` is omitted.
   * The result may be an estimate, because sizes are tracked for ranges of entries (log/run.ts).
   */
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

/** A checkpoint file that is open for streaming. It isn't deleted until `release` is called. */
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
 * Identifies the file in a transfer, so that a later transfer of the same file can resume. `crc` covers the whole file.
 */
export interface TransferIdentity {
  readonly group: GroupId;
  /** The sending replica. */
  readonly from: ReplicaId;
  readonly index: LogIndex;
  readonly term: Term;
  readonly bytes: number;
  readonly crc: number;
}

/** A checkpoint file that arrives in chunks, in order. */
export interface CheckpointReceiver {
  /** The offset of the next chunk. It starts at 0, or where an earlier transfer of the same file left off. */
  readonly position: number;
  /** Writes the next chunk, which must begin at `position`. Copies the bytes. */
  write(offset: number, bytes: Uint8Array, done: Done): void;
  /** Verifies all CRCs, and makes the file durable under its final name. */
  finish(
    done: (error: Error | null, pointer: CheckpointPointer | null, meta: CheckpointMeta | null) => void,
  ): void;
  /** Keeps the file of an interrupted transfer for a while, so that the transfer can resume. */
  suspend(): void;
  /** Aborts the transfer and deletes the file. */
  discard(): void;
}

/** How fast a checkpoint is written. */
export type CheckpointPace = 'paused' | 'throttled' | 'full';

export interface CheckpointStore {
  /**
   * Writes a checkpoint incrementally, interleaved with other work. It writes a temporary file, fsyncs it, renames it,
   * and fsyncs the directory. `pace` (default: `full`) is called before each step. If clients overwrite values in the
   * meantime, the old values stay in memory until the checkpoint finishes, and further writes may have to wait for that
   * memory to be freed. So once many values have been overwritten, the checkpoint ignores `pace` and runs at full
   * speed.
   */
  write(
    meta: CheckpointMeta,
    source: SnapshotSource,
    done: (error: Error | null, pointer: CheckpointPointer | null, bytes: number) => void,
    pace?: () => CheckpointPace,
  ): void;
  /** Call when the node stops. Unfinished and later writes fail with `ABORTED`, and release their memory at once. */
  stopWriting(): void;
  /**
   * Verifies all CRCs and feeds the state to the loader incrementally. On any error, the loader is dropped. `bytes` is
   * the file's size. `pace` defaults to `full`. Use `gentle` if the node is serving clients (see
   * checkpoint-receiver.ts).
   */
  load(
    group: GroupId,
    pointer: CheckpointPointer,
    loader: SnapshotLoader,
    done: (error: Error | null, meta: CheckpointMeta | null, bytes: number) => void,
    pace?: 'full' | 'gentle',
    onProgress?: (readBytes: number, fileBytes: number) => void,
  ): void;
  openStream(
    group: GroupId,
    pointer: CheckpointPointer,
    done: (error: Error | null, stream: CheckpointStream | null) => void,
  ): void;
  /**
   * Starts receiving a file, or resumes an earlier transfer of the same file. Partial files from the group's other
   * transfers are deleted.
   */
  receive(
    transfer: TransferIdentity,
    done: (error: Error | null, receiver: CheckpointReceiver | null) => void,
  ): void;
  /**
   * Deletes the group's files that are neither in `keep` nor being streamed, including files left by crashes. A
   * partially received file that is newer than everything in `keep` stays for a while, because its transfer may resume.
   * If `keep` is empty, complete checkpoint files stay, and partial files that aren't in use are deleted.
   */
  prune(group: GroupId, keep: readonly CheckpointPointer[], done: Done): void;
  /**
   * Deletes all files of a group whose replica was removed, as soon as none of them is being written or received. Don't
   * create a new replica for the group on this node until `done` is called.
   */
  removeAll(group: GroupId, done: Done): void;
  /** Deletes a complete file, as soon as no stream has it open. */
  discard(group: GroupId, file: string): void;
  /** Deletes old, partially received files. */
  dropOldPartials(): void;
  /** Finds the lowest log index of a group's complete and partial files. It is 0 if there is an unknown file. */
  findOldest(group: GroupId, done: (error: Error | null, index: LogIndex) => void): void;
  /** Lists the groups that have a checkpoint directory. */
  listGroups(done: (error: Error | null, groups: GroupId[]) => void): void;
}

/** What a replica needs from its group's state. A shard's `Kv` is one such state, and the meta group's is the other. */
import type { ByteWriter, LogIndex, Term, WallOffset } from '../../foundation/base/index.js';
import type { StateMachine } from '../../foundation/ports/index.js';
import { putFailed, type ReadStatus } from '../../shard/protocol/index.js';

export interface Machine extends StateMachine {
  /** The position of the running request within its entry, or -1 if no request is being applied. */
  readonly runningPosition: number;
  /** The bytes that a paused request or read has allocated. */
  readonly requestMemoryBytes: number;
  /** The offset from the wall clock that the last applied entry recorded (log-clock.ts). */
  readonly wallOffset: WallOffset;
  /** The log clock sets this to the current offset, for reads. */
  aheadOfWallMs: number;
  /** A lower bound for the log time at which something expires, or Infinity. */
  nextDueMs(): number;
  /** Frees the state's memory. */
  close(): void;
}

/** Runs reads outside the log. `Kv` documents the members. */
export interface StateReader {
  isFollower: boolean;
  readonly wasReadShort: boolean;
  read(bytes: Uint8Array, start: number, end: number, nowMs: number, out: ByteWriter): ReadStatus;
  readAt(bytes: Uint8Array, start: number, end: number, stampMs: number, out: ByteWriter): ReadStatus;
  continueRead(): ReadStatus;
  cancelRead(): void;
  prefetchReads(bytes: Uint8Array, ends: readonly number[], first: number): number;
  keysOfRead(bytes: Uint8Array, start: number, end: number): readonly number[] | null;
  visitChangedKeys(entry: Uint8Array, visit: (key: number) => void): boolean;
}

function failRead(_bytes: Uint8Array, _start: number, _end: number, _atMs: number, out: ByteWriter): 'done' {
  putFailed(out, 'INVALID_ARGUMENT', 'the meta group holds no keys', 0);
  return 'done';
}

/** For the meta group. Every read fails, but its reply still shows that the replica has applied the read index. */
export const NO_KEYS: StateReader = {
  isFollower: false,
  wasReadShort: false,
  read: failRead,
  readAt: failRead,
  continueRead: () => 'done',
  cancelRead: () => undefined,
  prefetchReads: (_bytes, ends) => ends.length,
  keysOfRead: () => null,
  visitChangedKeys: () => false,
};

/** How large the state is, which decides when to write a checkpoint and when applying has to wait. */
export interface StateSize {
  /** The data in memory, without overhead. */
  readonly bytes: number;
  /** The data on disk. */
  readonly coldBytes: number;
  /** The bytes that count toward `chargeMax`. */
  readonly charge: number;
  readonly chargeMax: number;
  /** The charge of the part of a snapshot that has been loaded. */
  readonly loadingCharge: number;
  /** Whether data is moving between this group and another. */
  readonly isMigrating: boolean;
  /** Whether data that has moved away is still being removed. */
  readonly isDroppingMigrated: boolean;
  /** Whether a checkpoint in progress keeps more overwritten data in memory than it may. */
  readonly pinsTooMuch: boolean;
  /** Whether the state's own writes to disk are behind. If so, `wake` is called once they have caught up. */
  mustWaitForDisk(wake: () => void): boolean;
}

/** For a state that is too small to matter. */
export const NO_SIZE: StateSize = {
  bytes: 0,
  coldBytes: 0,
  charge: 0,
  chargeMax: 0,
  loadingCharge: 0,
  isMigrating: false,
  isDroppingMigrated: false,
  pinsTooMuch: false,
  mustWaitForDisk: () => false,
};

/** The place in the log where applying threw an exception (docs/design/raft.md#apply-failures). */
export interface Halt {
  readonly index: LogIndex;
  readonly term: Term;
  /** The failing request's position in the entry, or -1 if the failure happened outside any request. */
  readonly position: number;
  /** If the node was too small for the request, the memory that each of its processes needs. It isn't stored. */
  readonly neededBytes?: number;
}

/** The state machine threw `cause`, so its state can't be trusted. `halt` is null if the exception came from a read. */
export class MachineFailure extends Error {
  override readonly name = 'MachineFailure';

  constructor(
    cause: unknown,
    readonly halt: Halt | null,
  ) {
    super('the state machine threw an exception', { cause });
  }
}

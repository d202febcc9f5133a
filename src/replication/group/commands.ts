/** Defines how commands are passed to a replica: a command's flags, and the sink that receives its outcome. */
import {
  ByteWriter,
  ERROR_REASONS,
  type Consistency,
  type ErrorReason,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import { putFailed, Tag } from '../../shard/protocol/index.js';

// ---- command flags ----------------------------------------------------------------------------------------------
//
// A command's metadata is packed into one integer, so that no object has to be allocated as the command travels from
// the listener through the gateway and the forwarder to the replica.
//
//   bits 0 to 2   the requested `Consistency`; ignored for writes
//   bits 3 to 7   `CommandFlag`
//   from bit 8    for stale reads, the maximum staleness in milliseconds
//
// The listener sets what the client requested. The gateway adds the flags that keep a connection's commands in order.
//
// The staleness can make the integer larger than 32 bits. Always add a flag with `withFlag`, because `|` would truncate
// the value.

export const CommandFlag = {
  write: 0x08,
  /**
   * A read that goes through the log, because its connection has writes pending on the shard, or because it needs a
   * tick of the shard's clock.
   */
  readInLog: 0x10,
  /** The connection has reads pending on the shard, and this command must not be applied until they are answered. */
  afterReads: 0x20,
  /** A read that has to follow its connection's earlier reads only if they share a key (docs/design/requests.md#independent-reads). */
  independent: 0x40,
  /**
   * Marks a blocking command whose client hasn't been woken, and so goes after the clients that wait for its keys. Its
   * result may be `KvError.othersWaiting` (server/gateway/blocking/waiters-first.ts).
   */
  newPop: 0x80,
} as const;
export type CommandFlag = (typeof CommandFlag)[keyof typeof CommandFlag];

/**
 * A *queue ID* identifies a command's client. While a command waits for a lock or for memory, the leader keeps the later
 * commands with the same ID behind it. This ID is for commands that need no order, such as the leader's own.
 */
export const NO_QUEUE = 0;
/** For restores and erasures. A restore's flush must not pass the waiting writes of an earlier attempt. */
export const ADMIN_QUEUE = 1;

/**
 * This bit of a queue ID marks a connection that unrelated callers share, and whose client retries a command for a locked
 * key apart from the others. So its commands give up on a lock early (lock-queue.ts).
 */
export const SHARED_QUEUE = 0x8000;

const CONSISTENCY_MASK = 0x07;
const STALENESS_UNIT = 0x100;

/** Builds the flags for a read. `maxStalenessMs` applies only to `Consistency.stale`. */
export function readFlags(consistency: Consistency, maxStalenessMs = 0): number {
  return consistency + maxStalenessMs * STALENESS_UNIT;
}

export function consistencyOf(flags: number): Consistency {
  return (flags & CONSISTENCY_MASK) as Consistency;
}

/** Returns the maximum staleness of a stale read. */
export function maxStalenessMsOf(flags: number): number {
  return Math.floor(flags / STALENESS_UNIT);
}

export function hasFlag(flags: number, flag: CommandFlag): boolean {
  return (flags & flag) !== 0;
}

export function withFlag(flags: number, flag: CommandFlag): number {
  return hasFlag(flags, flag) ? flags : flags + flag;
}

/** Whether the command goes through the log. */
export function isInLog(flags: number): boolean {
  return (flags & (CommandFlag.write | CommandFlag.readInLog)) !== 0;
}

/** Where a read gets its read index. This depends on the read's consistency level (see reads/read-index.ts). */
export const ReadIndexSource = {
  /** This replica is the leader. It has a lease, or confirms its leadership with a quorum. */
  quorum: 0,
  /**
   * This replica is a follower. It has a lease, or requests the index from the leader. A read waits only for the entries
   * that may change its result, and is rejected if they are late, so that its client can forward it.
   */
  follower: 1,
  /** This replica requests the index from the leader and applies it, for a read that has no client's queue. */
  leader: 2,
  /** Like `leader`, but for a bounded-staleness read. If the request fails, the read is rejected with `TOO_STALE`. */
  leaderForStale: 3,
  /**
   * This replica reuses an index that it got from the leader earlier. The index is recent enough for the read's
   * staleness bound, and is already applied.
   */
  learned: 4,
  /** Like `learned`, but this replica hasn't applied the index yet. */
  learnedNotApplied: 5,
  /** This replica's applied index, for a read that allows any staleness. */
  applied: 6,
} as const;
export type ReadIndexSource = (typeof ReadIndexSource)[keyof typeof ReadIndexSource];

// ---- command sink -----------------------------------------------------------------------------------------------
//
// A sink receives a command's outcome. It is either the gateway's table of pending commands or the reply buffer for
// another node.

/**
 * Exactly one of the two methods is called for each submitted command, and never before the submitting call has
 * returned. The byte arrays are views that are valid only during the call.
 */
export interface CommandSink {
  /** Whether its command is no longer wanted, and must be rejected instead of waiting for memory. */
  readonly isWithdrawn?: boolean;
  /** `bytes[start, end)` is the command's result, or an error that reports an unknown outcome. */
  onResult(token: number, bytes: Uint8Array, start: number, end: number): void;
  /**
   * The command definitely didn't run. `command[start, end)` contains the command, so that it can be resubmitted. With
   * `LOW_MEMORY`, `leaderNode` is instead the node that is low on memory.
   */
  onRejected(
    token: number,
    reason: ErrorReason,
    leaderNode: NodeId,
    command: Uint8Array,
    start: number,
    end: number,
  ): void;
  /**
   * If set, a STALE_MAP result (the command went to the wrong shard) is delivered to `onRejected`, so that the sink can
   * reroute the command.
   */
  readonly reroutes?: true;
  /** Called before a result after which the sink may need the command again: a lost one, or see `mayBeResent`. */
  keep?(token: number, command: Uint8Array, start: number, end: number): void;
  /** When the command times out, which limits its wait for a lock. Called only while the command is being submitted. */
  deadlineOf?(token: number): MonoMs | undefined;
  /** The sink that this one passes the outcome on to, with the same token. Traces identify a command by that sink. */
  readonly inner?: CommandSink;
}

/** Whether the result at `start` must be delivered to the sink's `onRejected` instead of `onResult`. */
export function isRejectionFor(sink: CommandSink, result: Uint8Array, start: number): boolean {
  return (
    result[start] === Tag.failed &&
    result[start + 1] === ERROR_REASONS.STALE_MAP.number &&
    sink.reroutes === true
  );
}

/** A sink that discards the outcome. */
export const NO_REPLY: CommandSink = { onResult: () => undefined, onRejected: () => undefined };

/**
 * Fails the command that made the state machine throw. `INTERNAL` is never retried, so the command can't hit the same
 * bug on another replica.
 */
export function replyWithInternalError(sink: CommandSink, token: number): void {
  const result = new ByteWriter(64);
  putFailed(result, 'INTERNAL', 'the command hit a bug in the server', 0);
  sink.onResult(token, result.buffer, 0, result.length);
}

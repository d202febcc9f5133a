/** How commands are passed to a replica: the flags that go with a command, and the sink that gets its outcome. */
import { ByteWriter, ERROR_REASONS, type Consistency, type ErrorReason, type NodeId } from '../base/index.js';
import { putFailed, Tag } from '../kv/index.js';

// ---- command flags ----------------------------------------------------------------------------------------------
//
// Everything that goes with a command besides its bytes, as one integer: a command then needs no object on its way from
// the front end through the gateway and the forwarder to the replica.
//
//   bits 0 to 2   the `Consistency` that was asked for; of no meaning for writes
//   bits 3 to 6   `CommandFlag`
//   from bit 7    of stale reads: how old the answer may be, in milliseconds
//
// The front end says what was asked for. The gateway adds what the order of the connection's commands requires.
//
// The age may take the integer past 32 bits. So a flag is added by `withFlag`; `|` would cut the age off.

export const CommandFlag = {
  write: 0x08,
  /** A read that goes through the log, because its connection has writes pending on the shard. */
  readInLog: 0x10,
  /** The connection has reads pending on the shard: a command of the log must not be applied before their answers. */
  afterReads: 0x20,
  /** A write whose connection has nothing else pending on the shard: it may go before writes that wait. */
  alone: 0x40,
} as const;
export type CommandFlag = (typeof CommandFlag)[keyof typeof CommandFlag];

const CONSISTENCY_MASK = 0x07;
const STALENESS_UNIT = 0x80;

/** The flags of a read. `maxStalenessMs` counts for `Consistency.stale` alone. */
export function readFlags(consistency: Consistency, maxStalenessMs = 0): number {
  return consistency + maxStalenessMs * STALENESS_UNIT;
}

export function consistencyOf(flags: number): Consistency {
  return (flags & CONSISTENCY_MASK) as Consistency;
}

/** How old the answer to a stale read may be. */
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

/** Where a read gets its read index from, given its consistency (reads.ts). */
export const ReadIndexSource = {
  /** This replica leads the group, and asks a quorum whether it still does. */
  quorum: 0,
  /** This replica leads the group, and its lease says that no other one can. */
  lease: 1,
  /** This replica asks the group's leader. */
  leader: 2,
  /** As `leader`, for a read with a bound on its staleness: if it fails, the error is `TOO_STALE`. */
  leaderForStale: 3,
  /** An index that this replica learned from the leader, recently enough for the bound, and has applied. */
  learned: 4,
  /** As `learned`, but this replica has not applied it yet. */
  learnedNotApplied: 5,
  /** Whatever this replica has applied, for a stale read of any age. */
  applied: 6,
} as const;
export type ReadIndexSource = (typeof ReadIndexSource)[keyof typeof ReadIndexSource];

// ---- command sink -----------------------------------------------------------------------------------------------
//
// Where the outcome of a command goes: to the gateway's table of pending commands, or to the replies for
// another node.

/**
 * For every submitted command exactly one of the two methods is called, but never before the call that
 * submitted it has returned. The bytes are views, valid during the call.
 */
export interface CommandSink {
  /** The command ran: `bytes[start, end)` is its result, or an error that says that the outcome is unknown. */
  onResult(token: number, bytes: Uint8Array, start: number, end: number): void;
  /** The command certainly did not run. `command[start, end)` are its bytes, so that it can be submitted again. */
  onRefused(
    token: number,
    reason: ErrorReason,
    leaderNode: NodeId,
    command: Uint8Array,
    start: number,
    end: number,
  ): void;
  /** The result STALE_MAP comes as a refusal, with the command's bytes. */
  readonly reroutes?: true;
}

/** Whether this result, which begins at `start`, goes to `onRefused` of the sink. */
export function isRefusalFor(sink: CommandSink, result: Uint8Array, start: number): boolean {
  return (
    result[start] === Tag.failed &&
    result[start + 1] === ERROR_REASONS.STALE_MAP.number &&
    sink.reroutes === true
  );
}

/** The sink for commands whose outcome nobody waits for. */
export const NO_ANSWER: CommandSink = { onResult: () => undefined, onRefused: () => undefined };

/** Answers the command that made the state machine throw. Nothing retries `INTERNAL`, so it hits no other replica. */
export function answerInternalError(sink: CommandSink, token: number): void {
  const result = new ByteWriter(64);
  putFailed(result, 'INTERNAL', 'the command hit a bug in the server', 0);
  sink.onResult(token, result.buffer, 0, result.length);
}

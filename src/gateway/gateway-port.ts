/**
 * The interfaces through which the front ends (RESP and gRPC) use the gateway, and their shared limits.
 */
import type { GroupId, KeyPlacements, MonoMs, Slot } from '../base/index.js';
import { CommandFlag } from '../group/index.js';
import type { Span } from '../ports/index.js';
import type { ResultSink } from './pending-commands.js';

/** A shard and its slots, for commands that go to every shard, such as DBSIZE and FLUSHALL. */
export interface ShardRange {
  readonly shard: number;
  readonly firstSlot: Slot;
  /** Inclusive. */
  readonly lastSlot: Slot;
}

/**
 * Marks a write whose caller waits for its outcome, however long an outage lasts. After its deadline, the gateway makes
 * no more attempts to run the write, but keeps waiting for the outcome of earlier attempts. The write gets its result
 * or a definite failure. It gets `OUTCOME_UNKNOWN` only if the node stops or its session expires first.
 */
export const AWAITS_OUTCOME = CommandFlag.write;

/** Marks a linearizable read that must go through the shard's log, as a write does. */
export const READS_IN_LOG = CommandFlag.readInLog;

export interface CommandGateway {
  /**
   * Runs one encoded command (kv/encoding/command-encoding.ts) on the shard that owns `slot`. `bytes[start, end)` is
   * copied before this call returns. `sink.onResult(token, …)` is called exactly once, no later than `deadline`, and
   * never from inside this call. One sink's commands on one shard take effect in the order in which they were
   * submitted.
   *
   * While its keys are moving between shards, the command waits, and then runs on the shard that has them. A command
   * without keys follows `slot` to its new shard. A command on all of a shard's keys, such as DBSIZE, is not rerouted.
   * It runs on exactly the keys that the current map assigns to the shard, or fails with `STALE_MAP` if the map
   * changes.
   *
   * @param flags For a write, 0 or `AWAITS_OUTCOME`. For a read, the result of `readFlags`, or `READS_IN_LOG`.
   *   A follower or stale read sees the writes submitted before it, and may also see writes submitted after it.
   * @param span The span of the client's request, if it is traced.
   */
  submit(
    slot: Slot,
    bytes: Uint8Array,
    start: number,
    end: number,
    deadline: MonoMs,
    sink: ResultSink,
    token: number,
    flags?: number,
    span?: Span | null,
  ): void;
  /**
   * Like `submit`, but the command runs in the given shard or fails with `STALE_MAP`. The shard doesn't need to own any
   * slots. The method is for clients with sessions, because only the shard that got the first attempt can recognize a
   * retry.
   */
  submitToShard(
    shard: GroupId,
    bytes: Uint8Array,
    start: number,
    end: number,
    deadline: MonoMs,
    sink: ResultSink,
    token: number,
    flags?: number,
    span?: Span | null,
  ): void;
  /**
   * Runs a command, script or transaction whose keys may be in any shards, as one strictly serializable transaction
   * (docs/decisions/0116-transactions-across-shards.md). `request` is copied, and the flags byte in its encoding must
   * be 0. The result is the same as a single shard would return. The request runs after the sink's earlier commands and
   * before its later ones.
   *
   * @param slots If `request` is a transaction, one slot for each of its commands. A command without keys runs in that
   *   slot. A command on all of a shard's keys fails with `STALE_MAP` if keys move before it runs.
   */
  submitAtomic(
    request: Uint8Array,
    slots: readonly Slot[] | null,
    deadline: MonoMs,
    sink: ResultSink,
    token: number,
    flags?: number,
    span?: Span | null,
  ): void;
  /**
   * Call this when the sink's connection closes. Its results are dropped. If one of its in-flight commands pops an
   * element, the element is put back.
   */
  forget(sink: ResultSink): void;
  /** The current shard map's rules that keep a prefix or database in one shard. They determine each key's slot. */
  readonly placements: KeyPlacements;
  /** Returns the slot's shard, for splitting multi-key commands. Returns -1 while the shard map is unknown. */
  shardOf(slot: Slot): number;
  /** Returns all shards, or an empty list while the shard map is unknown. */
  shards(): readonly ShardRange[];
  /**
   * Whether the gateway accepts more commands. If not, stop reading from clients until the `onRoom` listener is called.
   */
  readonly hasRoom: boolean;
  onRoom(listener: () => void): void;
}

/** A scratch buffer above this size is released after the event loop turn that needed it. */
export const SCRATCH_BYTES_KEPT_MAX = 1024 * 1024;

/** What the front ends (RESP and gRPC) know of the gateway and the cluster, and their common limits. */
import type { GroupId, KeyPlacements, MonoMs, NodeId, Slot, Term } from '../base/index.js';
import { CommandFlag } from '../group/index.js';
import type { Span } from '../ports/index.js';
import type { ShardMap } from '../topology/index.js';
import type { ResultSink } from './pending-commands.js';

/** For commands that go to every shard, such as DBSIZE and FLUSHALL. */
export interface ShardRange {
  readonly shard: number;
  readonly firstSlot: Slot;
  /** Included. */
  readonly lastSlot: Slot;
}

/**
 * The flag for a write whose caller awaits its outcome through any outage. Its deadline only limits how long it may be sent. It
 * gets its result or a definite failure, and `OUTCOME_UNKNOWN` only if the node stops or its session ends first.
 */
export const AWAITS_OUTCOME = CommandFlag.write;

export interface CommandGateway {
  /**
   * Runs one encoded command (kv/encoding/command-encoding.ts; `bytes[start, end)`, copied before the call returns) on the shard that
   * owns `slot`. Exactly one `sink.onResult(token, …)` follows, never from inside this call, by `deadline` at the
   * latest. Commands of one sink on one shard take effect in the order of the calls. `flags` of a write may be `AWAITS_OUTCOME`. Those of a read are those of
   * `readFlags`; a read that any replica may answer sees the writes called before it, and may see some that were called
   * after it. `span` is that of the client's request, if it is traced.
   *
   * During a hand-over the command waits, and follows its keys, or without keys its slot. The exception is a command on all keys of
   * a shard, such as DBSIZE. It runs on exactly the keys that the map gives the shard now, or gets `STALE_MAP` once the map has changed.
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
   * Like `submit`, but the command runs in this shard or not at all: the sink gets its `STALE_MAP`. The shard may have no slots.
   * This is for clients with sessions, which only the shard of the first attempt knows.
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
   * Runs a call, a script or a transaction whose keys may be in any shards, as one strictly serializable transaction
   * (docs/decisions/0116-transactions-across-shards.md). The request has no flags, and is copied. Its result is the one that a single shard
   * would give. It runs after the sink's earlier commands, and before its later ones.
   *
   * @param slots For a transaction: where each of its commands runs if it has no keys. A command on all keys of a shard fails with
   *   `STALE_MAP` if keys move first.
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
  /** The sink's connection is closed: its results are dropped, and what its pops under way take is put back. */
  forget(sink: ResultSink): void;
  /** Gives each key its slot, by the present shard map. */
  readonly placements: KeyPlacements;
  /** Shard of a slot, to split commands with several keys. -1 while the shard map is unknown. */
  shardOf(slot: Slot): number;
  /** Every shard; empty while the shard map is unknown. */
  shards(): readonly ShardRange[];
  /** Whether the gateway accepts more commands. If not, don't read from clients until `onRoom`. */
  readonly hasRoom: boolean;
  onRoom(listener: () => void): void;
}

/** Leaders of shards and addresses of nodes: for redirects, hints, and the shard maps that clients get. */
export interface ClusterDirectory {
  readonly nodeId: NodeId;
  clusterId(): string;
  map(): ShardMap;
  /** The node that leads a shard, as far as this node knows; 0: unknown. This node only while its replica serves. */
  leaderOf(shard: GroupId): NodeId;
  /** Whether this node has a replica that can answer the shard's `follower` and `stale` reads. */
  servesAnyReads(shard: GroupId): boolean;
  /** The term in which that node leads; 0: unknown. */
  leaderTermOf(shard: GroupId): Term;
  /** `listener` is called after each change of the map or of a leader. */
  onChange(listener: () => void): void;
}

/** A scratch buffer above this size is given back after the turn that needed it. */
export const SCRATCH_BYTES_KEPT_MAX = 1024 * 1024;

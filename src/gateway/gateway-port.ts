/** What the front ends (RESP and gRPC) know of the gateway and the cluster. Their tests use fakes. */
import type { GroupId, MonoMs, NodeId, Slot, Term } from '../base/index.js';
import { CommandFlag, hasFlag, withFlag } from '../group/index.js';
import type { Span } from '../ports/index.js';
import type { ShardMap } from '../topology/index.js';

/** Gets the results of submitted commands. `bytes[start, end)` is one result (kv/encoding/result.ts), valid during the call. */
export interface ResultSink {
  /** Counts the submitted commands without an answer. The gateway keeps it. */
  readonly unanswered: PendingCounts;
  onResult(token: number, bytes: Uint8Array, start: number, end: number): void;
}

/** For commands that go to every shard, such as DBSIZE and FLUSHALL. */
export interface ShardRange {
  readonly shard: number;
  readonly firstSlot: Slot;
  /** Included. */
  readonly lastSlot: Slot;
}

export interface CommandGateway {
  /**
   * Runs one encoded command (kv/encoding/command-encoding.ts; `bytes[start, end)`, copied before the call returns) on the shard that
   * owns `slot`. Exactly one `sink.onResult(token, …)` follows, never from inside this call, by `deadline` at the
   * latest. Commands of one sink on one shard take effect in the order of the calls. `flags` (of reads alone) are those of
   * `readFlags`; a read that any replica may answer sees the writes called before it, and may see some that were called
   * after it. `span` is that of the client's request, if it is traced.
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
  /** The sink's connection is closed: its results are dropped. */
  forget(sink: ResultSink): void;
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

const BUCKETS = 32;

/**
 * Counts the commands of one connection (or stream) that have no answer yet, by shard. The counts decide what its next command
 * on a shard must wait for (docs/decisions/0001-order-and-batching.md).
 *
 * Shards share 32 counters of each kind. When two shards use the same counter, a read may go through the log without need.
 */
export class PendingCounts {
  /** Over all shards. `ordered` commands go through the log. */
  reads = 0;
  ordered = 0;
  /** Row of the newest one in the gateway's table, which keeps it; -1: none. */
  firstRow = -1;
  /** For each bucket the reads and the ordered commands. Made with the first command, so that idle connections are cheap. */
  private counters: Uint32Array | null = null;

  get total(): number {
    return this.reads + this.ordered;
  }

  readsOf(shard: GroupId): number {
    return this.counters === null ? 0 : (this.counters[indexOf(shard)] as number);
  }

  orderedOf(shard: GroupId): number {
    return this.counters === null ? 0 : (this.counters[indexOf(shard) + 1] as number);
  }

  /** Adds to the flags of the connection's next command on the shard what its unanswered commands require. */
  withOrder(flags: number, shard: GroupId): number {
    const isWrite = hasFlag(flags, CommandFlag.write);
    const ordered = this.orderedOf(shard);
    if (!isWrite && ordered === 0) return flags;
    const inLog = isWrite ? flags : withFlag(flags, CommandFlag.readInLog);
    if (this.readsOf(shard) > 0) return withFlag(inLog, CommandFlag.afterReads);
    return ordered === 0 ? withFlag(inLog, CommandFlag.alone) : inLog;
  }

  add(shard: GroupId, isOrdered: boolean): void {
    this.counters ??= new Uint32Array(2 * BUCKETS);
    const at = indexOf(shard) + (isOrdered ? 1 : 0);
    this.counters[at] = (this.counters[at] as number) + 1;
    if (isOrdered) this.ordered++;
    else this.reads++;
  }

  remove(shard: GroupId, isOrdered: boolean): void {
    const counters = this.counters as Uint32Array;
    const at = indexOf(shard) + (isOrdered ? 1 : 0);
    counters[at] = (counters[at] as number) - 1;
    if (isOrdered) this.ordered--;
    else this.reads--;
  }
}

function indexOf(shard: GroupId): number {
  return 2 * (shard & (BUCKETS - 1));
}

// ---- limits -----------------------------------------------------------------------------------------------------
//
// Limits that all front ends have, and that are not settings.

/** The longest time to live that a client may give: 2^52 ms, so that now + ttl stays a safe integer. */
export const EXPIRY_MS_MAX = 2 ** 52;
/** A scratch buffer above this size is given back after the turn that needed it. */
export const SCRATCH_BYTES_KEPT_MAX = 1024 * 1024;

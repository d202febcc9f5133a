/**
 * Everything that the front ends may know of the gateway. They parse, authenticate and encode. The gateway does the
 * rest: ordering, routing, fan-out, transactions, blocking, retries, and requeueing undelivered pops.
 */
import type { ClientMemory, GroupId, KeyPlacements, Slot } from '../base/index.js';
import type { Arguments } from '../protocol/index.js';
import type { Command } from '../kv/index.js';
import type { GatewayClient, Request } from './request.js';
import type { ResultStreams } from './streams/result-streams.js';
import type { ConnectionSessions } from './sessions/connection-sessions.js';

export { BLOCKED_KEYS_MAX } from './blocking/blocked-command.js';
export { WAITERS_BYTES_MAX } from './blocking/wait-queues.js';
export { ClientQueue, SEVERAL_SHARDS, type BlockingRequest } from './client-queue.js';
export { ACROSS_SHARDS, addKeys, SEVERAL_SLOTS, withPlacementHint } from './fan-out/locate.js';
export { joinResults, problemOf } from './fan-out/results.js';
export {
  internalClient,
  READS_IN_LOG,
  Request,
  type GatewayClient,
  type Pop,
  type Waiting,
} from './request.js';
export {
  interruptsConnection,
  type CommandReceipt,
  type ConnectionSession,
  type FenceOutcome,
} from './sessions/connection-sessions.js';
export { SESSION_LIFETIME_MS, type SessionGrants } from './sessions/sessions.js';
export { SLICE_MARGIN_BYTES, type ResultStream } from './streams/result-streams.js';

/** A shard and its slots, for commands that go to every shard, such as DBSIZE and FLUSHALL. */
export interface ShardRange {
  readonly shard: GroupId;
  readonly firstSlot: Slot;
  /** Inclusive. */
  readonly lastSlot: Slot;
}

export interface CommandGateway {
  /**
   * Runs a request. `client.onResult` is called exactly once, by the deadline (replies/deadline.ts), and never from inside this
   * call. One client's requests on one shard take effect in the order in which they were submitted. A cross-shard
   * transaction runs after all of the client's earlier requests, and before all later ones.
   */
  submit(client: GatewayClient, request: Request): void;
  /**
   * Call this when the client's connection closes. Its results are dropped. If one of its requests in flight pops an
   * element, the element is requeued.
   */
  forget(client: GatewayClient): void;
  /**
   * Whether the gateway accepts more requests. If not, stop reading from clients until the `onRoom` listener is called.
   */
  readonly hasRoom: boolean;
  onRoom(listener: () => void): void;
  /** The sessions of resumable connections. */
  readonly connections: ConnectionSessions;
  /** The budget for everything that the node holds for its clients. */
  readonly memory: ClientMemory;
  /** Reads long results. A client that sets `HeaderFlag.sliced` must `open` or `discard` each result that `isLong`. */
  readonly streams: Pick<ResultStreams, 'isLong' | 'open' | 'discard' | 'sliceBytes'>;

  /**
   * Returns a slot of the shard that runs a command or script, or `ACROSS_SHARDS` if its keys are in several shards.
   * The arity must have been checked, and for a script, also the number of keys.
   */
  locate(database: number, command: Command, args: Arguments): Slot;
  /** Given where two commands run, returns where they run together: `a`, or `ACROSS_SHARDS`. */
  commonSlot(a: Slot, b: Slot): Slot;
  /** The current shard map's rules that keep a prefix or database in one shard. They determine each key's slot. */
  readonly placements: KeyPlacements;
  /** Returns all shards, or an empty list while the shard map is unknown. */
  shards(): readonly ShardRange[];

  /** Whether a client should submit this command with `Request.mayBlock`. */
  mayBlock(database: number, command: Command, args: Arguments): boolean;
  /** How many of the node's clients are blocked, and how many of those have a timeout. */
  readonly blockedCount: number;
  readonly timedBlockedCount: number;
}

/** A scratch buffer above this size is released after the event loop turn that needed it. */
export const SCRATCH_BYTES_KEPT_MAX = 1024 * 1024;

/**
 * Everything that the front ends may know of the gateway. They parse, authenticate and encode. The gateway does the
 * rest: ordering, routing, fan-out, transactions, blocking, retries, and what becomes of each reply (replies/).
 */
import type {
  GroupId,
  KeyPlacements,
  MemoryAccount,
  MemoryConsumer,
  Slot,
} from '../../foundation/base/index.js';
import type { Arguments } from '../../shard/protocol/index.js';
import type { Command } from '../../shard/kv/index.js';
import type { GatewayClient, Request } from './request.js';
import type { Gathering } from './replies/gathering.js';
import type { OrderedEncoder, OrderedWindow } from './replies/ordered-window.js';
import type {
  BatchEncoder,
  BatchWindow,
  ClientOutput,
  UnorderedEncoder,
  UnorderedWindow,
} from './replies/unordered-window.js';
import type { SliceEncoder, WindowLimits } from './replies/window.js';
import type { ConnectionSessions } from './sessions/connection-sessions.js';

export { BLOCKED_KEYS_MAX } from './blocking/blocked-command.js';
export { WAITERS_BYTES_MAX } from './blocking/wait-queues.js';
export { ClientQueue, SEVERAL_SHARDS, type BlockingRequest, type Home } from './client-queue.js';
export { ACROSS_SHARDS, addKeys, SEVERAL_SLOTS, withPlacementHint } from './fan-out/locate.js';
export { joinResults, problemOf } from './fan-out/results.js';
export {
  INDEPENDENT_READ,
  internalClient,
  READS_IN_LOG,
  Request,
  type GatewayClient,
  type ReplyRoom,
  type Waiting,
} from './request.js';
export {
  isTransientFailure,
  type StoredReply,
  type ConnectionSession,
  type FenceOutcome,
} from './sessions/connection-sessions.js';
export type { SessionGrants } from './sessions/sessions.js';
export { FIRST_QUERY_TOKEN, ReplyKind } from './replies/pending-replies.js';
export type { Queries } from './replies/ordered-window.js';
export type { UndeliveredPops } from './replies/pops.js';
export { SLICE_MARGIN_BYTES } from './replies/window.js';
export type {
  BatchWindow,
  Gathering,
  OrderedEncoder,
  OrderedWindow,
  SliceEncoder,
  UnorderedWindow,
  WindowLimits,
};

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
  /** Whether one of the client's requests can't be sent, because its shard's leader isn't known. */
  waitsForLeader(client: GatewayClient): boolean;
  /**
   * Whether the gateway accepts more requests. If not, stop reading from clients until the `onRoom` listener is called.
   */
  readonly hasRoom: boolean;
  /** Without `hasRoom`: whether it still accepts commands of up to `SMALL_COMMAND_BYTES`, because large ones have taken the room. */
  readonly hasRoomForSmall?: boolean;
  onRoom(listener: () => void): void;
  /** The sessions of resumable connections. */
  readonly connections: ConnectionSessions;

  // A client that sets `HeaderFlag.sliced` must give each result to its window (replies/window.ts).

  /** `wake` asks for a turn of the front end. */
  orderedWindow<Long extends SliceEncoder>(
    limits: WindowLimits,
    encoder: OrderedEncoder,
    wake: () => void,
  ): OrderedWindow<Long>;
  unorderedWindow<Long extends SliceEncoder>(
    limits: WindowLimits,
    output: ClientOutput,
    encoder: UnorderedEncoder<Long>,
  ): UnorderedWindow<Long>;
  batchWindow(limits: WindowLimits, output: ClientOutput, client: GatewayClient & BatchEncoder): BatchWindow;
  readonly gathering: Gathering;
  /** Stop reading from a client that has more unread replies than this. It is 0 while the memory for clients is full. */
  readonly unsentBytesMax: number;
  /** The node's memory for clients while its data uses all of `memory.max`. Infinity if there is no limit. */
  readonly clientBytesMin: number;
  /** Lets a connection report its size to the node's memory for clients. */
  accountOf(consumer: MemoryConsumer): MemoryAccount;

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

  /** Whether the key `bytes[start, end)` may have a compressed value. */
  mayCompressKey(bytes: Uint8Array, start: number, end: number): boolean;

  /** Whether a client should submit this command with `Request.mayBlock`. */
  mayBlock(database: number, command: Command, args: Arguments): boolean;
  /** How many of the node's clients are blocked, and how many of those have a timeout. */
  readonly blockedCount: number;
  readonly timedBlockedCount: number;
}

/** A scratch buffer above this size is released after the event loop turn that needed it. */
export const SCRATCH_BYTES_KEPT_MAX = 1024 * 1024;

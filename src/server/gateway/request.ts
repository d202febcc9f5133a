/** What a front end gives the gateway: a `Request`, and the `GatewayClient` that receives its result. */
import {
  copyBytes,
  EMPTY_BYTES,
  isLarge,
  type ByteWriter,
  type GroupId,
  type LinkOwner,
  type MonoMs,
  type Slot,
} from '../../foundation/base/index.js';
import { CommandFlag } from '../../replication/group/index.js';
import { dropSessionFields, type Arguments, type Script } from '../../shard/protocol/index.js';
import type { Command } from '../../shard/kv/index.js';
import type { Span } from '../../foundation/ports/index.js';
import { ClientQueue, type Home } from './client-queue.js';
import { ACROSS_SHARDS } from './fan-out/locate.js';

/**
 * Marks a write whose client waits for its outcome, however long an outage lasts. After its deadline, the gateway makes
 * no more attempts to run the write, but keeps waiting for the outcome of earlier attempts. The write gets its result
 * or a definite failure. It gets `OUTCOME_UNKNOWN` only if the node stops or its session expires first.
 */
export const AWAITS_OUTCOME = CommandFlag.write;

/** Marks a blocking command's try that must not overtake the clients that wait. See `CommandFlag.newPop`. */
export const NEW_POP = CommandFlag.newPop;

/** Marks a linearizable read that must go through the shard's log, as a write does. */
export const READS_IN_LOG = CommandFlag.readInLog;

/** See `CommandFlag.independent`. */
export const INDEPENDENT_READ = CommandFlag.independent;

/**
 * One command, script or transaction. The gateway uses a request only during `submit`, so a front end can reuse one
 * object for all of its requests.
 */
export class Request {
  /**
   * `bytes[start, end)` is the encoded request (shard/protocol/command-encoding.ts). The byte for the routing epoch in
   * its header belongs to the gateway, which overwrites it.
   */
  bytes: Uint8Array = EMPTY_BYTES;
  start = 0;
  end = 0;
  /** Whether the caller won't use the bytes again. The gateway then doesn't have to copy a large request. */
  isGiven = false;
  /** Identifies the request's result. */
  token = 0;
  /** When the request times out, unless it makes progress (replies/deadline.ts). */
  deadline: MonoMs = 0;
  /** The caller's own deadline, or Infinity if it has none. The request waits no longer than this. */
  deadlineMax: MonoMs = 0;
  /** If not 0, the caller restarts its own deadline with this much time whenever it hears that the shard is busy. */
  renewalMs = 0;
  /**
   * Where the request runs:
   * - `keys`: in the shards of its keys, as one transaction. For a request in a session, call `withHome`.
   * - `slot`: in the shard of `slot`, which has all of its keys. If a slot migration moves them, the request follows.
   *   The exception is a command on all of a shard's keys, such as DBSIZE. It runs on exactly the keys that the current
   *   map assigns to the shard, or fails with `STALE_MAP`.
   * - `shard`: in `shard`, or it fails with `STALE_MAP`. This is for clients with sessions, because only the shard that
   *   got the first attempt can recognize a retry.
   */
  target: 'keys' | 'slot' | 'shard' = 'keys';
  slot: Slot = 0;
  shard: GroupId = 0;
  home: Home | null = null;
  /**
   * For a transaction with the target `keys`: one slot for each of its commands. A command without keys runs in that
   * slot. If it uses all of the shard's keys, the transaction fails with `STALE_MAP` if keys move before it runs.
   */
  slots: readonly Slot[] | null = null;
  /**
   * For a write, any of `AWAITS_OUTCOME` and `NEW_POP`. For a read, the result of `readFlags`, or `READS_IN_LOG`. A stale
   * read sees the writes submitted before it, and may also see writes submitted after it.
   */
  flags = 0;
  /** The span of the client's request, if it is traced. */
  span: Span | null = null;
  /**
   * Lets a command wait until its keys are ready, as BLPOP does. The command's own timeout then replaces `deadline`.
   * Set this only if `CommandGateway.mayBlock` or `Command.blocks` returned true. It must be the client's only pending
   * request.
   */
  mayBlock = false;
  /** With `mayBlock`: how much of the command's timeout has already passed. */
  waitedMs = 0;
  /** With `mayBlock`: the client may have disconnected, so a write that would block gets an empty result instead. */
  hasInputEnded = false;
  /**
   * If not 0, the request gets a stored reply with this number in `ClientQueue.session`. Its client needs `mayCrossShards`.
   * A read needs the target `slot` and `READS_IN_LOG`.
   */
  commandNumber = 0;
  /** With `commandNumber`: see `ConnectionTag.shape`. */
  shape = 0;
  /** Set by a window that has dropped the request's result. The request then waits for room, as a write does. */
  isRepeat = false;
  /** Set for one of a scan's queries. It is exempt from `GatewayClient.keepsOrder`, so that they can run in parallel. */
  isQuery = false;
  /** Set if its values must not be compressed, because their stored sizes could reveal a secret. */
  staysPlain = false;
  /** For a request that has waited in the gateway: what `GatewayClient.keepsOrder` was when it was submitted. */
  keptOrder: boolean | null = null;

  /** Creates a request with token 0. */
  static of(bytes: Uint8Array, deadline: MonoMs): Request {
    return new Request().reset(bytes, 0, bytes.length, 0, deadline);
  }

  /** Starts a new request with the target `keys`. All other fields get their defaults. */
  reset(bytes: Uint8Array, start: number, end: number, token: number, deadline: MonoMs): this {
    this.bytes = bytes;
    this.start = start;
    this.end = end;
    this.token = token;
    this.deadline = this.deadlineMax = deadline;
    this.target = 'keys';
    this.flags = this.commandNumber = this.waitedMs = this.renewalMs = 0;
    this.slots = this.span = this.home = this.keptOrder = null;
    this.mayBlock =
      this.hasInputEnded =
      this.isGiven =
      this.isRepeat =
      this.isQuery =
      this.staysPlain =
        false;
    return this;
  }

  /** Like `reset`, for the contents of a reused writer. A large request takes the buffer, which leaves `w` empty. */
  resetFrom(w: ByteWriter, token: number, deadline: MonoMs): this {
    this.reset(w.buffer, 0, w.length, token, deadline);
    if (!isLarge(w.length)) return this;
    w.buffer = new Uint8Array(256);
    w.reset();
    return this.given();
  }

  /** Lets progress move the deadline. Without this call, it is fixed. */
  until(deadlineMax: MonoMs, renewalMs = 0): this {
    this.deadlineMax = Math.max(this.deadline, deadlineMax);
    this.renewalMs = renewalMs;
    return this;
  }

  /** Prepares a request that repeats `other`, apart from its bytes and its deadline. */
  repeating(other: Request): this {
    ({
      token: this.token,
      target: this.target,
      slot: this.slot,
      shard: this.shard,
      flags: this.flags,
    } = other);
    ({ deadlineMax: this.deadlineMax, renewalMs: this.renewalMs } = other);
    this.isRepeat = true;
    return this;
  }

  given(isGiven = true): this {
    this.isGiven = isGiven;
    return this;
  }

  /** Makes sure that a large request's bytes can be kept. */
  own(): void {
    if (this.isGiven || !isLarge(this.end - this.start)) return;
    this.bytes = copyBytes(this.bytes, this.start, this.end);
    this.start = 0;
    this.end = this.bytes.length;
  }

  /** `slot` may be any result of `CommandGateway.locate`. */
  toSlot(slot: Slot): this {
    this.target = slot === ACROSS_SHARDS ? 'keys' : 'slot';
    this.slot = slot;
    return this;
  }

  /** Moves the session fields out of the bytes, which get divided. */
  withHome(home: Home): this {
    this.home = home;
    this.start = dropSessionFields(this.bytes, this.start);
    return this;
  }

  toShard(shard: GroupId): this {
    this.target = 'shard';
    this.shard = shard;
    return this;
  }

  with(flags: number, span: Span | null = null): this {
    this.flags = flags;
    this.span = span;
    return this;
  }

  view(): Uint8Array {
    return this.bytes.subarray(this.start, this.end);
  }
}

/**
 * Why a request has no result yet, although nothing has failed:
 * - `busy`: its shard is busy with a long request. This is reported about twice a second.
 * - `slices`: a slice of its result has just arrived from another node.
 * - `here`: another node couldn't answer sooner, because this node leads the shard or knows of a busy one, or the
 *   request waits for room. This is reported many times a second.
 */
export type Waiting = 'busy' | 'slices' | 'here';

/** What the rest of the gateway asks a client's window (replies/window.ts). */
export interface ReplyRoom {
  /**
   * Whether a write that returns data, or a repeated request, may be sent. If not, the gateway delays it and the client's
   * later requests on its shard. This must become true once all earlier replies have been read.
   */
  hasRoomFor(token: number): boolean;
  /** Called just before the result of a plain pop that took something. Without it, the pop counts as delivered. */
  addPop?(token: number, pop: Pop): void;
  /** These two are for a blocking command. It needs them if its client shares its output with other clients. */
  hasRoomForElements?(): boolean;
  hasRoomForRead?(bytes: number): boolean;
}

/** A source of requests that must stay in order, such as a connection. */
export interface GatewayClient {
  readonly queue: ClientQueue;
  /**
   * If set, a request whose keys a slot migration separates becomes a cross-shard transaction. Otherwise it fails with
   * `KvError.severalShards`.
   */
  readonly mayCrossShards?: true | undefined;
  /**
   * If true when a request is submitted, it takes effect after the client's earlier requests in all shards, and not only in its
   * own. The client needs `mayCrossShards`.
   */
  readonly keepsOrder?: boolean;
  /** If set, the client's linearizable reads go to the leader even if this node has a follower. */
  readonly readsAtLeader?: true;
  /**
   * Receives a request's result (shard/protocol/result.ts). `bytes[start, end)` is valid only during the call. The
   * result of a request with `mayBlock` may be empty. The client must then be disconnected without a reply.
   */
  onResult(token: number, bytes: Uint8Array, start: number, end: number): void;
  /** Looks up a script that was submitted without its text, and has to run in another shard. */
  scriptOf?(digest: string): Script | undefined;

  /** The user, for whom keys are moved together if they are too large for a cross-shard transaction. */
  readonly linkOwner?: LinkOwner | undefined;
  /** Without a window, the client always has room for a reply. */
  readonly window?: ReplyRoom | undefined;
  onWaiting?(token: number, why: Waiting): void;
  /**
   * Called before each try of a blocking command. The user may have lost the permission, and a command that `isBlocked`
   * must keep waiting during CLIENT PAUSE.
   */
  admitTry?(
    command: Command,
    args: Arguments,
    isBlocked: boolean,
  ): 'now' | 'later' | { readonly error: string };
}

/** The lower half of the gateway (routing/dispatcher.ts). The methods keep the promises of `CommandGateway`. */
export interface ShardDispatcher {
  /** Runs a request whose target is a slot or a shard. */
  submit(client: GatewayClient, request: Request): void;
  /** Runs a request as one strictly serializable transaction, whichever shards its keys are in. */
  submitTransaction(client: GatewayClient, request: Request): void;
  /** Gives a request this result without running it. `result` must not change. */
  reply(client: GatewayClient, request: Request, result: Uint8Array): void;
  /** Forgets the requests in the client's queue. They get no results, but may still run (routing/left-requests.ts). */
  forget(client: GatewayClient): void;
  waitsForLeader(client: GatewayClient): boolean;
  readonly isStopped?: boolean;
  readonly hasRoom: boolean;
  readonly hasRoomForSmall?: boolean;
  onRoom(listener: () => void): void;
}

/** The elements that a plain pop took. Exactly one of the two methods is called, once (replies/pops.ts). */
export interface Pop {
  /** The size of its result. */
  readonly bytes: number;
  /** The reply has been written to the client's socket. */
  acknowledge(): void;
  /** The reply will never be written. */
  requeue(): void;
}

/** Creates a client for the node's own requests. Without `onResult`, their results are dropped. */
export function internalClient(onResult: GatewayClient['onResult'] = () => undefined): GatewayClient {
  return { queue: new ClientQueue(), onResult };
}

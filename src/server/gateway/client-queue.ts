/**
 * One client's pending requests, in order (docs/design/requests.md#order).
 *
 * A request normally goes straight to its shard's route, and the queue only counts it. The queue *holds* a request that
 * has to wait for the client's earlier requests or for a shard: one whose keys are moving, a cross-shard transaction, or one
 * that must not overtake a request for another shard. Later requests are then held behind it. routing/sequencer.ts releases them.
 *
 *   not holding --a request must wait, or was routed by an outdated view--> holding --none is held--> not holding
 */
import { assert, type GroupId, type MonoMs, type NodeId } from '../../foundation/base/index.js';
import { CommandFlag, hasFlag, isInLog, withFlag } from '../../replication/group/index.js';
import type { ShardMap } from '../../foundation/topology/index.js';
import { divide, type Indivisible, type Origin } from './fan-out/division.js';
import type { ConnectionShard } from './sessions/connection-shard.js';
import { NEVER, type ShardView } from './shard-view.js';
import { planOf, type Round } from './transactions/plans.js';
import type { SessionFields } from '../../shard/protocol/index.js';

/**
 * What a queue's first held request is waiting for:
 * - `responses`: the responses to requests in flight.
 * - `shard`: a shard's routing epoch, the end of its seal, or the arrival of keys that the request needs.
 * - `client`: room for its reply. The client has to read earlier replies.
 * - `transaction`: its own outcome, because it is running as a cross-shard transaction.
 */
export type WaitReason = 'nothing' | 'responses' | 'shard' | 'client' | 'transaction';

/** The value of `ClientQueue.heldFrom` while the queue has a cross-shard transaction, or a request with `isInOrder`. */
const HOLDS_ALL = 0;
/** A set of counters has the numbers of reads, ordered requests, local reads and held reads, and the shard that they belong to. */
const READS = 0;
const ORDERED = 1;
const LOCAL = 2;
const HELD = 3;
const OWNER = 4;
const SET_LENGTH = 5;
const SET_COUNT = 32;
/** See `ClientQueue.id`. */
export const QUEUE_ID_COUNT = 65_536;

/** See `ClientQueue.resultShard`. */
export const SEVERAL_SHARDS = -1;

/** A request with `Request.mayBlock`, from its start to its result. */
export interface BlockingRequest {
  /** False for a command that has no timeout, such as LMPOP. It is never blocked. */
  readonly mayBlock: boolean;
  /** True once the command has found nothing, or got no response, at least once. */
  readonly isBlocked: boolean;
  /** Whether the command may be taking elements right now. Only `CommandGateway.forget` can cancel that. */
  readonly isTaking: boolean;
  /**
   * Ends the wait, as if it had timed out or with an error (CLIENT UNBLOCK). Returns whether the command was blocked. It
   * may still return an element.
   */
  unblock(withError: boolean): boolean;
  /** Ends the wait with an empty result, because the client is closing. The command may still return an element. */
  stop(): void;
}

/** The session of a resumable connection (sessions/connection-sessions.ts). */
export interface QueueSession {
  /** Whether a pop with an unknown outcome has yet to be undone in any shard. */
  readonly hasUnknownPops: boolean;
  /** The shards that the session has used. `in` adds one if necessary. */
  readonly shards: ReadonlyMap<GroupId, ConnectionShard>;
  in(shard: GroupId): ConnectionShard;
  /** The command will get a reply that no shard stores, so it must not be resent once a later command has run. */
  onUnstored(commandNumber: number): void;
}

/**
 * The place of a cross-shard or blocking write in a gRPC client's session. `shard` commits a cross-shard write, and stores its
 * reply.
 */
export interface Home extends SessionFields {
  readonly shard: GroupId;
  readonly call?: HomeOfCall;
}

/** A blocking write stores its reply in the shard where it takes something. */
export interface HomeOfCall {
  /** The version of the client's shard map. */
  readonly mapVersion: number;
  /** The shards in which the client would look for the reply. No other shard may run the write. */
  shards: readonly GroupId[];
  /** The shards that have got the session. */
  readonly used: Set<GroupId>;
}

export class ClientQueue {
  /** The numbers of pending requests. `ordered` counts those that go through a log. */
  reads = 0;
  ordered = 0;
  /** The number of pending writes. The table of pending commands maintains it. */
  writes = 0;
  /** The requests that aren't pending yet, because they wait for compression (compression/compressor.ts). */
  compressingCount = 0;
  /** The highest `HeldRequest.sequence` of any request that has its result. */
  lastRepliedSequence = 0;
  /** The shard that ran the request whose result is being delivered. A transaction has `SEVERAL_SHARDS`. */
  resultShard: GroupId = SEVERAL_SHARDS;
  /** The shards of the transaction whose result is being delivered. It is null for any other result. */
  transactionShards: readonly GroupId[] | null = null;
  /** If set, it collects the shards in which held requests may run. */
  plannedShards: Set<GroupId> | null = null;
  /** The newest request's index in the table of pending commands, or -1. The table maintains it. */
  newestIndex = -1;
  /**
   * A number that is sent with the client's commands. While a command waits for a lock or for memory, the leader keeps
   * later commands with the same number behind it. It is 0 until the first command is sent, and changes only while
   * none is pending (pending/queue-ids.ts).
   */
  id = 0;
  isUsingId = false;
  /** See `SHARED_QUEUE`. It must be set before the first command is sent. */
  isShared = false;
  blocking: BlockingRequest | null = null;
  /** When the last blocking command stopped waiting, or null if it didn't wait. That time isn't part of its duration. */
  wokenMs: MonoMs | null = null;
  /** It changes only while no request with a `commandNumber` is pending. */
  session: QueueSession | null = null;
  /** True if the last blocking command didn't have to wait, so the next one probably won't either. */
  isBusyWorker = false;

  readonly held: HeldRequest[] = [];
  waitingFor: WaitReason = 'nothing';
  /**
   * Keeps new requests from overtaking the held ones. A new request is held unless its shard was already open when the
   * queue began holding (`ShardView.openedAt` < `heldFrom`).
   */
  heldFrom = NEVER;
  /** While it is set, the held requests wait until there are this many (routing/sequencer.ts). */
  gathering: { readonly count: number } | null = null;
  /** When a request last made progress, and the `HeldRequest.sequence` from which that counts (replies/deadline.ts). */
  progressAtMs: MonoMs = -Infinity;
  progressFrom = 0;
  private isSorted = true;
  /**
   * The counts of each shard that has pending requests. A set of counters belongs to one shard at a time, and other shards
   * that map to it use `overflow`. Allocated with the first request, so that idle connections are cheap.
   */
  private counters: Int32Array | null = null;
  private overflow: Map<number, number> | null = null;
  /** See `neighborOf`. */
  private neighbors: Map<GroupId, NodeId> | null = null;
  /** The number of committed cross-shard transactions that some of their shards have yet to apply. */
  private finishingCount = 0;
  private onFinished: (() => void) | null = null;

  // Pending requests.

  get total(): number {
    return this.reads + this.ordered;
  }

  readsOf(shard: GroupId): number {
    return this.countOf(shard, READS);
  }

  orderedOf(shard: GroupId): number {
    return this.countOf(shard, ORDERED);
  }

  hasRequestsOutside(shard: GroupId): boolean {
    return this.total > this.readsOf(shard) + this.orderedOf(shard);
  }

  /** The number of reads that a follower on this node or a neighbor has, or will get (routing/local-reads.ts). */
  localOf(shard: GroupId): number {
    return this.countOf(shard, LOCAL);
  }

  /** The neighbor that gets the shard's local reads, or 0 if this node's follower does. */
  neighborOf(shard: GroupId): NodeId {
    return this.neighbors === null ? 0 : (this.neighbors.get(shard) ?? 0);
  }

  setNeighbor(shard: GroupId, node: NodeId): void {
    (this.neighbors ??= new Map()).set(shard, node);
  }

  /** The number of requests other than local reads. */
  routedOf(shard: GroupId): number {
    return this.readsOf(shard) + this.orderedOf(shard) - this.localOf(shard);
  }

  /** Counts a pending read as local, or with -1 no longer. */
  countLocal(shard: GroupId, change: 1 | -1): void {
    this.count(shard, LOCAL, change);
  }

  /** The number of reads that this queue holds. `routedOf` includes them. */
  heldReadsOf(shard: GroupId): number {
    return this.countOf(shard, HELD);
  }

  /** Counts a pending read as held, or with -1 no longer. */
  countHeld(shard: GroupId, change: 1 | -1): void {
    this.count(shard, HELD, change);
  }

  /** Returns the flags for the next command on the shard, adding any ordering that the pending ones require. */
  withOrder(flags: number, shard: GroupId): number {
    const isWrite = hasFlag(flags, CommandFlag.write);
    const ordered = this.orderedOf(shard);
    if (!isInLog(flags) && ordered === 0) return flags;
    const inLog = isWrite ? flags : withFlag(flags, CommandFlag.readInLog);
    return this.readsOf(shard) > 0 ? withFlag(inLog, CommandFlag.afterReads) : inLog;
  }

  add(shard: GroupId, isOrdered: boolean): void {
    const counters = (this.counters ??= new Int32Array(SET_LENGTH * SET_COUNT));
    const at = setOf(shard);
    const isFree = counters[at + READS] === 0 && counters[at + ORDERED] === 0;
    if (isFree && counters[at + OWNER] !== shard && this.readsOf(shard) + this.orderedOf(shard) === 0)
      counters[at + OWNER] = shard;
    this.count(shard, isOrdered ? ORDERED : READS, 1);
    if (isOrdered) this.ordered++;
    else this.reads++;
  }

  remove(shard: GroupId, isOrdered: boolean): void {
    this.count(shard, isOrdered ? ORDERED : READS, -1);
    if (isOrdered) this.ordered--;
    else this.reads--;
  }

  private countOf(shard: GroupId, counter: number): number {
    const { counters } = this;
    if (counters === null) return 0;
    const at = setOf(shard);
    if (counters[at + OWNER] === shard) return counters[at + counter] as number;
    return this.overflow?.get(SET_LENGTH * shard + counter) ?? 0;
  }

  private count(shard: GroupId, counter: number, change: 1 | -1): void {
    const counters = this.counters as Int32Array;
    const at = setOf(shard);
    const count = this.countOf(shard, counter) + change;
    assert(count >= 0, 'a request was removed from a queue that does not count it');
    if (counters[at + OWNER] === shard) counters[at + counter] = count;
    else if (count === 0) this.overflow?.delete(SET_LENGTH * shard + counter);
    else (this.overflow ??= new Map()).set(SET_LENGTH * shard + counter, count);
  }

  // A cross-shard transaction has its result once it is committed. Its other shards apply it afterward.

  get isFinishing(): boolean {
    return this.finishingCount > 0;
  }

  beginFinishing(): void {
    this.finishingCount++;
  }

  endFinishing(): void {
    assert(this.isFinishing, 'a transaction was finished twice');
    if (--this.finishingCount > 0) return;
    const { onFinished } = this;
    this.onFinished = null;
    onFinished?.();
  }

  /** Calls `done` once the shards have applied the committed transactions or have timed out, which may be at once. */
  afterFinishing(done: () => void): void {
    assert(this.onFinished === null, 'two commands are waiting for transactions to finish');
    if (this.isFinishing) this.onFinished = done;
    else done();
  }

  // Held requests.

  get isHolding(): boolean {
    return this.heldFrom !== NEVER;
  }

  /** Whether the queue holds every new request, as it does after a cross-shard transaction, until it stops holding. */
  get holdsAll(): boolean {
    return this.heldFrom === HOLDS_ALL;
  }

  /**
   * `openedViews` is the latest `ShardView.openedAt`. No held request's keys can be moving to a shard that is already
   * open, so new requests for such a shard can't overtake a held request on the same key.
   */
  beginHolding(openedViews: number): void {
    assert(!this.isHolding && this.held.length === 0, 'the queue is already holding');
    this.heldFrom = openedViews + 1;
  }

  /** Holds every new request, because the current one may use any key. */
  holdAll(): void {
    this.heldFrom = HOLDS_ALL;
  }

  /** Adds a request. One that was sent and rejected may be older than those that are already held. */
  hold(request: HeldRequest): void {
    assert(this.isHolding, 'a request was held by a queue that is not holding');
    this.isSorted &&= request.sequence >= (this.held.at(-1)?.sequence ?? 0);
    this.held.push(request);
    if (request.isAtomic || request.isInOrder) this.heldFrom = HOLDS_ALL;
  }

  /** Puts the held requests in the order in which they were submitted. */
  sort(): void {
    assert(this.waitingFor !== 'transaction', 'the held requests were reordered during a transaction');
    if (!this.isSorted) this.held.sort((a, b) => a.sequence - b.sequence);
    this.isSorted = true;
  }

  /** Divides a held request according to the map, unless that has already been done. */
  plan(held: HeldRequest, map: ShardMap): void {
    const { request, origin } = held;
    if (held.map === map) return;
    if (!held.isAtomic) {
      const division = divide(request, origin, map);
      const isApart = typeof division === 'string' ? division === 'severalShards' : division.join !== null;
      held.division = isApart ? 'severalShards' : division;
      held.isAtomic = isApart && origin.mayCrossShards === true;
    }
    if (held.isAtomic) {
      this.heldFrom = HOLDS_ALL;
      held.division = planOf(request, origin, map);
    }
    const { division } = held;
    held.map = map;
    held.part = null;
    held.shards =
      typeof division === 'string' ? [] : division.pieces.map(({ slot }) => map.shardIdOfSlot(slot));
    if (this.plannedShards !== null) for (const shard of held.shards) this.plannedShards.add(shard);
  }

  endHolding(): void {
    assert(this.held.length === 0 && this.waitingFor !== 'transaction', 'the queue still holds requests');
    this.heldFrom = NEVER;
    this.waitingFor = 'nothing';
  }
}

function setOf(shard: GroupId): number {
  return SET_LENGTH * (shard & (SET_COUNT - 1));
}

/** A request in `ClientQueue.held`. It also has an entry in the table of pending commands, unless it has finished. */
export class HeldRequest {
  /** If true, the request runs as a cross-shard transaction while its keys are in several shards. */
  isAtomic = false;
  /** See `GatewayClient.keepsOrder`. */
  isInOrder = false;
  home: Home | null = null;
  /** The shard that last rejected the request, and the routing epoch that it rejected. The epoch is 0 for none. */
  rejectedBy: GroupId = 0;
  rejectedEpoch = 0;
  /** See `Attempt.isOrdered`. */
  isOrdered = false;
  /** See `Attempt.isLong`. */
  isLong = false;
  /** The size limit of the request's batch. It shrinks when a batch fails, and is 1 if the request must run alone. */
  batchRequestsMax = Infinity;
  /** The shard that first kept the request's batch waiting for too long. */
  slowShard: GroupId | null = null;
  /** When `slowShard` was last set. */
  slowAtMs: MonoMs = -Infinity;
  /** The map that `division` is based on. */
  map: ShardMap | null = null;
  division: Round | Indivisible = 'otherKeys';
  /** What replaces `division` in a batch if the request is in one shard, or null until that is needed (transactions/pipelines.ts). */
  part: Round | 'alone' | null = null;
  /** The shard of each piece. */
  shards: readonly GroupId[] = [];
  /** The sealed shard that the request is waiting for. This avoids parsing the request on every poll. */
  sealedBy: ShardView | undefined = undefined;
  /** True while the request waits for its keys to be moved together (routing/placement-waits.ts). */
  waitsForPlacement = false;
  /** True if the request was in flight together with later ones when it turned out to need keys of another shard. */
  mayBeOvertaken = false;

  constructor(
    readonly handle: number,
    /** The request's position among all of the gateway's requests. */
    readonly sequence: number,
    /** Held in `BUFFERS` until the request leaves `ClientQueue.held`. */
    readonly request: Uint8Array,
    readonly origin: Origin,
  ) {}
}

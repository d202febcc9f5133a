/**
 * Holds commands whose keys are moving between shards, and sends them to their new shards in order
 * (docs/decisions/0111-rerouting.md).
 *
 * Each shard has a routing epoch, a number that changes whenever the shard starts or stops serving some keys. A command
 * carries the tag that this node knows, and the shard rejects it if that tag is outdated. The shard then also rejects
 * the commands in flight behind it, which carry the same tag. The client connection that sent them takes a
 * *detour*: the rerouter waits for the outstanding responses, and resends the rejected commands before any newer ones.
 *
 * A cross-shard transaction also takes a detour. It starts once its connection has no other command in flight, and
 * later commands wait for its result (docs/decisions/0116-transactions-across-shards.md).
 *
 * Invariants:
 * - A tag is used only after the shard has reported it, and only if that report agrees with this node's map about which
 *   keys the shard owns.
 * - Near the end of a slot migration (a transfer of keys between shards), a shard is *sealed*: it rejects commands on the
 *   moving keys. If a sealed shard might reject a command, later commands from the same connection aren't sent until
 *   that command finishes.
 */
import {
  ALL_SLOTS,
  areSameOwnedKeys,
  areSameSlots,
  ByteReader,
  ByteWriter,
  Consistency,
  copyBytes,
  NO_SLOTS,
  type Counter,
  type GroupId,
  type MonoMs,
  type Ownership,
  type Slot,
} from '../../base/index.js';
import { consistencyOf, isInLog, readFlags } from '../../group/index.js';
import {
  encodeRouteStatus,
  encodeSetOwnership,
  FIRST_ROUTING_EPOCH,
  isLockedResult,
  KvError,
  putRoutingEpoch,
  readRouteStatus,
  routingEpochOf,
  Tag,
  type RouteStatus,
} from '../../kv/index.js';
import type { Timers } from '../../ports/index.js';
import { EMPTY_SHARD_MAP, type ShardMap } from '../../topology/index.js';
import {
  Mark,
  NEVER,
  PendingCounts,
  PendingState,
  ShardView,
  type CommandReplies,
  type CommandSpans,
  type PendingTable,
  type ResultSink,
} from '../pending-commands.js';
import { divide, elementsOf, sealVerdictOf, type Indivisible, type Origin } from '../division.js';
import { JoinedResult } from './joined-result.js';
import { AWAITS_OUTCOME } from '../gateway-port.js';
import {
  BATCH_BYTES_MAX,
  BATCH_REQUESTS_MAX,
  combine,
  isAcrossShards,
  mayShareTransaction,
} from '../transactions/batches.js';
import type { Outcome, TransactionCoordinator } from '../transactions/coordinator.js';
import { planOf, type Round } from '../transactions/plans.js';

/** The delay before asking a shard for its routing epoch again, if it didn't respond or lags behind this node's map. */
const RETRY_MS = 10;
/**
 * The delay before asking a shard for its routing epoch again, if it is sealed or this node's map lags behind it. This is
 * only a fallback, because in both cases a new map arrives and triggers a query.
 */
const REFRESH_MS = 500;
/** The value of `PendingCounts.heldFrom` while the connection has a cross-shard transaction. */
const HOLDS_ALL = 0;
const SEVERAL_SHARDS = Uint8Array.of(Tag.error, KvError.severalShards);

/** A request that replaces a held request. */
export interface Replacement {
  readonly view: ShardView;
  readonly slot: Slot;
  readonly request: Uint8Array;
  readonly sink: ResultSink;
  readonly token: number;
  readonly marks: number;
}

export interface RerouterDeps {
  readonly table: PendingTable;
  readonly replies: CommandReplies;
  readonly spans: CommandSpans | null;
  readonly timers: Timers;
  readonly now: () => MonoMs;
  readonly ownershipOf: (shard: GroupId) => Ownership;
  /** Sends one of the node's own requests to a shard. */
  readonly submit: (shard: GroupId, request: ByteWriter, sink: ResultSink) => void;
  /**
   * Frees a command's row in `table`, and sends these requests instead. They inherit the command's deadline and its
   * position among the connection's commands.
   */
  readonly replace: (pendingIndex: number, replacements: readonly Replacement[]) => void;
  readonly coordinator: Pick<TransactionCoordinator, 'run'>;
  readonly rejections: Counter;
  readonly isStopped: () => boolean;
}

interface HeldRequest {
  readonly handle: number;
  readonly sequence: number;
  readonly request: Uint8Array;
  /** The shard that last rejected the request, and the routing epoch that it rejected. The tag is 0 if there was none. */
  rejectedBy: GroupId;
  rejectedEpoch: number;
  /** Set if the request must be atomic. It runs as a cross-shard transaction if its keys are in multiple shards. */
  atomicOrigin: Origin | null;
  /** See `Attempt.isOrdered`. */
  isOrdered: boolean;
  /** True if the request must run by itself, for example because it failed as part of a batch. */
  isAlone: boolean;
  /** The map that `division` is based on. */
  map: ShardMap | null;
  division: Round | Indivisible;
  /** The shard of each piece. */
  shards: readonly GroupId[];
  /** The sealed shard that the request is waiting for. This avoids parsing the request on every poll. */
  sealedBy: ShardView | undefined;
}

/** One connection's waiting commands. */
interface HoldQueue {
  readonly counts: PendingCounts;
  held: HeldRequest[];
  /** Whether `held` is in arrival order. */
  isSorted: boolean;
  /** True if the first requests in `held` are running as a transaction. */
  isRunning: boolean;
  /**
   * When the connection last finished a transaction. The held commands' timeouts restart at that time, because a
   * pipeline of transactions may take longer than one timeout.
   */
  progressAtMs: MonoMs;
  timeoutMs: number;
}

/** See `Rerouter.send`. */
type Progress = 'done' | 'awaited' | 'skipped' | 'blocked' | 'atomic';

export class Rerouter {
  private map = EMPTY_SHARD_MAP;
  /** Indexed by shard ID. */
  private readonly views: (ShardView | undefined)[] = [];
  private openedViews = 0;
  private readonly holdQueues = new Map<PendingCounts, HoldQueue>();
  private readonly due = new Set<HoldQueue>();

  constructor(private readonly deps: RerouterDeps) {}

  /** The shard must be in the map that was last passed to `follow`. */
  viewOf(shard: GroupId): ShardView {
    return this.views[shard] ?? this.createFirstView(shard);
  }

  /** Must be called with the node's map before any command is routed by it. */
  follow(map: ShardMap): void {
    if (map !== this.map) this.onMap(map);
  }

  private onMap(map: ShardMap): void {
    const hasSamePlacements = map.placements.hasSlotsOf(this.map.placements);
    this.map = map;
    const outdated: ShardView[] = [];
    for (const view of this.views) {
      if (view === undefined) continue;
      const entry = map.shard(view.shard);
      view.askAtMs = -Infinity;
      const hasSameKeys = entry !== null && hasSamePlacements && areSameSlots(entry, view.keys);
      if (!hasSameKeys || (view.next !== null && this.epochOf(view.shard) > view.epoch)) outdated.push(view);
    }
    if (outdated.length > 0) this.replaceViews(outdated);
    this.poll();
  }

  // Shard views. A view is what this node knows about one shard: its keys, its routing epoch and whether it is sealed.

  private createView(shard: GroupId): ShardView {
    const { firstSlot, lastSlot } = this.map.shard(shard) ?? NO_SLOTS;
    return (this.views[shard] = new ShardView(shard, {
      firstSlot,
      lastSlot,
      placements: this.map.placements,
    }));
  }

  /** A shard that has never been part of a slot migration still has its first tag, so there is no need to query it. */
  private createFirstView(shard: GroupId): ShardView {
    const view = this.createView(shard);
    if (this.epochOf(shard) !== 0) return view;
    view.tag = FIRST_ROUTING_EPOCH;
    view.openedAt = 0;
    return view;
  }

  /** Replaces outdated views. Connections that have pending commands routed by these views take a detour. */
  private replaceViews(views: readonly ShardView[]): void {
    const { table } = this.deps;
    for (const view of views) {
      view.isCurrent = false;
      if (this.map.shard(view.shard) === null) this.views[view.shard] = undefined;
      else this.createView(view.shard);
    }
    for (let pendingIndex = 0; pendingIndex < table.indexEnd; pendingIndex++)
      if (table.viewOf(pendingIndex)?.isCurrent === false)
        this.holdQueueOf(table.sinkOf(pendingIndex).pending);
  }

  /**
   * Queries the shard for its routing epoch. A shard that is behind this node's map is first sent its new ownership, so
   * that commands don't have to wait for the coordinator to send it.
   */
  private ask(view: ShardView): void {
    const { now, submit, ownershipOf } = this.deps;
    if (view.isAsking || now() < view.askAtMs) return;
    view.isAsking = true;
    view.askAtMs = now() + REFRESH_MS;
    const pending = new PendingCounts();
    const w = new ByteWriter(64);
    if (view.epoch < this.epochOf(view.shard)) {
      encodeSetOwnership(w, ownershipOf(view.shard));
      submit(view.shard, w, { pending, onResult: () => undefined });
      w.reset();
    }
    encodeRouteStatus(w);
    const onResult: ResultSink['onResult'] = (_token, bytes, start, end) => {
      view.isAsking = false;
      if (view.isCurrent) this.onStatus(view, readRouteStatus(new ByteReader(bytes, start, end)));
    };
    submit(view.shard, w, { pending, onResult });
  }

  private onStatus(view: ShardView, status: RouteStatus | null): void {
    const isBehind = status === null || status.ownership.epoch < this.epochOf(view.shard);
    if (isBehind) view.askAtMs = Math.min(view.askAtMs, this.deps.now() + RETRY_MS);
    if (status === null) return;
    const { tag, isSealed, ownership } = status;
    if (view.tag !== 0) {
      if (tag !== view.tag) this.replaceViews([view]);
    } else {
      view.epoch = ownership.epoch;
      if (areSameOwnedKeys(ownership, view.keys) && !(isSealed && isBehind)) {
        view.tag = tag;
        if (isSealed) view.next = ownership.next ?? ownership;
        else view.openedAt = ++this.openedViews;
      }
    }
    this.poll();
  }

  private epochOf(shard: GroupId): number {
    return this.map.shard(shard)?.epoch ?? 0;
  }

  // Connection detours.

  /** Holds a new command that can't be sent yet. */
  hold(
    pendingIndex: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    rejectedEpoch = 0,
    atomicOrigin: Origin | null = null,
  ): void {
    const { table } = this.deps;
    const holdQueue = this.holdQueueOf(table.sinkOf(pendingIndex).pending);
    const request = copyBytes(bytes, start, end);
    putRoutingEpoch(request, 0, 0);
    const sequence = table.sequenceOf(pendingIndex);
    holdQueue.isSorted &&= sequence >= (holdQueue.held.at(-1)?.sequence ?? 0);
    const handle = table.handleOf(pendingIndex);
    holdQueue.held.push({
      handle,
      sequence,
      request,
      rejectedBy: table.shardOf(pendingIndex),
      rejectedEpoch,
      atomicOrigin,
      isOrdered: false,
      isAlone: false,
      map: null,
      division: 'otherKeys',
      shards: [],
      sealedBy: undefined,
    });
    holdQueue.timeoutMs = table.deadlineOf(pendingIndex) - this.deps.now();
    if (atomicOrigin !== null) holdQueue.counts.heldFrom = HOLDS_ALL;
    table.setRerouted(pendingIndex);
    this.stepSoon(holdQueue);
  }

  /** See `CommandGateway.submitAtomic`. */
  holdAtomic(pendingIndex: number, request: Uint8Array, slots: readonly Slot[] | null): void {
    const { placements, routingVersion } = this.map;
    const sink = this.deps.table.sinkOf(pendingIndex);
    this.hold(pendingIndex, request, 0, request.length, 0, {
      shard: 0,
      keys: { ...ALL_SLOTS, placements },
      slot: 0,
      sink: { divides: 'atomic', scriptOf: (digest) => sink.scriptOf?.(digest) },
      slots: slots === null ? undefined : [...slots],
      routingVersion,
    });
  }

  /** Holds a command whose shard rejected it with STALE_MAP or no longer exists. */
  onRejected(pendingIndex: number, bytes: Uint8Array, start: number, end: number): void {
    const { table, rejections } = this.deps;
    const view = table.viewOf(pendingIndex) as ShardView;
    const tag = routingEpochOf(bytes, start);
    rejections.inc();
    // A read that any replica may serve carries no tag. The replica that rejected it may be lagging, so send it to the
    // leader next time.
    if (tag === 0 && !isInLog(table.flagsOf(pendingIndex))) table.setLinearizable(pendingIndex);
    if (tag !== 0 && view.isCurrent && view.next === null) this.replaceViews([view]);
    this.hold(pendingIndex, bytes, start, end, tag);
  }

  /** Called when a command from a connection on a detour is removed from the table. */
  onReleased(counts: PendingCounts): void {
    this.stepSoon(this.holdQueueOf(counts));
  }

  /** The deadline of a held command has passed. */
  onOverdue(pendingIndex: number): void {
    if (this.renewDeadline(pendingIndex) <= this.deps.now()) this.failOverdue(pendingIndex);
  }

  /** Extends the deadline if the detour has made progress, and returns it. */
  private renewDeadline(pendingIndex: number): MonoMs {
    const { table } = this.deps;
    const holdQueue = this.holdQueues.get(table.sinkOf(pendingIndex).pending);
    const renewed = holdQueue === undefined ? -Infinity : holdQueue.progressAtMs + holdQueue.timeoutMs;
    if (renewed > table.deadlineOf(pendingIndex)) table.setDeadline(pendingIndex, renewed);
    return holdQueue?.counts.heldFrom === HOLDS_ALL && this.deps.replies.hasRoom
      ? table.extendDeadline(pendingIndex)
      : table.deadlineOf(pendingIndex);
  }

  /** Fails a held command at its deadline. */
  failOverdue(pendingIndex: number): void {
    const { table, replies } = this.deps;
    if (table.sinkOf(pendingIndex).pending.heldFrom === HOLDS_ALL)
      replies.fail(
        table.handleOf(pendingIndex),
        'DEADLINE_EXCEEDED',
        'timed out waiting to start a cross-shard transaction',
      );
    else if (this.views[table.shardOf(pendingIndex)]?.isAsking === true && !table.viewOf(pendingIndex)?.next)
      replies.failUnsent(pendingIndex);
    else replies.fail(table.handleOf(pendingIndex), 'DEADLINE_EXCEEDED', 'keys are moving to another shard');
  }

  poll(): void {
    for (const holdQueue of this.holdQueues.values()) this.stepSoon(holdQueue);
  }

  private holdQueueOf(counts: PendingCounts): HoldQueue {
    let holdQueue = this.holdQueues.get(counts);
    if (holdQueue === undefined) {
      this.holdQueues.set(
        counts,
        (holdQueue = {
          counts,
          held: [],
          isSorted: true,
          isRunning: false,
          progressAtMs: -Infinity,
          timeoutMs: 0,
        }),
      );
      // New commands needn't be held if their shard is already open (unsealed and in agreement with the map). No held
      // command's keys can be moving to such a shard, so the new commands can't overtake a held command on the same
      // key.
      counts.heldFrom = this.openedViews + 1;
    }
    return holdQueue;
  }

  private stepSoon(holdQueue: HoldQueue): void {
    if (this.due.size === 0) this.deps.timers.soon(this.stepAll);
    this.due.add(holdQueue);
  }

  private readonly stepAll = (): void => {
    const due = [...this.due];
    this.due.clear();
    for (const holdQueue of due)
      if (!this.deps.isStopped() && this.holdQueues.get(holdQueue.counts) === holdQueue) this.step(holdQueue);
  };

  private step(holdQueue: HoldQueue): void {
    const { counts, held } = holdQueue;
    if (holdQueue.isRunning || this.mayGetRejections(counts)) return;
    if (!holdQueue.isSorted) held.sort((a, b) => a.sequence - b.sequence);
    holdQueue.isSorted = true;
    const waitingShards = new Set<GroupId>();
    let keptCount = 0;
    // Responding to a command here may make its connection submit the next one, which is appended to `held`.
    for (const [index, next] of held.entries()) {
      const progress = this.send(next, waitingShards);
      if (progress === 'atomic') {
        held.splice(keptCount, index - keptCount);
        return keptCount === 0 && this.mayStart(next, counts) ? this.runTransaction(holdQueue) : undefined;
      }
      if (progress === 'skipped' || progress === 'blocked') held[keptCount++] = next;
      if (progress === 'skipped') for (const shard of next.shards) waitingShards.add(shard);
      else if (progress !== 'done') return void held.splice(keptCount, index + 1 - keptCount);
    }
    held.length = keptCount;
    if (keptCount === 0) this.endHoldQueue(holdQueue);
  }

  private endHoldQueue({ counts }: HoldQueue): void {
    this.holdQueues.delete(counts);
    counts.heldFrom = NEVER;
  }

  /**
   * A transaction starts when its connection has no commands in flight. The exception is a later command that waits for
   * the client to read, because the client may need the transaction's reply first. Such a command uses other keys, but
   * other held requests may depend on it, so they can't share the transaction.
   */
  private mayStart(transaction: HeldRequest, counts: PendingCounts): boolean {
    const { table } = this.deps;
    for (
      let pendingIndex = counts.firstIndex;
      pendingIndex >= 0;
      pendingIndex = table.olderOfSink(pendingIndex)
    ) {
      if (table.stateOf(pendingIndex) === PendingState.rerouted) continue;
      if (
        !table.has(pendingIndex, Mark.waitsForClient) ||
        table.sequenceOf(pendingIndex) < transaction.sequence
      )
        return false;
      transaction.isAlone = true;
    }
    return true;
  }

  /**
   * Whether the connection has a command in flight that may still be rejected. Such a command would have to be resent
   * before the held commands.
   */
  private mayGetRejections(counts: PendingCounts): boolean {
    const { table } = this.deps;
    for (
      let pendingIndex = counts.firstIndex;
      pendingIndex >= 0;
      pendingIndex = table.olderOfSink(pendingIndex)
    ) {
      if (table.stateOf(pendingIndex) === PendingState.rerouted) continue;
      if (table.viewOf(pendingIndex)?.isCurrent === false || table.has(pendingIndex, Mark.mayMeetSeal))
        return true;
    }
    return false;
  }

  /**
   * Tries to send a held request. It returns:
   * - `done`: the command was sent or answered.
   * - `blocked`: the command can't be sent yet, and all later commands must wait too.
   * - `awaited`: the command was sent, and the next one must wait for its response.
   * - `skipped`: the command is waiting for a shard's tag, or an earlier command for the same shard was skipped. That
   *   shard may be down, so commands for other shards continue.
   * - `atomic`: the command is a cross-shard transaction, and its shards are ready.
   */
  private send(held: HeldRequest, waitingShards: ReadonlySet<GroupId>): Progress {
    const { table, replace } = this.deps;
    const pendingIndex = table.indexOf(held.handle);
    if (pendingIndex < 0) return 'done';
    if (held.sealedBy?.isCurrent === true) {
      this.ask(held.sealedBy);
      return 'blocked';
    }
    this.divideAgain(held, pendingIndex);
    for (const each of held.shards)
      if (waitingShards.has(each)) return held.atomicOrigin === null ? 'skipped' : 'blocked';
    const { division } = held;
    if (division === 'severalShards') return this.reply(held, SEVERAL_SHARDS);
    if (division === 'otherKeys') return this.failStale(held);

    const { pieces, join } = division;
    const isAtomic = held.atomicOrigin !== null && isAcrossShards(division);
    if (pieces.length === 0) return this.reply(held, join?.([]) as Uint8Array);
    const views = held.shards.map((each) => this.viewOf(each));
    const hasRejected = (view: ShardView): boolean =>
      (pieces.length === 1 || isAtomic) && view.shard === held.rejectedBy && view.tag === held.rejectedEpoch;
    const verdicts = pieces.map(({ request }, index) => {
      const view = views[index] as ShardView;
      if (view.tag === 0 || hasRejected(view)) return 'rejected';
      return view.next === null ? 'served' : sealVerdictOf(request, view.next);
    });
    const rejecting = views.filter((_, index) => verdicts[index] === 'rejected');
    // An open shard rejected the request even though it agrees with the map, so waiting for a later map wouldn't help.
    if (rejecting.some(({ openedAt }) => openedAt !== NEVER)) return this.failStale(held);
    for (const view of rejecting) this.ask(view);
    held.sealedBy = rejecting.find(({ next }) => next !== null);
    if (rejecting.length > 0)
      return !isAtomic && rejecting.every(({ tag }) => tag === 0) ? 'skipped' : 'blocked';
    this.renewDeadline(pendingIndex);
    if (isAtomic) return table.lacksRoomForReply(pendingIndex) ? 'blocked' : 'atomic';
    const sink = table.sinkOf(pendingIndex);

    const token = table.tokenOf(pendingIndex);
    const joined = join === null ? null : new JoinedResult(sink, token, division);
    const replacements = pieces.map((piece, index) => ({
      ...piece,
      view: views[index] as ShardView,
      sink: joined ?? sink,
      token: joined === null ? token : index,
      marks: verdicts[index] === 'unknown' ? Mark.mayMeetSeal : 0,
    }));
    replace(pendingIndex, replacements);
    return verdicts.includes('unknown') ? 'awaited' : 'done';
  }

  /** Divides the request according to the current map, unless that has already been done. */
  private divideAgain(held: HeldRequest, pendingIndex: number): void {
    const { map } = this;
    const { table } = this.deps;
    if (held.map === map) return;
    if (held.atomicOrigin === null) {
      const { shard, keys } = table.viewOf(pendingIndex) as ShardView;
      const sink = table.sinkOf(pendingIndex);
      const origin = { shard, keys, slot: table.slotOf(pendingIndex), sink };
      const divided = (held.division = divide(held.request, origin, map));
      const isApart = typeof divided === 'string' ? divided === 'severalShards' : divided.pieces.length > 1;
      if (isApart && sink.divides === 'atomic')
        [held.atomicOrigin, sink.pending.heldFrom] = [origin, HOLDS_ALL];
    }
    if (held.atomicOrigin !== null) held.division = planOf(held.request, held.atomicOrigin, map);
    const { division } = held;
    held.map = map;
    held.shards =
      typeof division === 'string' ? [] : division.pieces.map(({ slot }) => map.shardIdOfSlot(slot));
  }

  private reply({ handle }: HeldRequest, result: Uint8Array): 'done' {
    const pendingIndex = this.deps.table.indexOf(handle);
    if (pendingIndex >= 0) this.deps.replies.reply(pendingIndex, result, 0, result.length);
    return 'done';
  }

  // Cross-shard transactions.

  /** Tries once to run the first held request as a transaction, along with any following requests that can share it. */
  private runTransaction(holdQueue: HoldQueue): void {
    const { table, coordinator, now } = this.deps;
    const batch = this.batchOf(holdQueue);
    const first = batch[0] as HeldRequest;
    const indexes = batch.map(({ handle }) => table.indexOf(handle));
    const deadlines = indexes.map((pendingIndex) => this.renewDeadline(pendingIndex));
    const deadline = deadlines[0] as MonoMs;
    if (deadline <= now()) return this.failOverdue(indexes[0] as number);
    const views = new Map<GroupId, ShardView>();
    for (const { shards } of batch) for (const shard of shards) views.set(shard, this.viewOf(shard));
    const isRead = !indexes.some((pendingIndex) => table.isWrite(pendingIndex));
    const asksQuorum = indexes.some(
      (pendingIndex) => consistencyOf(table.flagsOf(pendingIndex)) === Consistency.quorum,
    );
    const writeFlags = table.has(indexes[0] as number, Mark.awaitsOutcome) ? AWAITS_OUTCOME : 0;
    const attempt = {
      plan:
        batch.length === 1
          ? (first.division as Round)
          : combine(batch.map(({ division }) => division as Round)),
      map: this.map,
      tags: new Map([...views].map(([shard, { tag }]) => [shard, tag])),
      isRead,
      isOrdered: first.isOrdered,
      span: this.deps.spans?.spanOf(first.handle) ?? null,
      deadline,
      flags: isRead ? readFlags(asksQuorum ? Consistency.quorum : Consistency.linearizable) : writeFlags,
    };
    // From here on, only the driver can determine the outcome, so the gateway must not time these commands out.
    for (const pendingIndex of indexes) {
      table.setDeadline(pendingIndex, Infinity);
      if (table.isWrite(pendingIndex)) table.mark(pendingIndex, Mark.inDoubt);
    }
    holdQueue.isRunning = true;
    coordinator.run(attempt, (outcome) => {
      holdQueue.isRunning = false;
      for (const [at, { handle }] of batch.entries()) {
        const pendingIndex = table.indexOf(handle);
        if (pendingIndex < 0) continue;
        table.setDeadline(pendingIndex, deadlines[at] as MonoMs);
        table.unmark(pendingIndex, Mark.inDoubt);
      }
      this.onOutcome(holdQueue, batch, views, outcome);
    });
  }

  private batchOf({ held }: HoldQueue): HeldRequest[] {
    const { table } = this.deps;
    const isOpen = (shard: GroupId): boolean => this.viewOf(shard).openedAt !== NEVER;
    let count = 1;
    for (let at = 0, bytes = 0; held.length > 1 && at < Math.min(held.length, BATCH_REQUESTS_MAX); at++) {
      const next = held[at] as HeldRequest;
      const pendingIndex = table.indexOf(next.handle);
      if (
        pendingIndex < 0 ||
        next.isAlone ||
        table.has(pendingIndex, Mark.awaitsOutcome) ||
        (bytes += next.request.length) > BATCH_BYTES_MAX
      )
        break;
      this.divideAgain(next, pendingIndex);
      const { request, division, shards } = next;
      if (typeof division === 'string' || !mayShareTransaction(request, division) || !shards.every(isOpen))
        break;
      // Single-shard commands are included only if a cross-shard transaction follows them in the batch.
      if (next.atomicOrigin !== null && isAcrossShards(division)) count = at + 1;
    }
    return held.slice(0, count);
  }

  private onOutcome(
    holdQueue: HoldQueue,
    batch: readonly HeldRequest[],
    views: ReadonlyMap<GroupId, ShardView>,
    outcome: Outcome,
  ): void {
    const first = batch[0] as HeldRequest;
    if (outcome.kind === 'conflict') first.isOrdered = true;
    else if (outcome.kind === 'stale') {
      const view = views.get(outcome.shard) as ShardView;
      this.deps.rejections.inc();
      if (batch.length > 1) first.isAlone = true;
      else [first.rejectedBy, first.rejectedEpoch] = [view.shard, view.tag];
      if (view.isCurrent && view.next === null) this.replaceViews([view]);
    } else if (outcome.kind === 'failed' && batch.length > 1) for (const each of batch) each.isAlone = true;
    else {
      const { result } = outcome;
      if (result[0] !== Tag.failed && !isLockedResult(result, 0)) holdQueue.progressAtMs = this.deps.now();
      holdQueue.held.splice(0, batch.length);
      if (holdQueue.held.length === 0) this.endHoldQueue(holdQueue);
      const results = batch.length > 1 && result[0] === Tag.array ? elementsOf(result) : [];
      batch.forEach((each, at) => this.reply(each, results[at] ?? result));
    }
    if (holdQueue.held.length > 0) this.stepSoon(holdQueue);
  }

  private failStale({ handle }: HeldRequest): 'done' {
    this.deps.replies.fail(handle, 'STALE_MAP', 'keys moved to another shard after the command was routed');
    return 'done';
  }
}

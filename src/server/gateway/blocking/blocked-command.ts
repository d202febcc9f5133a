/**
 * Runs a blocking command as a loop on the client's node (docs/design/sessions.md#blocking-commands). The loop has three
 * kinds of steps:
 *
 *   check  a linearizable read that checks whether any key is ready
 *   park   leave a waiter (a place in line) with each key's shard leader, which wakes the client when a key is ready
 *   try    run the command itself, which never blocks inside a shard
 *
 *   start --> check --nothing--> parked --woken--> try --something--> reply
 *               \--ready--> try     ^---nothing-----'
 *                            \--others are waiting--> parked
 *
 * Invariants:
 * - At most one round of checks or tries is in flight, and the client has no other pending request.
 * - A try that may take elements is always awaited, even past the timeout. So is a read of several streams, once one
 *   is ready, which could otherwise time out on every attempt.
 * - An XREAD of several streams reads all of them at one moment, whichever one was found ready.
 * - Only a woken client's try may go before the clients that wait (waiters-first.ts).
 * - An outage never causes an error. The client keeps waiting, and gets nil at its timeout.
 */
import {
  assert,
  ByteReader,
  ByteWriter,
  copyBytes,
  EMPTY_BYTES,
  ERROR_REASONS,
  reasonFromNumber,
  SMALL_INPUT_BYTES,
  type GroupId,
  type InputBudget,
  type MonoMs,
  type Slot,
  type ClientMemory,
} from '../../../foundation/base/index.js';
import {
  ArgumentError,
  beginCall,
  CALL_HEAD_BYTES,
  databaseOf,
  EncodedArguments,
  keepResult,
  KvError,
  putDatabase,
  putErrorText,
  putValue,
  SHAPE_TRY,
  skipResult,
  slicedLike,
  Tag,
  type Arguments,
} from '../../../shard/protocol/index.js';
import {
  beginReadiness,
  commandOfCall,
  encodeForKey,
  type Command,
  type Wait,
} from '../../../shard/kv/index.js';
import type { CancelTimer, Clock, Span, Timers } from '../../../foundation/ports/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';
import type { BlockingRequest, ClientQueue, Home } from '../client-queue.js';
import { ACROSS_SHARDS, locate, slotAt } from '../fan-out/locate.js';
import { resultOf } from '../fan-out/results.js';
import {
  AWAITS_OUTCOME,
  NEW_POP,
  Request,
  type GatewayClient,
  type Pop,
  type ReplyRoom,
  type ShardDispatcher,
  type Waiting,
} from '../request.js';
import type { ResultStreams } from '../streams/result-streams.js';
import { Waiter, type WaiterHolder, type Waiters } from './waiters.js';

/** The maximum number of keys in one blocking command. */
export const BLOCKED_KEYS_MAX = 4096;
/** A command gets at least this long to find out whether it has to block, however short its timeout is. */
const FIRST_REPLY_MS = 1000;
/** How often a client that `isBehindOthers` checks its keys once its timeout has passed. */
const RECHECK_MS = 20;
/** A line gets past hundreds of unresponsive clients in this time. Those that are still ahead are taking the elements. */
const BEHIND_OTHERS_MS_MAX = 1000;
/** While a waiter isn't parked, for example during an outage, the client polls with a check at this interval. */
const POLL_MS = 250;
/** The limit on polling by all of a node's blocked clients. The interval is stretched to stay within it. */
const CHECKS_PER_SECOND_MAX = 2000;
/** If a shard takes longer than this to respond to a check, the other shards' keys are handled without it. */
const SLOW_SHARD_MS = 500;
/** A blocked command's memory overhead per key, in addition to its arguments. */
const KEY_OVERHEAD_BYTES = 64;
/** The size of an array's or table's tag and length. */
const HEAD_BYTES = 5;

const TOKENS_MAX = 2 ** 29;
const DOLLAR = 0x24;
const PLUS = 0x2b;

const TIMED_OUT = Uint8Array.of(Tag.nullArray);
const UNBLOCKED = 'UNBLOCKED client unblocked via CLIENT UNBLOCK';
const TOO_MANY_KEYS = `ERR too many keys for a blocking command: the limit is ${BLOCKED_KEYS_MAX}`;
const EVICTED = 'TRYAGAIN newer blocked commands needed the memory of this command; nothing was applied';

export interface BlockingDeps {
  readonly dispatcher: ShardDispatcher;
  readonly waiters: Waiters;
  readonly map: () => ShardMap;
  readonly clock: Clock;
  readonly timers: Timers;
  /** The node's memory budget for client input. A large blocked command counts toward it. */
  readonly input: InputBudget;
  readonly memory: ClientMemory;
  readonly streams: ResultStreams;
  readonly limits: { readonly requestTimeoutMs: number };
}

/** A command's keys in one shard. */
interface Part {
  readonly slot: Slot;
  /** The keys' argument indexes. */
  readonly keys: number[];
  readonly waiter: Waiter;
  /** The encoded read that checks the keys. */
  check: Uint8Array;
  /** True if a check has shown that these keys were empty, even if other shards didn't respond. */
  hasSeenNothing: boolean;
}

/** A round is a set of checks that are sent together, or one try. */
interface Round {
  /**
   * Requests are numbered with tokens, and this is the round's first one. Lower tokens belong to abandoned rounds. The
   * gateway may still report that it rejected such a request, and that result is ignored.
   */
  readonly firstToken: number;
  readonly kind: 'check' | 'try';
  /** True for a try of the whole command rather than of some of its keys. */
  readonly isWhole: boolean;
  readonly startMs: MonoMs;
  readonly results: Uint8Array[];
  /** Whether the round reads several streams, of which one is ready. */
  readsSeveral: boolean;
  missing: number;
}

/**
 * Whether a command needs the loop. Any command that may block does. So do LMPOP and ZMPOP if their keys are in
 * several shards. If they ran as a cross-shard transaction, the popped elements couldn't be requeued when the client
 * disconnects.
 */
export function mayBlock(map: ShardMap, database: number, command: Command, args: Arguments): boolean {
  if (command.waitOf === undefined) return false;
  const isInOneShard = (): boolean => locate(map, database, command, args) !== ACROSS_SHARDS;
  if (!command.flags.includes('blocking') && isInOneShard()) return false;
  const wait = waitOf(command, args);
  if (wait === null) return false;
  if (wait instanceof ArgumentError || wait.timeoutMs !== null) return true;
  return command.isWrite && !isInOneShard();
}

function waitOf(command: Command, args: Arguments): Wait | ArgumentError | null {
  try {
    return command.waitOf?.(args) ?? null;
  } catch (error) {
    if (error instanceof ArgumentError) return error;
    throw error;
  }
}

/** A command, in a buffer of its own. */
interface Call {
  readonly bytes: Uint8Array;
  readonly command: Command;
  readonly args: EncodedArguments;
  readonly wait: Wait;
}

/** The node's blocking commands. */
export class BlockedCommands {
  /** The commands that found nothing to take, and are waiting. */
  readonly waiting = new Set<BlockedCommand>();
  /** How many of them have a timeout. */
  timedCount = 0;
  private mapVersion: number;

  constructor(readonly deps: BlockingDeps) {
    this.mapVersion = deps.map().version;
  }

  start(client: GatewayClient, request: Request): void {
    assert(
      client.queue.total === 0,
      "a blocking command started before its client's earlier requests finished",
    );
    client.queue.wokenMs = null;
    const bytes = copyBytes(request.bytes, request.start, request.end);
    const command = commandOfCall(bytes, 0, bytes.length) as Command;
    const args = new EncodedArguments().read(bytes, CALL_HEAD_BYTES, bytes.length);
    const wait = waitOf(command, args);
    assert(wait !== null, 'a command that cannot block was submitted with mayBlock');
    const result =
      wait instanceof ArgumentError
        ? errorOf(wait.text)
        : new BlockedCommand(this, client, request, { bytes, command, args, wait }).start(
            request.hasInputEnded,
          );
    if (result !== null) this.deps.dispatcher.reply(client, request, result);
  }

  followMap(): void {
    const { version } = this.deps.map();
    if (version === this.mapVersion) return;
    this.mapVersion = version;
    for (const command of [...this.waiting]) command.onMap();
  }
}

/** One blocking command, from its start to its result. Its checks and tries use its client's queue. */
export class BlockedCommand implements BlockingRequest, GatewayClient, WaiterHolder {
  readonly queue: ClientQueue;
  /** Its checks are about to be followed by a write. They would only earn a lease that every push has to wait for. */
  readonly readsAtLeader = true;
  isBlocked = false;
  /** True if the first try took an element, so more elements may be available. */
  private hasServedAtOnce = false;
  /**
   * True once a check or try has shown that all keys were empty. Until then, the command doesn't count as having waited,
   * so a key of the wrong type causes the usual WRONGTYPE error.
   */
  private hasSeenNothing = false;
  /**
   * True if the client has joined the line without seeing its keys empty. The clients ahead of it may never take the
   * elements, so its timeout waits for a check that finds none.
   */
  private isBehindOthers = false;
  /** The other keys that the last check found ready, for the case that the first one has waiters. */
  private otherReadyKeys: number[] = [];
  /** Whether the try in flight follows a wake-up. */
  private isWoken = false;
  private isOver = false;
  /**
   * Undefined until something ends the command, such as its timeout. It then holds the result. If a try in flight takes
   * elements, those are the result instead.
   */
  private ending: Uint8Array | undefined = undefined;

  private readonly deps: BlockingDeps;
  private readonly token: number;
  private readonly commandNumber: number;
  private readonly shape: number;
  private readonly home: Home | null;
  private readonly span: Span | null;
  private readonly call: Uint8Array;
  private readonly command: Command;
  private readonly wait: Wait;
  private readonly database: number;
  private readonly args: EncodedArguments;
  /** For streams, the IDs that `$` resolved to, by the key's argument index. */
  private resolvedIds: Map<number, Uint8Array> | null = null;
  private parts: Part[] = [];
  /** The routing version for which `parts` is valid, or -1. */
  private routingVersion = -1;
  /**
   * True if the client was already waiting, and the check in flight was sent because of a new shard map. Such a check
   * only confirms that the shards serve the keys again, and doesn't lead to a try even if a key is ready. The client
   * parks instead, so that the shards' leaders wake the waiting clients in order.
   */
  private isFollowingKeys = false;

  private round: Round | null = null;
  private nextToken = 0;

  private readonly startMs: MonoMs;
  private readonly endMs: MonoMs;
  private cancelTimer: CancelTimer | null = null;
  /** Whether the command counts toward the input budget. */
  private isKept = false;

  constructor(
    private readonly all: BlockedCommands,
    private readonly client: GatewayClient,
    request: Request,
    call: Call,
  ) {
    ({ bytes: this.call, command: this.command, args: this.args, wait: this.wait } = call);
    ({ token: this.token, span: this.span, commandNumber: this.commandNumber, shape: this.shape } = request);
    this.home = request.home;
    this.deps = all.deps;
    this.queue = client.queue;
    this.database = databaseOf(call.bytes, 0);
    this.startMs = all.deps.clock.monoMs();
    this.endMs = this.startMs + Math.max(0, (call.wait.timeoutMs || Infinity) - request.waitedMs);
  }

  /**
   * Starts the command, or returns its result if it can't start. A busy worker skips the first check, at the price of
   * one write that finds nothing when it runs out of work.
   */
  start(hasInputEnded: boolean): Uint8Array | null {
    const { wait, command, deps, queue } = this;
    const keyCount = wait.endAt - wait.firstAt;
    if (hasInputEnded && command.isWrite && this.mayBlock) return EMPTY_BYTES;
    if (keyCount > BLOCKED_KEYS_MAX) return errorOf(TOO_MANY_KEYS);
    queue.blocking = this;
    const bytes = 2 * this.call.length + KEY_OVERHEAD_BYTES * keyCount;
    this.isKept = bytes > SMALL_INPUT_BYTES;
    if (this.isKept) deps.input.keep(this, bytes);
    this.plan();
    const call = this.home?.call;
    if (call !== undefined && this.routingVersion <= call.mapVersion)
      call.shards = this.parts.map(({ waiter }) => waiter.shard);
    const expectsElements = !command.isWrite || (queue.isBusyWorker && !this.isMoveAcrossShards);
    if (this.parts.length === 1 && expectsElements && !this.needsIds) this.send(null);
    else this.check();
    return null;
  }

  get mayBlock(): boolean {
    return this.wait.timeoutMs !== null;
  }

  get isTaking(): boolean {
    return this.round?.kind === 'try' && this.command.isWrite;
  }

  get window(): ReplyRoom {
    return this;
  }

  hasRoomFor(): boolean {
    return this.client.window?.hasRoomForElements?.() ?? true;
  }

  addPop(token: number, pop: Pop): void {
    assert(this.isTaking && token === this.round?.firstToken, 'a pop belongs to an abandoned round');
    if (this.client.window?.addPop === undefined) pop.acknowledge();
    else this.client.window.addPop(this.token, pop);
  }

  onWaiting(_token: number, why: Waiting): void {
    if (why === 'busy') this.client.onWaiting?.(this.token, why);
  }

  unblock(withError: boolean): boolean {
    if (!this.isBlocked || this.ending !== undefined) return false;
    this.endWith(withError ? errorOf(UNBLOCKED) : TIMED_OUT);
    return true;
  }

  evictInput(): void {
    if (this.ending === undefined) this.endWith(errorOf(EVICTED));
  }

  stop(): void {
    if (!this.mayBlock) return;
    this.ending = EMPTY_BYTES;
    this.leave();
    // A read that hasn't blocked yet gets its reply like any other command.
    if (!this.isTaking && (this.command.isWrite || this.isBlocked)) this.finish(EMPTY_BYTES);
  }

  /** Call this when the connection is closed. Anything that a pop in flight takes is requeued. */
  close(): void {
    if (this.isOver) return;
    this.isOver = true;
    this.queue.blocking = null;
    this.leave();
    this.abandonRound();
    if (this.isKept) this.deps.input.releaseKept(this);
  }

  private endWith(result: Uint8Array): void {
    this.ending = result;
    if (!this.isTaking) this.finish(result);
  }

  private finish(result: Uint8Array): void {
    const { client, token, round } = this;
    assert(!this.isOver, 'a blocking command got two results');
    const wokenMs = round?.kind === 'try' ? round.startMs : this.deps.clock.monoMs();
    this.close();
    this.queue.isBusyWorker = this.hasServedAtOnce;
    if (this.isBlocked || this.hasSeenNothing) this.queue.wokenMs = wokenMs;
    client.onResult(token, result, 0, result.length);
  }

  private leave(): void {
    this.cancelTimer?.();
    for (const { waiter } of this.parts) this.deps.waiters.leave(waiter);
    if (this.all.waiting.delete(this) && this.endMs !== Infinity) this.all.timedCount--;
  }

  // Keys and shards.

  /** Groups the keys by shard, unless the existing groups are still valid. */
  private plan(): void {
    const { waiters } = this.deps;
    const map = this.deps.map();
    const { args, database, wait } = this;
    if (this.isPlanCurrent) return;
    const byShard = new Map<GroupId, Part>();
    const rank = this.parts[0]?.waiter.rank ?? 0;
    for (let at = wait.firstAt; at < wait.endAt; at++) {
      const slot = slotAt(map, database, args, at);
      const shard = map.shardIdOfSlot(slot);
      let part = byShard.get(shard);
      if (part === undefined) {
        const waiter = new Waiter(this, shard, database, wait.count);
        waiter.rank = rank;
        part = { slot, keys: [], waiter, check: EMPTY_BYTES, hasSeenNothing: false };
        byShard.set(shard, part);
      }
      part.keys.push(at);
    }
    for (const { waiter } of this.parts) waiters.leave(waiter);
    this.parts = [...byShard.values()];
    // Without a shard map, every request fails, so the keys must be grouped again later.
    this.routingVersion = byShard.has(-1) ? -1 : map.routingVersion;
  }

  /**
   * Whether the command uses keys in multiple shards at once. That can happen for a move such as BLMOVE, which has a
   * destination key, and for XREADGROUP, which takes entries from all of its streams.
   */
  private get isTransaction(): boolean {
    const { args, command, database, deps, wait } = this;
    const usesAllKeys = command.keys.length > 1 || wait.condition === 'group';
    return usesAllKeys && locate(deps.map(), database, command, args) === ACROSS_SHARDS;
  }

  /** The leader can't tell such a move's try from other transactions, so the client always joins the line first. */
  private get isMoveAcrossShards(): boolean {
    return this.command.keys.length > 1 && this.isTransaction;
  }

  private get isPlanCurrent(): boolean {
    const map = this.deps.map();
    if (this.routingVersion === map.routingVersion) return true;
    const isInPlace = ({ keys, slot, waiter: { shard } }: Part): boolean =>
      map.shardIdOfSlot(slot) === shard &&
      keys.every((at) => map.shardIdOfSlot(slotAt(map, this.database, this.args, at)) === shard);
    if (this.routingVersion < 0 || !this.parts.every(isInPlace)) return false;
    this.routingVersion = map.routingVersion;
    return true;
  }

  private argument(at: number): Uint8Array {
    return this.call.subarray(this.args.start(at), this.args.end(at));
  }

  /** Returns the stream ID after which the command reads, or null if the command doesn't read streams. */
  private idOf(keyAt: number): Uint8Array | null {
    const { condition, firstAt, endAt } = this.wait;
    if (condition !== 'stream' && condition !== 'group') return null;
    return this.resolvedIds?.get(keyAt) ?? this.argument(keyAt + endAt - firstAt);
  }

  /** Whether any ID is still `$` or `+`. */
  private get needsIds(): boolean {
    const isRelative = (id: Uint8Array | null): boolean =>
      id?.length === 1 && (id[0] === DOLLAR || id[0] === PLUS);
    return (
      this.wait.condition === 'stream' &&
      this.parts.some(({ keys }) => keys.some((at) => isRelative(this.idOf(at))))
    );
  }

  private readinessCheckOf(part: Part): Uint8Array {
    return part.check.length > 0 ? part.check : (part.check = this.encodeCheck(part, false));
  }

  /** Until a consumer has blocked, its check also asks whether the command has to run to mark it as seen. */
  private ownCheckOf(part: Part): Uint8Array {
    const asksForConsumer = this.wait.groupAt !== undefined && !this.hasSeenNothing && !part.hasSeenNothing;
    return asksForConsumer ? this.encodeCheck(part, true) : this.readinessCheckOf(part);
  }

  private encodeCheck(part: Part, namesConsumer: boolean): Uint8Array {
    const { condition, groupAt, claimMs } = this.wait;
    const word = new ByteWriter(32);
    word.utf8(`${claimMs ?? condition}${namesConsumer ? ' ' : ''}`);
    if (namesConsumer) word.bytes(this.argument((groupAt as number) + 1));
    const w = new ByteWriter(64);
    beginReadiness(w);
    putDatabase(w.buffer, 0, this.database);
    for (const at of part.keys) {
      putValue(w, this.argument(at));
      putValue(w, word.view());
      putValue(w, groupAt === undefined ? (this.idOf(at) ?? EMPTY_BYTES) : this.argument(groupAt));
    }
    return w.view();
  }

  // Waiting.

  /** Called when nothing was found or a request failed. Parks any idle waiters, and waits. */
  private block(hasFailed: boolean): void {
    const { clock } = this.deps;
    if (!this.mayBlock) return this.finish(TIMED_OUT);
    if (this.ending !== undefined) return this.finish(this.ending);
    if (clock.monoMs() >= this.timeoutAtMs) return this.endWith(TIMED_OUT);
    if (!this.isBlocked && this.endMs !== Infinity) this.all.timedCount++;
    this.isBlocked = true;
    this.all.waiting.add(this);
    // After a failure, poll instead of parking. A key may still be ready, so the leader would wake the client
    // immediately, only for the request to fail again.
    if (!hasFailed) this.park(false);
    this.setTimer();
  }

  /** Waits behind the clients that are in line, although a key may have elements. */
  private joinLine(): void {
    this.hasSeenNothing = this.isBehindOthers = true;
    this.block(false);
  }

  private onOthersWaiting(): void {
    this.round = null;
    const keyAt = this.otherReadyKeys.shift();
    if (keyAt === undefined || this.ending !== undefined) this.joinLine();
    else this.try(keyAt);
  }

  /** Parks the waiters. With `includesAll`, those that aren't idle are parked again too. */
  private park(includesAll: boolean): void {
    this.plan();
    for (const part of this.parts) {
      if (!this.hasSeenNothing && !part.hasSeenNothing) continue;
      if (includesAll || part.waiter.state === 'idle')
        this.deps.waiters.park(part.waiter, this.readinessCheckOf(part).subarray(CALL_HEAD_BYTES));
    }
  }

  private get canPark(): boolean {
    return this.parts.every(({ waiter }) => this.deps.waiters.leaderOf(waiter.shard) !== 0);
  }

  private get isParked(): boolean {
    return this.parts.every(({ waiter }) => waiter.isParked);
  }

  /** Pending entries become idle without any change that would wake a waiter, so the client has to poll too. */
  private get waitsForIdleEntries(): boolean {
    return this.wait.claimMs !== undefined;
  }

  private get timeoutAtMs(): MonoMs {
    if (this.round?.readsSeveral === true) return Infinity;
    if (this.hasSeenNothing && !this.isBehindOthers) return this.endMs;
    const lineMs = this.isBehindOthers ? BEHIND_OTHERS_MS_MAX : 0;
    return Math.max(this.endMs, this.startMs + lineMs + FIRST_REPLY_MS);
  }

  /** A single timer covers the timeout and the next check. A parked client needs no checks, and may need no timer. */
  private setTimer(isParked = false): void {
    const { clock, timers } = this.deps;
    const pollMs = Math.max(POLL_MS, (1000 * this.all.waiting.size) / CHECKS_PER_SECOND_MAX);
    const nowMs = clock.monoMs();
    const isInLine = this.isBehindOthers && this.parts.every(({ waiter }) => waiter.state !== 'idle');
    const recheckMs = isInLine ? Math.max(this.endMs - nowMs, RECHECK_MS) : Infinity;
    const delayMs = Math.min(isParked ? Infinity : pollMs, recheckMs, this.timeoutAtMs - nowMs);
    this.cancelTimer?.();
    this.cancelTimer =
      delayMs === Infinity ? null : timers.after(Math.max(0, Math.ceil(delayMs)), () => this.onTimer());
  }

  private onTimer(): void {
    const { round } = this;
    const nowMs = this.deps.clock.monoMs();
    if (nowMs >= this.timeoutAtMs) return this.endWith(this.ending ?? TIMED_OUT);
    if (round !== null) {
      if (!this.mayBlock || this.ending !== undefined) return;
      const isSlow = round.kind === 'check' && nowMs - round.startMs >= SLOW_SHARD_MS;
      // A command that gets no response counts as blocked.
      if (isSlow && this.isPlanCurrent) this.onChecked(round);
      else this.block(true);
    } else if (!this.isParked || this.waitsForIdleEntries) {
      this.park(true);
      this.check();
    } else if (nowMs >= this.endMs) this.check();
    else this.setTimer(true);
  }

  onWoken(waiter: Waiter, keyIndex: number, hasFailed: boolean): void {
    // Ignore the wake-up during a try. If the try finds nothing, the waiter is parked again and will be woken again.
    if (this.round?.kind === 'try') return;
    const keyAt = this.parts.find((part) => part.waiter === waiter)?.keys[keyIndex];
    this.deps.dispatcher.forget(this);
    if (hasFailed || keyAt === undefined) this.check();
    else this.try(keyAt, true);
  }

  onWaiterLost(hasNewLeader: boolean): void {
    if (this.isOver || this.round?.kind === 'try') return;
    // Keys have moved since the check in flight was sent, so its parts are outdated.
    if (this.round !== null && !this.isPlanCurrent) return;
    if (hasNewLeader) this.park(false);
    this.setTimer();
  }

  /**
   * Handles a new shard map. The keys may have moved, or a shard that rejected a waiter during a slot migration may now
   * accept it.
   */
  onMap(): void {
    if (this.isOver || this.ending !== undefined || this.round?.kind === 'try') return;
    if (!this.isPlanCurrent || (this.round === null && !this.isParked)) this.followKeys();
  }

  private followKeys(): void {
    this.abandonRound();
    this.check(this.hasSeenNothing);
  }

  // Checks and tries.

  private check(isFollowingKeys = false): void {
    this.plan();
    this.isFollowingKeys = isFollowingKeys;
    const round = this.beginRound('check', this.parts.length, false);
    this.parts.forEach((part, index) => this.submit(round, part.slot, this.ownCheckOf(part), index));
    this.setTimer();
  }

  /** Like `send`, but first checks that the client may still run the command. */
  private try(keyAt: number | null, isWoken = false): void {
    const { client, command } = this;
    this.round = null;
    this.isWoken = isWoken;
    const verdict = client.admitTry?.(command, this.args, this.isBlocked) ?? 'now';
    // A client that doesn't read or confirm its replies takes no more elements.
    const lacksRoom = this.isBlocked && command.isWrite && !this.hasRoomFor();
    if (typeof verdict === 'object') this.finish(errorOf(verdict.error));
    else if (verdict === 'later' || lacksRoom) this.block(true);
    else this.send(keyAt);
  }

  /** Sends the command for the ready key at `keyAt`. If that is null, sends the original command. */
  private send(keyAt: number | null): void {
    const { args, command, database, deps, wait } = this;
    const hasSeveralKeys = wait.endAt - wait.firstAt > 1;
    if (keyAt !== null && wait.condition === 'stream' && hasSeveralKeys) return this.readAllStreams();
    const round = this.beginRound('try', 1, keyAt === null);
    const usesSeveralKeys = keyAt === null || command.keys.length > 1;
    if (usesSeveralKeys && this.isTransaction) this.submit(round, ACROSS_SHARDS, this.call, 0);
    else if (keyAt === null) this.submit(round, (this.parts[0] as Part).slot, this.call, 0);
    else {
      const w = new ByteWriter(64);
      encodeForKey(w, command, args, wait, keyAt, this.idOf(keyAt));
      putDatabase(w.buffer, 0, database);
      this.submit(round, slotAt(deps.map(), database, args, keyAt), slicedLike(this.call, w.view()), 0);
    }
    this.setTimer();
  }

  /**
   * Sends one XREAD for all streams. The ready one alone could show half of a transaction, or an entry without those that
   * were added to the other streams before it.
   */
  private readAllStreams(): void {
    const { command, database, wait } = this;
    const w = new ByteWriter(this.call.length);
    beginCall(w, command);
    putDatabase(w.buffer, 0, database);
    for (let at = 1; at < wait.endAt; at++) putValue(w, this.argument(at));
    for (let at = wait.firstAt; at < wait.endAt; at++) putValue(w, this.idOf(at) as Uint8Array);
    const args = new EncodedArguments().read(w.buffer, CALL_HEAD_BYTES, w.length);
    const slot = locate(this.deps.map(), database, command, args);
    const round = this.beginRound('try', 1, false);
    round.readsSeveral = true;
    this.submit(round, slot, slicedLike(this.call, w.view()), 0);
    this.setTimer();
  }

  private beginRound(kind: Round['kind'], missing: number, isWhole: boolean): Round {
    assert(!this.isOver && !this.isTaking, 'a round began while a try could still take elements');
    const firstToken = this.nextToken < TOKENS_MAX ? this.nextToken : 0;
    this.nextToken = firstToken + missing;
    const startMs = this.deps.clock.monoMs();
    return (this.round = {
      firstToken,
      kind,
      isWhole,
      startMs,
      results: [],
      readsSeveral: false,
      missing,
    });
  }

  private abandonRound(): void {
    this.round?.results.forEach((result) => this.deps.streams.discard(result, 0));
    this.round = null;
    this.deps.dispatcher.forget(this);
  }

  private submit(
    { kind, startMs, firstToken, readsSeveral }: Round,
    slot: Slot,
    bytes: Uint8Array,
    index: number,
  ): void {
    const { dispatcher, limits } = this.deps;
    const wantedMs = readsSeveral ? Infinity : Math.max(this.endMs, startMs + FIRST_REPLY_MS);
    const deadline = Math.min(wantedMs, startMs + limits.requestTimeoutMs);
    // A client that polls for idle entries is in the line itself, and would wait for its own turn.
    const hasTurn = this.isWoken || (this.isBlocked && this.waitsForIdleEntries) || slot === ACROSS_SHARDS;
    const flags = this.isTaking && this.mayBlock ? AWAITS_OUTCOME | (hasTurn ? 0 : NEW_POP) : 0;
    const request = new Request().reset(bytes, 0, bytes.length, firstToken + index, deadline);
    // A blocked command's check doesn't wait for a busy shard, because it is repeated anyway.
    if (kind === 'try' || !this.mayBlock) request.until(deadline, limits.requestTimeoutMs);
    request.toSlot(slot).with(flags, this.isBlocked ? null : this.span);
    if (this.isTaking) [request.commandNumber, request.shape] = [this.commandNumber, this.shape | SHAPE_TRY];
    if (this.isTaking) request.home = this.home;
    if (slot === ACROSS_SHARDS) dispatcher.submitTransaction(this, request);
    else dispatcher.submit(this, request);
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    const { round } = this;
    if (round === null || token < round.firstToken) return this.deps.streams.discard(bytes, start);
    if (bytes[start] === Tag.error && bytes[start + 1] === KvError.severalShards)
      return this.ending === undefined ? this.followKeys() : this.finish(this.ending);
    if (bytes[start] === Tag.error && bytes[start + 1] === KvError.othersWaiting)
      return this.onOthersWaiting();
    const isError = bytes[start] === Tag.failed || bytes[start] === Tag.error;
    const mayContinue = isError && round.kind === 'check' && this.mayBlock && isTransient(bytes, start);
    if (isError && !mayContinue) return this.onError(bytes.subarray(start, end));
    // One new entry may wake thousands of readers. Those whose results don't fit read again later.
    const mayReadAgain = round.kind === 'try' && this.mayBlock && !this.command.isWrite;
    if (mayReadAgain && this.client.window?.hasRoomForRead?.(end - start) === false) return this.tryLater();
    if (mayReadAgain && !this.deps.memory.admits(end - start)) {
      this.deps.memory.waitForRoom(end - start, () => undefined);
      return this.tryLater();
    }
    if (round.kind === 'try' && !isEmpty(bytes, start)) {
      this.hasServedAtOnce = !this.hasSeenNothing;
      return this.finish(bytes.subarray(start, end));
    }
    round.results[token - round.firstToken] = keepResult(bytes, start, end);

    if (--round.missing > 0) return;
    this.round = null;
    if (round.kind === 'check') this.onChecked(round);
    else this.onTried(round);
  }

  private onError(result: Uint8Array): void {
    const isUnknown =
      result[0] === Tag.failed
        ? reasonFromNumber(result[1] as number) === 'OUTCOME_UNKNOWN'
        : result[1] === KvError.replyDropped;
    // For a resumable connection, an empty result means that nothing was taken.
    if (isUnknown && this.isTaking && this.commandNumber !== 0)
      return this.finish(this.mayBlock ? Uint8Array.of(Tag.error, KvError.fenced) : result);
    // Close the connection instead of replying with an error. Many queue workers exit on an error, but reconnect after
    // a closed connection. A closed connection also tells the client that the outcome is unknown.
    if (isUnknown && this.isTaking && this.mayBlock) return this.finish(EMPTY_BYTES);
    // Only the client can choose another home shard.
    const isHomeless =
      this.home !== null && !this.deps.map().shards.some(({ id }) => id === this.home?.shard);
    if (!isTransient(result, 0) || !this.mayBlock || (isHomeless && this.isTransaction))
      return this.finish(result);
    this.tryLater();
  }

  private tryLater(): void {
    this.abandonRound();
    this.block(true);
  }

  /** Handles the results of a check. Some shards may have failed or not responded yet. */
  private onChecked({ results, missing }: Round): void {
    const ready: number[] = [];
    const replied: Part[] = [];
    let hasElements = false;
    for (const [index, part] of this.parts.entries()) {
      const result = results[index];
      if (result?.[0] !== Tag.array) continue;
      replied.push(part);
      const r = new ByteReader(result, HEAD_BYTES, result.length);
      for (const keyAt of part.keys) {
        const start = r.position;
        const tag = result[start];
        skipResult(r);
        if (tag === Tag.bytes) {
          (this.resolvedIds ??= new Map()).set(keyAt, result.subarray(start + HEAD_BYTES, r.position));
          part.check = EMPTY_BYTES;
        } else if (tag === Tag.int) {
          if (new ByteReader(result, start + 1, r.position).u64() === 0) continue;
          hasElements = true;
          // If the waiter is parked, don't try yet. The leader wakes it after the clients that have waited longer.
          if ((!part.waiter.isParked || this.waitsForIdleEntries) && !this.isFollowingKeys) ready.push(keyAt);
        } else if (!this.hasSeenNothing && !part.hasSeenNothing) ready.push(keyAt);
        else if (tag === Tag.error) return this.finish(result.subarray(start, r.position));
      }
    }
    if (ready.length === 0) {
      for (const part of replied) part.hasSeenNothing = true;
      this.hasSeenNothing ||= replied.length === this.parts.length;
      const isLineLong = this.isParked && this.deps.clock.monoMs() - this.startMs >= BEHIND_OTHERS_MS_MAX;
      if (replied.length === this.parts.length && (!hasElements || isLineLong)) this.isBehindOthers = false;
      return this.block(replied.length === 0);
    }
    if (missing > 0) this.deps.dispatcher.forget(this);
    if (hasElements && !this.hasSeenNothing && this.isMoveAcrossShards && this.canPark)
      return this.joinLine();
    ready.sort((a, b) => a - b);
    const canRunWhole = this.parts.length === 1 || this.wait.condition === 'group';
    const runsWhole = canRunWhole && !this.hasSeenNothing && this.resolvedIds === null;
    this.otherReadyKeys = runsWhole ? [] : ready.slice(1);
    if (runsWhole) this.try(null);
    else this.try(ready[0] as number);
  }

  /** Handles a try that took nothing. */
  private onTried({ isWhole }: Round): void {
    this.hasSeenNothing ||= isWhole;
    // Another client took the elements first. If the other keys aren't known to be empty, check again, because replying
    // nil would be wrong if one of them has elements.
    if (this.hasSeenNothing || this.ending !== undefined) this.block(false);
    else this.check();
  }
}

function isEmpty(result: Uint8Array, start: number): boolean {
  return result[start] === Tag.nil || result[start] === Tag.nullArray;
}

/** Whether the error or failure may be transient. */
function isTransient(result: Uint8Array, start: number): boolean {
  const code = result[start + 1] as number;
  return result[start] === Tag.failed
    ? ERROR_REASONS[reasonFromNumber(code)].retry !== 'never'
    : code === KvError.shardBusy || code === KvError.transactionsFull || code === KvError.locked;
}

function errorOf(text: string): Uint8Array {
  return resultOf((w) => putErrorText(w, text));
}

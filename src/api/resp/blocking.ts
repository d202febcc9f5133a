/**
 * Runs a connection's blocking commands as a loop on the client's node (docs/decisions/0107-blocking-commands.md). The
 * loop has three kinds of steps:
 *
 *   look   a linearizable read that checks whether any key is ready
 *   park   leave a waiter (a place in line) with each key's shard leader, which wakes the client when a key is ready
 *   try    run the command itself, which never blocks inside a shard
 *
 *   start --> look --nothing--> parked --woken--> try --something--> reply
 *               \--ready--> try    ^---nothing-----'
 *
 * Invariants:
 * - At most one round of looks or tries is in flight.
 * - A try that may take elements is always awaited, even past the timeout.
 * - An outage never causes an error. The client keeps waiting, and gets nil at its timeout.
 */
import {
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
} from '../../base/index.js';
import {
  AWAITS_OUTCOME,
  Waiter,
  WAITER_RENEWAL_MS,
  type CommandGateway,
  type PendingCounts,
  type Pop,
  type ResultSink,
  type WaiterHolder,
  type Waiters,
} from '../../gateway/index.js';
import { type ClusterDirectory } from '../../topology/index.js';
import {
  beginReadiness,
  CALL_HEAD_BYTES,
  encodeCall,
  EncodedArguments,
  encodeForKey,
  KvError,
  putDatabase,
  putErrorText,
  putTable,
  putValue,
  putWord,
  RESULT_BYTES_MAX,
  skipResult,
  Tag,
  type Arguments,
  type Command,
  type Wait,
} from '../../kv/index.js';
import type { CancelTimer, Clock, Span, Timers } from '../../ports/index.js';
import {
  ACROSS_SHARDS,
  countKeysInShard,
  SEVERAL_SHARDS,
  slotAt,
  withPlacementHint,
} from '../command-checks.js';
import type { ClientPause } from './cluster-clients.js';
import { BLOCKED_KEYS_MAX } from './limits.js';

/** A command gets at least this long to find out whether it has to block, however short its timeout is. */
const FIRST_REPLY_MS = 1000;
/** While a waiter isn't parked, for example during an outage, the client polls with a look at this interval. */
const POLL_MS = 250;
/** The limit on polling by all of a node's blocked clients. The interval is stretched to stay within it. */
const CHECKS_PER_SECOND_MAX = 2000;
/** If a shard takes longer than this to respond to a look, the other shards' keys are handled without it. */
const SLOW_SHARD_MS = 500;
/** A blocked command's memory overhead per key, in addition to its arguments. */
const KEY_OVERHEAD_BYTES = 64;
/** The size of an array's or table's tag and length. */
const HEAD_BYTES = 5;
const TOKENS_MAX = 2 ** 29;
const DOLLAR = 0x24;

const TIMED_OUT = Uint8Array.of(Tag.nullArray);
const TOO_LARGE = Uint8Array.of(Tag.error, KvError.tooLarge);
const UNBLOCKED = 'UNBLOCKED client unblocked via CLIENT UNBLOCK';
const TOO_MANY_KEYS = `ERR too many keys for a blocking command: the limit is ${BLOCKED_KEYS_MAX}`;
const EVICTED = 'TRYAGAIN newer blocked commands needed the memory of this command; nothing was applied';

/** The dependencies that all connections' blocking commands share. */
export interface BlockingDeps {
  readonly gateway: CommandGateway;
  readonly waiters: Waiters;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly pause: ClientPause;
  readonly input: InputBudget;
  readonly limits: { readonly requestTimeoutMs: number };
  readonly blocked: BlockedClients;
}

/** The clients that found nothing to take and are waiting. */
export class BlockedClients {
  readonly commands = new Set<BlockedCommand>();
  /** The number of blocked clients that have a timeout. */
  timedCount = 0;

  constructor(private readonly directory: ClusterDirectory) {
    let { version } = directory.map();
    directory.onChange(() => {
      if (version === directory.map().version) return;
      ({ version } = directory.map());
      for (const blocking of [...this.commands]) blocking.onMap();
    });
  }

  get routingVersion(): number {
    return this.directory.map().routingVersion;
  }
}

/** The connection of a blocking command. */
export interface BlockedCommandOwner {
  readonly routing: { readonly isAtomic: boolean };
  /** Returns an error text if the user may no longer run the command, and otherwise ''. */
  denialOf(command: Command, args: Arguments): string;
  /**
   * Called once, unless the command is closed. A null `result` means that the command gets no reply and the connection
   * must close. `startMs` is the command's start time, adjusted to exclude the time spent waiting.
   */
  onWaitEnded(result: Uint8Array | null, startMs: MonoMs, pop?: Pop): void;
}

/** A command's keys in one shard. */
interface Part {
  readonly slot: Slot;
  /** The keys' argument indexes. */
  readonly keys: number[];
  readonly waiter: Waiter;
  /** The encoded read that checks the keys. */
  check: Uint8Array;
  /** True if a look has shown that these keys were empty, even if other shards didn't respond. */
  hasSeenNothing: boolean;
}

/** A round is a set of looks or tries that are sent together. */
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
  missing: number;
  bytes: number;
}

/**
 * Returns the command's `Wait` (its keys and timeout), or null if the command needs no `BlockedCommand`. Any command that may
 * block needs a `BlockedCommand`. So do these commands if their keys are in multiple shards:
 * - LMPOP and ZMPOP, because if they ran as a cross-shard transaction, the popped elements couldn't be put back when
 *   the client disconnects.
 * - XREAD on a listener that doesn't run cross-shard commands atomically.
 *
 * @throws ArgumentError
 */
export function waitOf(
  gateway: CommandGateway,
  database: number,
  command: Command,
  args: Arguments,
  isAtomic: boolean,
): Wait | null {
  if (!command.flags.includes('blocking') && isInOneShard(gateway, database, command, args)) return null;
  const wait = command.waitOf?.(args) ?? null;
  if (wait?.timeoutMs !== null) return wait;
  return (isAtomic && !command.isWrite) || isInOneShard(gateway, database, command, args) ? null : wait;
}

function isInOneShard(gateway: CommandGateway, database: number, command: Command, args: Arguments): boolean {
  const firstAt = command.firstKeyIn(args);
  return (
    firstAt === 0 ||
    countKeysInShard(gateway, database, slotAt(gateway, database, args, firstAt), command, args) >= 0
  );
}

/** One blocking command, from its start to its reply. */
export class BlockedCommand implements ResultSink, WaiterHolder {
  readonly acknowledgesPops = true;
  /** True once the command has found nothing, or got no response, at least once. */
  isBlocked = false;
  /** True if the first try took an element, so more elements may be available. */
  hasServedAtOnce = false;
  /**
   * True once a look or try has shown that all keys were empty. Until then, the command doesn't count as having waited,
   * so a key of the wrong type causes the usual WRONGTYPE error.
   */
  private hasSeenNothing = false;
  private isOver = false;
  /**
   * Undefined until something ends the command, such as its timeout. It then holds the result to reply with, or
   * null for no reply. If a try in flight takes elements, those are the reply instead.
   */
  private ending: Uint8Array | null | undefined = undefined;

  private readonly call: Uint8Array;
  private readonly args: EncodedArguments;
  /** For streams, the IDs that `$` resolved to, by the key's argument index. */
  private resolvedIds: Map<number, Uint8Array> | null = null;
  private parts: Part[] = [];
  /** The routing version for which `parts` is valid, or -1. */
  private routingVersion = -1;
  /**
   * True if the client was already waiting, and the look in flight was sent because of a new shard map. Such a look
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
    private readonly deps: BlockingDeps,
    private readonly owner: BlockedCommandOwner,
    /** The gateway's counts of pending requests. A connection's blocked commands reuse this object, one after another. */
    readonly pending: PendingCounts,
    private readonly command: Command,
    args: Arguments,
    private readonly wait: Wait,
    private readonly database: number,
    private readonly span: Span | null,
  ) {
    const w = new ByteWriter(CALL_HEAD_BYTES + 4 * args.count + args.end(args.count - 1) - args.start(0));
    encodeCall(w, command, args);
    putDatabase(w.buffer, 0, database);
    this.call = w.view();
    this.args = new EncodedArguments().read(this.call, CALL_HEAD_BYTES, this.call.length);
    this.startMs = deps.clock.monoMs();
    this.endMs = this.startMs + (wait.timeoutMs || Infinity);
  }

  /**
   * Starts the command. `isBusy` means that the connection's last blocking command didn't have to wait. This command
   * then probably won't have to wait either, so the first look can be skipped.
   */
  start(isBusy: boolean): void {
    const { wait, command, deps } = this;
    const keyCount = wait.endAt - wait.firstAt;
    if (keyCount > BLOCKED_KEYS_MAX) return this.finish(errorOf(TOO_MANY_KEYS));
    const bytes = 2 * this.call.length + KEY_OVERHEAD_BYTES * keyCount;
    this.isKept = bytes > SMALL_INPUT_BYTES;
    if (this.isKept) deps.input.keep(this, bytes);
    if (!this.plan()) return;
    if (this.parts.length === 1 && (isBusy || !command.isWrite) && !this.needsIds) this.try(null);
    else this.check();
  }

  get mayBlock(): boolean {
    return this.wait.timeoutMs !== null;
  }

  /** Whether a try that may take elements is in flight. */
  get isTaking(): boolean {
    return this.round?.kind === 'try' && this.command.isWrite;
  }

  /** Implements CLIENT UNBLOCK. Returns whether the client was blocked. A try in flight may still return an element. */
  unblock(withError: boolean): boolean {
    if (!this.isBlocked || this.ending !== undefined) return false;
    this.endWith(withError ? errorOf(UNBLOCKED) : TIMED_OUT);
    return true;
  }

  evictInput(): void {
    if (this.ending === undefined) this.endWith(errorOf(EVICTED));
  }

  /**
   * Call this when the connection starts closing. A blocked command ends without a reply. If a try that may take
   * elements is in flight, though, the command first waits for that try's result.
   */
  stop(): void {
    if (!this.mayBlock) return;
    this.ending = null;
    this.leave();
    // A read that hasn't blocked yet gets its reply like any other command.
    if (!this.isTaking && (this.command.isWrite || this.isBlocked)) this.finish(null);
  }

  /** Call this when the connection is closed. Anything that an in-flight pop takes is put back. */
  close(): void {
    if (this.isOver) return;
    this.isOver = true;
    this.round = null;
    this.leave();
    this.deps.gateway.forget(this);
    if (this.isKept) this.deps.input.releaseKept(this);
  }

  private endWith(result: Uint8Array): void {
    this.ending = result;
    if (!this.isTaking) this.finish(result);
  }

  private finish(result: Uint8Array | null, pop?: Pop): void {
    const hasWaited = this.isBlocked || this.hasSeenNothing;
    const triedMs = this.round?.kind === 'try' ? this.round.startMs : this.deps.clock.monoMs();
    const startMs = hasWaited ? triedMs : this.startMs;
    this.close();
    this.owner.onWaitEnded(result, startMs, pop);
  }

  private leave(): void {
    const { waiters, blocked } = this.deps;
    this.cancelTimer?.();
    for (const { waiter } of this.parts) waiters.leave(waiter);
    if (blocked.commands.delete(this) && this.endMs !== Infinity) blocked.timedCount--;
  }

  // Keys and shards.

  /**
   * Groups the keys by shard, unless the existing groups are still valid. If the command needs a cross-shard
   * transaction and the listener doesn't allow one, ends the command with an error and returns false.
   */
  private plan(): boolean {
    const { gateway, waiters } = this.deps;
    const { args, command, database, wait } = this;
    if (this.isPlanCurrent) return true;
    const byShard = new Map<GroupId, Part>();
    const rank = this.parts[0]?.waiter.rank ?? 0;
    for (let at = wait.firstAt; at < wait.endAt; at++) {
      const slot = slotAt(gateway, database, args, at);
      const shard = gateway.shardOf(slot);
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
    this.routingVersion = byShard.has(-1) ? -1 : this.deps.blocked.routingVersion;

    if (this.owner.routing.isAtomic || !this.isTransaction) return true;
    this.finish(errorOf(withPlacementHint(SEVERAL_SHARDS, command, args, database)));
    return false;
  }

  /**
   * Whether the command uses keys in multiple shards at once. That can happen for a move such as BLMOVE, which has a
   * destination key, and for XREADGROUP, which takes entries from all of its streams.
   */
  private get isTransaction(): boolean {
    const { args, command, database, deps, wait } = this;
    const usesAllKeys = command.keys.length > 1 || wait.condition === 'group';
    return usesAllKeys && !isInOneShard(deps.gateway, database, command, args);
  }

  private get isPlanCurrent(): boolean {
    const { gateway, blocked } = this.deps;
    if (this.routingVersion === blocked.routingVersion) return true;
    const isInPlace = ({ keys, slot, waiter: { shard } }: Part): boolean =>
      gateway.shardOf(slot) === shard &&
      keys.every((at) => gateway.shardOf(slotAt(gateway, this.database, this.args, at)) === shard);
    if (this.routingVersion < 0 || !this.parts.every(isInPlace)) return false;
    // The destination key of a move isn't in any part, so check it separately.
    if (!this.owner.routing.isAtomic && this.isTransaction) return false;
    this.routingVersion = blocked.routingVersion;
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

  /** Whether any ID is still `$`. */
  private get needsIds(): boolean {
    const isDollar = (id: Uint8Array | null): boolean => id?.length === 1 && id[0] === DOLLAR;
    return (
      this.wait.condition === 'stream' &&
      this.parts.some(({ keys }) => keys.some((at) => isDollar(this.idOf(at))))
    );
  }

  private readinessCheckOf(part: Part): Uint8Array {
    if (part.check.length > 0) return part.check;
    const { condition, groupAt } = this.wait;
    const w = new ByteWriter(64);
    beginReadiness(w);
    putDatabase(w.buffer, 0, this.database);
    for (const at of part.keys) {
      putValue(w, this.argument(at));
      putWord(w, condition);
      putValue(w, groupAt === undefined ? (this.idOf(at) ?? EMPTY_BYTES) : this.argument(groupAt));
    }
    return (part.check = w.view());
  }

  // Waiting.

  /** Called when nothing was found or a request failed. Parks any idle waiters, and waits. */
  private block(hasFailed: boolean): void {
    const { blocked, clock } = this.deps;
    if (!this.mayBlock) return this.finish(TIMED_OUT);
    if (this.ending !== undefined) return this.finish(this.ending);
    if (clock.monoMs() >= this.timeoutAtMs) return this.endWith(TIMED_OUT);
    if (!this.isBlocked && this.endMs !== Infinity) blocked.timedCount++;
    this.isBlocked = true;
    blocked.commands.add(this);
    // After a failure, poll instead of parking. A key may still be ready, so the leader would wake the client
    // immediately, only for the request to fail again.
    if (!hasFailed && !this.park(false)) return;
    this.setTimer();
  }

  /**
   * Parks the waiters. With `renews`, waiters that are already parked are renewed. Returns false if the command has
   * ended.
   */
  private park(renews: boolean): boolean {
    if (!this.plan()) return false;
    for (const part of this.parts) {
      if (!this.hasSeenNothing && !part.hasSeenNothing) continue;
      if (renews || part.waiter.state === 'idle')
        this.deps.waiters.park(part.waiter, this.readinessCheckOf(part).subarray(CALL_HEAD_BYTES));
    }
    return true;
  }

  private get isParked(): boolean {
    return this.parts.every(({ waiter }) => waiter.isParked);
  }

  private get timeoutAtMs(): MonoMs {
    return this.hasSeenNothing ? this.endMs : Math.max(this.endMs, this.startMs + FIRST_REPLY_MS);
  }

  /** A single timer covers whichever comes first: the timeout, the next look or the waiter renewal. */
  private setTimer(isRenewal = false): void {
    const { clock, timers, blocked } = this.deps;
    const pollMs = Math.max(POLL_MS, (1000 * blocked.commands.size) / CHECKS_PER_SECOND_MAX);
    const delayMs = Math.min(isRenewal ? WAITER_RENEWAL_MS : pollMs, this.timeoutAtMs - clock.monoMs());
    this.cancelTimer?.();
    this.cancelTimer = timers.after(Math.max(0, Math.ceil(delayMs)), () => this.onTimer(isRenewal));
  }

  private onTimer(isRenewal: boolean): void {
    const { round } = this;
    const nowMs = this.deps.clock.monoMs();
    if (nowMs >= this.timeoutAtMs) return this.endWith(this.ending ?? TIMED_OUT);
    if (round !== null) {
      if (!this.mayBlock || this.ending !== undefined) return;
      const isSlow = round.kind === 'check' && nowMs - round.startMs >= SLOW_SHARD_MS;
      // A command that gets no response counts as blocked.
      if (isSlow && this.isPlanCurrent) this.onChecked(round);
      else this.block(true);
    } else if (!this.isParked) {
      if (this.park(true)) this.check();
    } else if (!isRenewal || this.park(true)) this.setTimer(true);
  }

  onWoken(waiter: Waiter, keyIndex: number, hasFailed: boolean): void {
    // Ignore the wake-up during a try. If the try finds nothing, the waiter is parked again and will be woken again.
    if (this.round?.kind === 'try') return;
    const keyAt = this.parts.find((part) => part.waiter === waiter)?.keys[keyIndex];
    this.deps.gateway.forget(this);
    if (hasFailed || keyAt === undefined) this.check();
    else this.try([keyAt]);
  }

  onWaiterLost(hasNewLeader: boolean): void {
    if (this.isOver || this.round?.kind === 'try') return;
    // Keys have moved since the look in flight was sent, so its parts are outdated.
    if (this.round !== null && !this.isPlanCurrent) return;
    if (!hasNewLeader || this.park(false)) this.setTimer();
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
    this.round = null;
    this.deps.gateway.forget(this);
    this.check(this.hasSeenNothing);
  }

  // Looks and tries.

  private check(isFollowingKeys = false): void {
    if (!this.plan()) return;
    this.isFollowingKeys = isFollowingKeys;
    const round = this.beginRound('check', this.parts.length, false);
    this.parts.forEach((part, index) => this.submit(round, part.slot, this.readinessCheckOf(part), index));
    this.setTimer();
  }

  /** Sends a single-key copy of the command for each of `keys`. If `keys` is null, sends the original command. */
  private try(keys: readonly number[] | null): void {
    const { args, command, database, deps, wait } = this;
    this.round = null;
    const denial = this.owner.denialOf(command, args);
    if (denial !== '') return this.finish(errorOf(denial));
    if (this.isBlocked && deps.pause.holds(command.isWrite)) return this.block(true);
    const round = this.beginRound('try', keys?.length ?? 1, keys === null);
    const usesSeveralKeys = keys === null || command.keys.length > 1;
    if (usesSeveralKeys && this.owner.routing.isAtomic && this.isTransaction) {
      this.submit(round, ACROSS_SHARDS, this.call, 0);
      return this.setTimer();
    }
    if (keys === null) this.submit(round, (this.parts[0] as Part).slot, this.call, 0);
    keys?.forEach((keyAt, index) => {
      const w = new ByteWriter(64);
      encodeForKey(w, command, args, wait, keyAt, this.idOf(keyAt));
      putDatabase(w.buffer, 0, database);
      this.submit(round, slotAt(deps.gateway, database, args, keyAt), w.view(), index);
    });
    this.setTimer();
  }

  private beginRound(kind: Round['kind'], missing: number, isWhole: boolean): Round {
    const firstToken = this.nextToken < TOKENS_MAX ? this.nextToken : 0;
    this.nextToken = firstToken + missing;
    const startMs = this.deps.clock.monoMs();
    return (this.round = { firstToken, kind, isWhole, startMs, results: [], missing, bytes: 0 });
  }

  private submit({ startMs, firstToken }: Round, slot: Slot, bytes: Uint8Array, index: number): void {
    const { gateway, limits } = this.deps;
    const wantedMs = Math.max(this.endMs, startMs + FIRST_REPLY_MS);
    const deadline = Math.min(wantedMs, startMs + limits.requestTimeoutMs);
    const flags = this.isTaking && this.mayBlock ? AWAITS_OUTCOME : 0;
    const token = firstToken + index;
    const span = this.isBlocked ? null : this.span;
    if (slot === ACROSS_SHARDS) gateway.submitAtomic(bytes, null, deadline, this, token, flags, span);
    else gateway.submit(slot, bytes, 0, bytes.length, deadline, this, token, flags, span);
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number, pop?: Pop): void {
    const { round } = this;
    if (round === null || token < round.firstToken) return pop?.requeue();
    if (bytes[start] === Tag.error && bytes[start + 1] === KvError.severalShards)
      return this.ending === undefined ? this.followKeys() : this.finish(this.ending);
    const isError = bytes[start] === Tag.failed || bytes[start] === Tag.error;
    const isOnlyTry = round.kind === 'try' && round.missing === 1 && round.results.length === 0;
    const mayContinue = isError && round.kind === 'check' && this.mayBlock && isTransient(bytes, start);
    if (isError && !mayContinue) return this.onError(bytes.subarray(start, end));
    if (isOnlyTry && !isEmpty(bytes, start)) {
      this.hasServedAtOnce = !this.hasSeenNothing;
      return this.finish(bytes.subarray(start, end), pop);
    }
    round.bytes += end - start;
    if (round.bytes > RESULT_BYTES_MAX) return this.finish(TOO_LARGE);
    round.results[token - round.firstToken] = copyBytes(bytes, start, end);
    if (--round.missing > 0) return;
    this.round = null;
    if (round.kind === 'check') this.onChecked(round);
    else this.onTried(round);
  }

  private onError(result: Uint8Array): void {
    const isUnknown =
      result[0] === Tag.failed
        ? reasonFromNumber(result[1] as number) === 'OUTCOME_UNKNOWN'
        : result[1] === KvError.replyNotKept;
    // Close the connection instead of replying with an error. Many queue workers exit on an error, but reconnect after
    // a closed connection. A closed connection also tells the client that the outcome is unknown.
    if (isUnknown && this.isTaking && this.mayBlock) return this.finish(null);
    if (!isTransient(result, 0) || !this.mayBlock) return this.finish(result);
    this.round = null;
    this.deps.gateway.forget(this);
    this.block(true);
  }

  /** Handles the results of a look. Some shards may have failed or not responded yet. */
  private onChecked({ results, missing }: Round): void {
    const ready: number[] = [];
    const replied: Part[] = [];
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
          // If the waiter is parked, don't try yet. The leader wakes it after the clients that have waited longer.
          if (
            new ByteReader(result, start + 1, r.position).u64() > 0 &&
            !part.waiter.isParked &&
            !this.isFollowingKeys
          )
            ready.push(keyAt);
        } else if (!this.hasSeenNothing && !part.hasSeenNothing) ready.push(keyAt);
        else if (tag === Tag.error) return this.finish(result.subarray(start, r.position));
      }
    }
    if (ready.length === 0) {
      for (const part of replied) part.hasSeenNothing = true;
      this.hasSeenNothing ||= replied.length === this.parts.length;
      return this.block(replied.length === 0);
    }
    if (missing > 0) this.deps.gateway.forget(this);
    ready.sort((a, b) => a - b);
    const canRunWhole = this.parts.length === 1 || this.wait.condition === 'group';
    if (canRunWhole && !this.hasSeenNothing && this.resolvedIds === null) this.try(null);
    else this.try(this.command.isWrite ? ready.slice(0, 1) : ready);
  }

  /** Handles a try that took nothing, or that read several streams separately. */
  private onTried({ results, isWhole }: Round): void {
    const tables = results.filter((result) => !isEmpty(result, 0));
    if (tables.length > 0) {
      const w = new ByteWriter(256);
      putTable(w, tables.length);
      for (const table of tables) w.bytes(table, HEAD_BYTES, table.length);
      return this.finish(w.view());
    }
    this.hasSeenNothing ||= isWhole;
    // Another client took the elements first. If the other keys aren't known to be empty, look again, because replying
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
    : code === KvError.shardBusy || code === KvError.locked;
}

function errorOf(text: string): Uint8Array {
  const w = new ByteWriter(128);
  putErrorText(w, text);
  return w.view();
}

/**
 * Queues the clients that are blocked (as in BLPOP) on the shards that this node leads, and wakes them in order
 * (docs/design/sessions.md#blocking-commands). Each client is represented by a waiter, whose rank determines its place
 * in the order. Nothing here is replicated. A wake-up is only a hint, after which the client's node sends an ordinary
 * command.
 *
 * A *line* is a queue of waiters that wait for the same condition on one key. The condition is checked against the
 * applied state whenever the key or the waiters change, so a wake-up can't be lost to a race. A woken waiter leaves all
 * of its lines, and claims the elements that its client will take. Claimed elements aren't offered to other waiters.
 * The claim ends when the client's node withdraws or resubmits the waiter, or after `CLAIM_MS`. Meanwhile, waiters-first.ts
 * keeps later writes and new pops from removing the elements.
 */
import {
  ANY_STALENESS_MS,
  ByteReader,
  ByteWriter,
  Consistency,
  copyBytes,
  ShortBytesError,
  type GroupId,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import { readFlags, type CommandSink } from '../../../replication/group/index.js';
import type { FeedReader, ShardReplica } from '../../../replication/shard-replica/index.js';
import {
  beginReadiness,
  EventKind,
  FEED_START,
  FeedEvents,
  READINESS_STEP,
  type FeedPosition,
} from '../../../shard/kv/index.js';
import { EncodedArguments, putDatabase, putValue, Tag, textOf } from '../../../shard/protocol/index.js';
import type { CancelTimer, Clock, Timers } from '../../../foundation/ports/index.js';
import { BusTopic, type BusListener } from '../../../cluster/bus/index.js';
import { hashOfKey } from './key-effects.js';
import { addToDigest, WAITER_RENEWAL_MS, WaiterUpdate, type WaiterBus } from './waiter-messages.js';
import { WaitersFirst, type Arrival, type AwaitedKeys, type Turn } from './waiters-first.js';

/** If a woken client hasn't reported back after this time, its elements are offered to the next clients. */
export const CLAIM_MS = 100;
/** A waiter that isn't renewed is dropped after this time. */
const WAITER_LIFETIME_MS = 3 * WAITER_RENEWAL_MS;
/** The memory limit for all waiters. A waiter uses memory for its arguments, plus `KEY_OVERHEAD_BYTES` per key. */
export const WAITERS_BYTES_MAX = 64 * 1024 * 1024;
const KEY_OVERHEAD_BYTES = 512;
const INBOX_BYTES_MAX = 16 * 1024 * 1024;
const MESSAGE_OVERHEAD_BYTES = 128;
/**
 * The limit on the total size of the waiters added or removed in one event loop turn. That much work takes a few
 * milliseconds.
 */
const TURN_BYTES_MAX = 1024 * 1024;
/** Keeps waiter ranks below `Number.MAX_SAFE_INTEGER`, whatever a clock or another node reports. */
const RANK_MAX = 2 ** 53 - 2;
/** Limits on one shard's work in one event loop turn. */
const FEED_BYTES_MAX = 256 * 1024;
const CHECKS_MAX = 256;
/**
 * The read flags for checking a line. Any staleness is allowed, so a check just reads this replica's applied state. It
 * sends no messages, and doesn't wake a quiesced (idle) group.
 */
const APPLIED_STATE = readFlags(Consistency.stale, ANY_STALENESS_MS);

export type LeaderReplica = Pick<
  ShardReplica,
  'leaderNode' | 'feed' | 'submitRead' | 'gate' | 'submitPastGate'
>;

export interface WaitQueuesDeps {
  readonly nodeId: NodeId;
  readonly bus: WaiterBus;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly replica: (shard: GroupId) => LeaderReplica | null;
}

interface Message {
  readonly from: NodeId;
  readonly topic: number;
  readonly bytes: Uint8Array;
}

interface ParkedWaiter {
  readonly node: NodeId;
  readonly id: number;
  readonly rank: number;
  readonly count: number;
  readonly bytes: number;
  readonly shard: ShardLines;
  /** The line for each of the waiter's keys, in the same order. Empty once the waiter is woken. */
  lines: Line[];
  claim: { readonly line: Line; readonly cancel: CancelTimer } | null;
  /** When its node last parked it. */
  parkedMs: MonoMs;
}

interface Line {
  readonly name: string;
  readonly hash: number;
  /** The encoded read that checks the line's condition. */
  readonly check: Uint8Array;
  /** Sorted by rank. */
  readonly waiters: ParkedWaiter[];
  /** The number of elements that woken waiters are expected to take. */
  claimed: number;
  /**
   * How many claims have expired in a row. Each expired claim wakes one extra waiter, so that the line quickly gets
   * past an unresponsive node's waiters.
   */
  expired: number;
  /** False for XREAD, whose try is a read. The leader doesn't see such a try. */
  readonly isTaking: boolean;
  /** The consumer group, if the waiters read one. Otherwise '', or XREAD's stream ID. */
  readonly operand: string;
  /** The waiters that have a claim, by whether their try has been submitted. */
  readonly untried: Set<ParkedWaiter>;
  triedCount: number;
  /** The number of checks in flight. */
  checkCount: number;
  /** The number of the last check that has finished, and whether it found no elements. */
  lastCheck: number;
  isEmpty: boolean;
  /**
   * True if the last check found elements while some tries were submitted but still had their claims. Those tries may
   * have run already, in which case the elements are for the next waiters.
   */
  mayHaveUnclaimed: boolean;
}

export class WaitQueues implements BusListener {
  private readonly shards = new Map<GroupId, ShardLines>();
  private readonly byNode = new Map<NodeId, Map<number, ParkedWaiter>>();
  /** When each node's renewal last matched its waiters here. */
  private readonly renewedMs = new Map<NodeId, MonoMs>();
  private bytes = 0;
  private lastRank = 0;
  private sweptMs: MonoMs = 0;
  private isStopped = false;
  private readonly w = new ByteWriter(32);
  private readonly inbox: Message[] = [];
  private inboxBytes = 0;

  constructor(private readonly deps: WaitQueuesDeps) {
    deps.bus.listen([BusTopic.waiterPark, BusTopic.waiterLeave, BusTopic.waitersRenew], this);
  }

  get waiterCount(): number {
    let count = 0;
    for (const waiters of this.byNode.values()) count += waiters.size;
    return count;
  }

  /**
   * Queues the message in an inbox, or drops it if the inbox is full. The inbox spreads out the work after a leader
   * change, when the nodes resend all their waiters at once.
   */
  onMessage(from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    const size = MESSAGE_OVERHEAD_BYTES + end - start;
    if (this.inboxBytes + size > INBOX_BYTES_MAX) return;
    if (this.inbox.length === 0) this.deps.timers.soon(() => this.readInbox());
    this.inbox.push({ from, topic, bytes: copyBytes(bytes, start, end) });
    this.inboxBytes += size;
  }

  private readInbox(): void {
    const { inbox } = this;
    let count = 0;
    for (let work = 0; count < inbox.length && work < TURN_BYTES_MAX; count++) {
      const { from, topic, bytes } = inbox[count] as Message;
      const bytesBefore = this.bytes;
      this.inboxBytes -= MESSAGE_OVERHEAD_BYTES + bytes.length;
      try {
        this.take(from, topic, new ByteReader(bytes));
      } catch (error) {
        if (!(error instanceof ShortBytesError)) throw error;
      }
      work += MESSAGE_OVERHEAD_BYTES + bytes.length + Math.abs(this.bytes - bytesBefore);
    }
    inbox.splice(0, count);
    if (inbox.length > 0) this.deps.timers.soon(() => this.readInbox());
  }

  private take(from: NodeId, topic: number, r: ByteReader): void {
    if (topic === BusTopic.waitersRenew) return this.renew(from, r.u32());
    const id = r.u32();
    const known = this.byNode.get(from)?.get(id);
    if (topic === BusTopic.waiterPark && known?.claim === null) {
      known.parkedMs = this.deps.clock.monoMs();
      return this.notify(known, WaiterUpdate.parked);
    }
    if (known !== undefined) {
      if (known.claim !== null) known.claim.line.expired = 0;
      this.remove(known);
    }
    if (topic === BusTopic.waiterPark) this.park(from, id, r);
  }

  /** After a mismatch, the node parks all its waiters again. Those that it no longer has aren't renewed, and expire. */
  private renew(node: NodeId, digest: number): void {
    let own = 0;
    for (const id of this.byNode.get(node)?.keys() ?? []) own = addToDigest(own, id);
    if (own === digest) return void this.renewedMs.set(node, this.deps.clock.monoMs());
    this.w.reset();
    this.deps.bus.send(node, BusTopic.waitersDiffer, this.w);
  }

  onLinkDown(node: NodeId): void {
    this.renewedMs.delete(node);
    for (const waiter of this.byNode.get(node)?.values() ?? []) this.remove(waiter);
  }

  /** Rejects the waiters of shards that this node no longer leads, and drops waiters that weren't renewed. */
  poll(nowMs: MonoMs): void {
    for (const [group, shard] of this.shards) {
      if (shard.isEmpty || this.ledReplica(group) !== shard.replica) this.close(group, shard);
    }
    if (nowMs - this.sweptMs < WAITER_RENEWAL_MS) return;
    this.sweptMs = nowMs;
    const oldestMs = nowMs - WAITER_LIFETIME_MS;
    for (const [node, waiters] of this.byNode) {
      if ((this.renewedMs.get(node) ?? -Infinity) >= oldestMs) continue;
      for (const waiter of waiters.values()) if (waiter.parkedMs < oldestMs) this.reject(waiter);
    }
  }

  stop(): void {
    this.isStopped = true;
    for (const [group, shard] of this.shards) this.close(group, shard);
  }

  private close(group: GroupId, shard: ShardLines): void {
    if (!shard.isEmpty) this.rejectAll(shard);
    shard.close();
    this.shards.delete(group);
  }

  private rejectAll(shard: ShardLines): void {
    for (const waiters of this.byNode.values()) {
      for (const waiter of waiters.values()) if (waiter.shard === shard) this.reject(waiter);
    }
  }

  private reject(waiter: ParkedWaiter): void {
    this.remove(waiter);
    this.notify(waiter, WaiterUpdate.rejected);
  }

  private park(node: NodeId, id: number, r: ByteReader): void {
    const { clock } = this.deps;
    const [group, database, givenRank, count] = [r.u32(), r.u8(), r.u64(), r.u32()];
    const args = new EncodedArguments().read(r.buffer, r.position, r.end);
    const keyCount = Math.floor((args.count - 1) / READINESS_STEP);
    // A line stores its arguments twice, in its `name` and in its `check`.
    const bytes = 2 * r.remaining + KEY_OVERHEAD_BYTES * keyCount;
    // Ranks are based on the clock, so that they are comparable with ranks from the previous leader.
    const rank =
      givenRank || Math.max(this.lastRank + 1, Math.min(Math.floor(clock.wallMs()) * 1000, RANK_MAX));
    this.lastRank = Math.min(Math.max(this.lastRank, rank), RANK_MAX);
    if (this.bytes + bytes > WAITERS_BYTES_MAX) return this.notify({ node, id, rank }, WaiterUpdate.full);
    const shard = keyCount > 0 ? this.open(group) : null;
    if (shard === null) return this.notify({ node, id, rank }, WaiterUpdate.rejected);

    const waiter: ParkedWaiter = {
      node,
      id,
      rank,
      count: Math.max(1, count),
      bytes,
      shard,
      lines: [],
      claim: null,
      parkedMs: clock.monoMs(),
    };
    for (let at = 1; at + READINESS_STEP <= args.count; at += READINESS_STEP)
      waiter.lines.push(shard.join(waiter, database, args, at));
    this.bytes += bytes;
    this.byNode.set(node, (this.byNode.get(node) ?? new Map<number, ParkedWaiter>()).set(id, waiter));
    this.notify(waiter, WaiterUpdate.parked);
  }

  private ledReplica(group: GroupId): LeaderReplica | null {
    const replica = this.deps.replica(group);
    return !this.isStopped && replica?.leaderNode === this.deps.nodeId ? replica : null;
  }

  private open(group: GroupId): ShardLines | null {
    const replica = this.ledReplica(group);
    const known = this.shards.get(group);
    if (known?.replica === replica) return known;
    if (known !== undefined) this.close(group, known);
    if (replica === null) return null;
    const shard = new ShardLines(replica, this.deps, (line, supply) => this.offer(line, supply));
    if (!shard.isOpen) return null;
    this.shards.set(group, shard);
    return shard;
  }

  /** Wakes the first waiters in a line that has just been checked. */
  private offer(line: Line, supply: Supply): void {
    const { waiters } = line;
    if (supply === 0) line.expired = 0;
    for (let waiter = waiters[0]; waiter !== undefined; waiter = waiters[0]) {
      if (supply === 'unknown') this.reject(waiter);
      else if (supply === 'failed') this.wake(waiter, line, WaiterUpdate.failed);
      else if (line.claimed < supply + line.expired) this.wake(waiter, line, WaiterUpdate.ready);
      else return;
    }
  }

  private wake(waiter: ParkedWaiter, line: Line, update: WaiterUpdate): void {
    this.notify(waiter, update, waiter.lines.indexOf(line));
    line.claimed += waiter.count;
    const cancel = this.deps.timers.after(CLAIM_MS, () => {
      line.expired++;
      this.remove(waiter);
    });
    waiter.claim = { line, cancel };
    waiter.shard.onWoken(waiter, line);
    waiter.shard.leaveLines(waiter);
  }

  private remove(waiter: ParkedWaiter): void {
    const { claim, shard } = waiter;
    this.byNode.get(waiter.node)?.delete(waiter.id);
    this.bytes -= waiter.bytes;
    shard.leaveLines(waiter);
    if (claim === null) return;
    claim.cancel();
    claim.line.claimed -= waiter.count;
    shard.onClaimEnded(waiter, claim.line);
  }

  private notify(to: Pick<ParkedWaiter, 'node' | 'id' | 'rank'>, update: WaiterUpdate, keyIndex = 0): void {
    const { w } = this;
    w.reset();
    w.u32(to.id);
    w.u8(update);
    w.u64(to.rank);
    w.u32(keyIndex);
    this.deps.bus.send(to.node, BusTopic.waiterUpdate, w);
  }
}

/**
 * How many elements are available to a line. `failed` means that its clients get an error. `unknown` means that this
 * replica can't determine the number.
 */
type Supply = number | 'failed' | 'unknown';

/** The size of the result array's tag and length. */
const ARRAY_HEAD_BYTES = 5;

/** One shard's lines. Follows the shard's change feed, and checks the lines whose keys change. */
class ShardLines implements CommandSink, AwaitedKeys {
  private readonly byName = new Map<string, Line>();
  /** Keyed by the key's hash, so that changes to other keys allocate nothing. A collision only costs an extra check. */
  private readonly byHash = new Map<number, Set<Line>>();
  private readonly due = new Set<Line>();
  private readonly checking = new Map<number, Line>();
  /** Checks are numbered, and the number is their token. */
  private lastCheck = 0;
  private lastRank = 0;
  private feed: FeedReader | null;
  private position: FeedPosition | null = null;
  private isScheduled = false;
  private readonly events = new FeedEvents();
  private readonly read = new ByteWriter(1024);
  private readonly gate: WaitersFirst;
  private claimCount = 0;

  constructor(
    readonly replica: LeaderReplica,
    private readonly deps: WaitQueuesDeps,
    private readonly onChecked: (line: Line, supply: Supply) => void,
  ) {
    this.feed = replica.feed.open(() => this.work());
    this.gate = new WaitersFirst(replica, this, deps);
    if (this.isOpen) replica.gate = this.gate;
  }

  get isOpen(): boolean {
    return this.feed !== null;
  }

  get isEmpty(): boolean {
    return this.byName.size === 0;
  }

  close(): void {
    this.feed?.close();
    this.feed = null;
    this.gate.releaseAll();
    this.replica.gate = null;
  }

  /** Adds the waiter to the line for the arguments that start at `at`. */
  join(waiter: ParkedWaiter, database: number, args: EncodedArguments, at: number): Line {
    const text = (index: number): string => textOf(args, index, Infinity);
    const operand = text(at + 2);
    const name = `${database} ${text(at + 1)} ${operand.length} ${operand}${text(at)}`;
    const line = this.byName.get(name) ?? this.createLine(name, database, args, at);
    this.lastRank = Math.max(this.lastRank, waiter.rank);
    const { waiters } = line;
    const index = indexAfter(waiters, waiter.rank);
    // A command may name a key twice.
    if (waiters[index - 1] !== waiter) waiters.splice(index, 0, waiter);
    this.update(line);
    return line;
  }

  private createLine(name: string, database: number, args: EncodedArguments, at: number): Line {
    const w = new ByteWriter(64);
    beginReadiness(w);
    putDatabase(w.buffer, 0, database);
    for (let i = at; i < at + READINESS_STEP; i++) putValue(w, args.bytes, args.start(i), args.end(i));
    const hash = hashOfKey(database, args.bytes, args.start(at), args.end(at));
    const line: Line = {
      name,
      hash,
      check: copyBytes(w.buffer, 0, w.length),
      waiters: [],
      claimed: 0,
      expired: 0,
      isTaking: textOf(args, at + 1) !== 'stream',
      operand: textOf(args, at + 2, Infinity),
      untried: new Set(),
      triedCount: 0,
      checkCount: 0,
      lastCheck: 0,
      isEmpty: false,
      mayHaveUnclaimed: false,
    };
    this.byName.set(name, line);
    this.byHash.set(hash, (this.byHash.get(hash) ?? new Set<Line>()).add(line));
    return line;
  }

  leaveLines(waiter: ParkedWaiter): void {
    for (const line of waiter.lines) {
      const index = line.waiters.lastIndexOf(waiter, indexAfter(line.waiters, waiter.rank));
      if (index < 0) continue;
      line.waiters.splice(index, 1);
      if (line.waiters.length === 0) this.update(line);
    }
    waiter.lines = [];
  }

  onWoken(waiter: ParkedWaiter, line: Line): void {
    line.untried.add(waiter);
    this.claimCount++;
  }

  onClaimEnded(waiter: ParkedWaiter, line: Line): void {
    if (!line.untried.delete(waiter)) line.triedCount--;
    this.claimCount--;
    this.update(line);
  }

  /** Schedules a check of the line, or drops the line if it is unused. */
  private update(line: Line): void {
    if (line.waiters.length > 0) {
      this.due.add(line);
      return this.schedule();
    }
    this.due.delete(line);
    this.gate.releaseSoon();
    if (line.claimed > 0) return;
    this.byName.delete(line.name);
    const lines = this.byHash.get(line.hash);
    if (lines?.delete(line) === true && lines.size === 0) this.byHash.delete(line.hash);
  }

  private schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    this.deps.timers.soon(() => {
      this.isScheduled = false;
      this.work();
    });
  }

  private work(): void {
    if (this.feed === null) return;
    this.readFeed(this.feed);
    for (const line of this.due) {
      if (this.checking.size >= CHECKS_MAX) return;
      this.due.delete(line);
      this.checking.set(++this.lastCheck, line);
      line.checkCount++;
      this.replica.submitRead(line.check, 0, line.check.length, this, this.lastCheck, APPLIED_STATE);
    }
  }

  /**
   * Reads the change feed to its end, or up to `FEED_BYTES_MAX` per turn. The feed calls back when it has more changes.
   */
  private readFeed(feed: FeedReader): void {
    const { read } = this;
    for (let bytes = 0; bytes < FEED_BYTES_MAX; bytes += read.length + 1) {
      read.reset();
      const reply = feed.read(this.position ?? feed.newest ?? FEED_START, FEED_BYTES_MAX / 4, read);
      if (reply.kind === 'unavailable' || reply.kind === 'ahead') return;
      const isInOrder = reply.kind === 'changes' || reply.kind === 'end';
      if (!isInOrder || this.position === null) this.checkAll();
      this.position = isInOrder ? reply.next : reply.newest;
      if (reply.kind === 'end') return;
      if (reply.kind === 'changes') this.onEvents(this.events.reset(read.buffer, 0, read.length));
    }
    this.schedule();
  }

  private onEvents(events: FeedEvents): void {
    let hasDatabaseChanged = false;
    while (events.next()) {
      if (events.kind >= EventKind.flushed) hasDatabaseChanged = true;
      const lines = this.byHash.get(
        hashOfKey(events.database, events.keyBytes, events.keyStart, events.keyEnd),
      );
      if (lines !== undefined) for (const line of lines) if (line.waiters.length > 0) this.due.add(line);
    }
    if (hasDatabaseChanged) this.checkAll();
  }

  private checkAll(): void {
    for (const line of this.byName.values()) if (line.waiters.length > 0) this.due.add(line);
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    const at = start + ARRAY_HEAD_BYTES;
    if (bytes[start] !== Tag.array) this.finishCheck(token, 'unknown');
    else if (bytes[at] === Tag.int) this.finishCheck(token, new ByteReader(bytes, at + 1, end).u64());
    else this.finishCheck(token, bytes[at] === Tag.error ? 'failed' : 0);
  }

  onRejected(token: number): void {
    this.finishCheck(token, 'unknown');
  }

  private finishCheck(token: number, supply: Supply): void {
    const line = this.checking.get(token);
    this.checking.delete(token);
    if (line !== undefined) {
      line.checkCount--;
      line.lastCheck = Math.max(line.lastCheck, token);
      line.isEmpty = supply === 0;
      line.mayHaveUnclaimed = supply !== 0 && line.triedCount > 0;
      this.onChecked(line, supply);
      this.gate.releaseSoon();
    }
    if (this.due.size > 0) this.schedule();
  }

  // AwaitedKeys.

  keys(): Iterable<number> {
    return this.byHash.keys();
  }

  has(hash: number): boolean {
    return this.byHash.has(hash);
  }

  hasWaiters(hash: number): boolean {
    for (const line of this.linesOf(hash)) if (line.waiters.length > 0) return true;
    return false;
  }

  isServing(hash: number): boolean {
    for (const line of this.linesOf(hash)) {
      const mayWakeMore = this.due.has(line) || line.checkCount > 0 || line.mayHaveUnclaimed;
      if (line.untried.size > 0 || (mayWakeMore && line.waiters.length > 0)) return true;
    }
    return false;
  }

  get mayBeServing(): boolean {
    return this.claimCount + this.due.size + this.checking.size > 0;
  }

  onTry(hash: number, node: NodeId): void {
    for (const line of this.linesOf(hash)) {
      if (!line.isTaking) continue;
      for (const waiter of line.untried) {
        if (waiter.node !== node) continue;
        line.untried.delete(waiter);
        line.triedCount++;
        return this.gate.releaseSoon();
      }
    }
  }

  check(hash: number): void {
    for (const line of this.linesOf(hash)) if (line.waiters.length > 0) this.update(line);
  }

  arrive(group: string): Arrival {
    return { group, lastRank: this.lastRank, lastCheck: this.lastCheck };
  }

  turnOf(hash: number, { group, lastRank, lastCheck }: Arrival, hasAddInFlight: boolean): Turn {
    let turn: Turn = 'now';
    for (const line of this.linesOf(hash)) {
      if (!line.isTaking || line.operand !== group) continue;
      // A pop can't overtake anyone on a key that will be empty when the pop is applied.
      const staysEmpty = line.isEmpty && !hasAddInFlight && line.checkCount === 0 && !this.due.has(line);
      if (!staysEmpty && (line.waiters[0]?.rank ?? Infinity) <= lastRank) {
        if (line.lastCheck > lastCheck) return 'inLine';
        turn = 'soon';
      }
      if (turn === 'now' && hasRankUpTo(line.untried, lastRank)) turn = 'soon';
    }
    return turn;
  }

  private linesOf(hash: number): Iterable<Line> {
    return this.byHash.get(hash) ?? [];
  }
}

function hasRankUpTo(waiters: Iterable<ParkedWaiter>, rank: number): boolean {
  for (const waiter of waiters) if (waiter.rank <= rank) return true;
  return false;
}

/** The index of the first waiter with a higher rank. */
function indexAfter(waiters: readonly ParkedWaiter[], rank: number): number {
  let [low, high] = [0, waiters.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((waiters[middle] as ParkedWaiter).rank <= rank) low = middle + 1;
    else high = middle;
  }
  return low;
}

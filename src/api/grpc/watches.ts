/**
 * All watches of a node. Tells each when a shard is worth reading: when a key has changed that may be one of its own, and
 * whenever such news may have been lost (docs/decisions/0048-watch.md). A needless read costs time, and is never wrong.
 */
import type { GroupId, MetricsRegistry, Term } from '../../base/index.js';
import { EventKind } from '../../kv/index.js';
import type { CancelTimer, MessageStream, Timers } from '../../ports/index.js';
import type { KeyChangeListener, KeyChanges } from '../../gateway/index.js';
import type { CallDeps } from './call-deps.js';
import type { OperationGuard } from './operation-guard.js';
import type { Refusal } from './operation.js';
import { WatchCall, type WatchCallOwner } from './watch-call.js';

const WATCHES_MAX = 4096;
/** After so many changes of a shard all watches read it, so that their positions stay inside the feed's window. */
const CHANGES_UNREAD_MAX = 512;
/** Each watch reads each shard at least this often. */
const READ_ALL_MS = 5000;
/** Only so many bytes of a prefix decide which watches are woken. */
const HASHED_BYTES_MAX = 64;

const STOPPING: Refusal = { reason: 'UNAVAILABLE', message: 'the node is stopping' };
const TOO_MANY: Refusal = { reason: 'OVERLOADED', message: `the node has ${WATCHES_MAX} watches already` };

export interface WatchesDeps {
  readonly changes: Pick<KeyChanges, 'listen' | 'want' | 'release'>;
  readonly timers: Timers;
  readonly metrics: MetricsRegistry;
}

export class Watches implements WatchCallOwner, KeyChangeListener {
  private readonly calls = new Set<WatchCall>();
  /** The calls by the hashes of their prefixes and keys. */
  private readonly byHash = new Map<number, Set<WatchCall>>();
  /** By length, how many prefixes and keys have it. */
  private readonly lengthCounts = new Uint32Array(HASHED_BYTES_MAX + 1);
  /** The calls to wake at the end of the changes at hand, which are all of one shard. */
  private readonly concerned = new Set<Set<WatchCall>>();
  private changeCount = 0;
  private readonly unreadCounts = new Map<GroupId, number>();
  private readonly terms = new Map<GroupId, Term>();
  private cancelTimer: CancelTimer | null = null;
  private isStopped = false;

  constructor(
    private readonly callDeps: CallDeps,
    private readonly deps: WatchesDeps,
  ) {
    deps.changes.listen(this);
    callDeps.directory.onChange(() => this.followLeaders());
    deps.metrics.gaugeRow(
      'watches',
      'Open calls of Watch, for watchers and near caches',
      {},
      () => this.calls.size,
    );
  }

  open(stream: MessageStream, guard: OperationGuard): WatchCall {
    const call = new WatchCall(stream, this.callDeps, this.deps.timers, guard, this);
    if (this.isStopped) call.end(STOPPING);
    else if (this.calls.size >= WATCHES_MAX) call.end(TOO_MANY);
    else this.calls.add(call);
    return call;
  }

  stop(): void {
    this.isStopped = true;
    for (const call of this.calls) call.end(STOPPING);
  }

  onStarted(call: WatchCall): void {
    for (const bytes of hashedOf(call)) {
      const hash = bytes.reduce(mix, 0);
      this.byHash.set(hash, (this.byHash.get(hash) ?? new Set<WatchCall>()).add(call));
      this.lengthCounts[bytes.length] = (this.lengthCounts[bytes.length] as number) + 1;
    }
    // Changes from before the leaders knew of this node's interest are found by another read.
    this.deps.changes.want(this, () => call.wakeAll());
    if (this.cancelTimer === null) this.readAllLater();
  }

  onEnded(call: WatchCall): void {
    this.calls.delete(call);
    for (const bytes of hashedOf(call)) {
      const hash = bytes.reduce(mix, 0);
      const calls = this.byHash.get(hash);
      if (calls?.delete(call) === true && calls.size === 0) this.byHash.delete(hash);
      this.lengthCounts[bytes.length] = (this.lengthCounts[bytes.length] as number) - 1;
    }
    if (this.byHash.size > 0) return;
    this.deps.changes.release(this);
    this.cancelTimer?.();
    this.cancelTimer = null;
  }

  onKeyChange(kind: EventKind, database: number, bytes: Uint8Array, start: number, end: number): void {
    if (this.byHash.size === 0) return;
    this.changeCount++;
    if (kind >= EventKind.flushed) this.concerned.add(this.calls);
    if (kind >= EventKind.flushed || database !== 0) return;
    const lengthMax = Math.min(end - start, HASHED_BYTES_MAX);
    let hash = 0;
    for (let length = 0; length <= lengthMax; length++) {
      if (length > 0) hash = mix(hash, bytes[start + length - 1] as number);
      const calls = this.lengthCounts[length] === 0 ? undefined : this.byHash.get(hash);
      if (calls !== undefined) this.concerned.add(calls);
    }
  }

  onKeyChangesEnd(shard: GroupId): void {
    if (this.changeCount === 0) return;
    const unread = (this.unreadCounts.get(shard) ?? 0) + this.changeCount;
    this.changeCount = 0;
    this.unreadCounts.set(shard, unread < CHANGES_UNREAD_MAX ? unread : 0);
    if (unread >= CHANGES_UNREAD_MAX) this.concerned.add(this.calls);
    for (const calls of this.concerned) for (const call of calls) call.wake(shard);
    this.concerned.clear();
  }

  onChangesLost(): void {
    for (const call of this.calls) call.wakeAll();
  }

  /** A position should be of the present term: only then does it outlast a move of an idle shard. */
  private followLeaders(): void {
    if (this.byHash.size === 0) return;
    const { gateway, directory } = this.callDeps;
    for (const { shard } of gateway.shards()) {
      const term = directory.leaderTermOf(shard);
      if (term === 0 || term === this.terms.get(shard)) continue;
      this.terms.set(shard, term);
      for (const call of this.calls) call.wake(shard);
    }
  }

  private readAllLater(): void {
    this.cancelTimer = this.deps.timers.after(READ_ALL_MS, () => {
      this.readAllLater();
      this.onChangesLost();
    });
  }
}

function hashedOf({ filter }: WatchCall): Uint8Array[] {
  if (filter === null) return [];
  return [...filter.prefixes, ...filter.keys].map((bytes) => bytes.subarray(0, HASHED_BYTES_MAX));
}

/** The result stays a small integer, which a `Map` finds without allocating. */
function mix(hash: number, byte: number): number {
  return (Math.imul(hash, 0x01000193) + byte + 1) & 0x3fffffff;
}

/**
 * Decides when one node's cross-shard transactions start, and which of them share a batch
 * (docs/design/transactions.md#batches). Transactions on the same key share a batch or take turns, because a
 * conflict in a shard would waste a whole attempt.
 *
 * This is only an optimization. The shards' locks provide isolation, so a member may stop waiting at any time.
 */
import type { MonoMs } from '../../../foundation/base/index.js';
import { BATCH_BYTES_MAX } from './batches.js';

/** A batch that has run this many times as long as usual no longer counts, so that a slow shard doesn't hold up others. */
const SLOW_FACTOR = 4;
const FIRST_USUAL_MS = 20;
/** The weight of one batch in the usual duration. */
const SMOOTHING = 1 / 16;
const FIRST_UNRELATED_MAX = 128;
/** Each failure halves the size of batches. With this growth for each success, at most one batch in 15 fails. */
const GROWTH = 1.05;

/** One or more consecutive requests of one client. */
export interface Member {
  /** Only members of the same group share a batch. */
  readonly group: string;
  /** If true, it shares a batch only with members that have one of its keys. */
  readonly needsCommonKey: boolean;
  readonly requestCount: number;
  readonly bytes: number;
  /** The number of pieces beyond each request's first. The higher it is, the more a batch saves. */
  readonly load: number;
  /** The most requests that its batch may have. */
  readonly requestsMax: number;
  /** The hashes of the keys that it locks. */
  readonly keys: readonly number[];
  /** False if it waits for locks in the shards instead. */
  readonly waitsForKeys: boolean;
  /** When it stops waiting. */
  readonly startByMs: MonoMs;
}

export class Batch<M extends Member> {
  readonly members: M[] = [];
  isStarted = false;
  load = 0;
  private requestCount = 0;
  private requestsMax = Infinity;
  private bytes = 0;

  constructor(readonly startMs: MonoMs) {}

  accepts({ group, requestCount, requestsMax, bytes }: M): boolean {
    return (
      !this.isStarted &&
      group === this.members[0]?.group &&
      this.requestCount + requestCount <= Math.min(this.requestsMax, requestsMax) &&
      this.bytes + bytes <= BATCH_BYTES_MAX
    );
  }

  add(member: M): void {
    this.members.push(member);
    this.requestCount += member.requestCount;
    this.requestsMax = Math.min(this.requestsMax, member.requestsMax);
    this.load += member.load;
    this.bytes += member.bytes;
  }
}

export class Batcher<M extends Member> {
  private arrived: M[] = [];
  /** The members that wait for keys, oldest first, and all of their keys. */
  private blocked: M[] = [];
  private readonly wanted = new Set<number>();
  /** Whether any keys were released since the blocked members were checked. */
  private hasReleased = false;
  /** No waiting member has an earlier `startByMs`. */
  private dueMs: MonoMs = Infinity;
  private readonly owners = new Map<number, Batch<M>>();
  /**
   * During `take`, the new batches whose key was taken over by a member that couldn't wait, by group and key. Without
   * this, such members of alternating groups would each start a batch.
   */
  private readonly displaced = new Map<string, Batch<M>>();
  /** The running batches that aren't slow, oldest first. */
  private readonly recent = new Set<Batch<M>>();
  private recentLoad = 0;
  /** How long a batch takes to succeed. */
  private usualMs = FIRST_USUAL_MS;
  /** A batch with this many members takes only those that would otherwise have to wait for it. */
  private unrelatedMax = FIRST_UNRELATED_MAX;

  /** @param loadMax While the running members have this much `load`, new ones wait, so that they can start together. */
  constructor(private readonly loadMax: number) {}

  get hasWaiting(): boolean {
    return this.arrived.length + this.blocked.length > 0;
  }

  add(member: M): void {
    if (!this.hasWaiting) this.dueMs = Infinity;
    this.arrived.push(member);
    this.dueMs = Math.min(this.dueMs, member.startByMs);
  }

  /** Returns the batches that start now. The caller must `release` each of them. */
  take(nowMs: MonoMs): Batch<M>[] {
    for (const batch of this.recent) {
      if (nowMs - batch.startMs <= SLOW_FACTOR * this.usualMs) break;
      this.stopCounting(batch);
    }
    if (this.recentLoad >= this.loadMax && nowMs < this.dueMs) return [];
    const batches: Batch<M>[] = [];
    const newest = new Map<string, Batch<M>>();
    for (const member of this.takeCandidates(nowMs)) {
      let batch = this.batchFor(member, newest.get(member.group));
      if (member.waitsForKeys && nowMs < member.startByMs && this.mustWait(member, batch)) {
        this.block(member);
        continue;
      }
      if (batch === null) {
        batches.push((batch = new Batch(nowMs)));
        newest.set(member.group, batch);
      }
      batch.add(member);
      for (const key of member.keys) this.own(key, batch);
    }
    if (this.displaced.size > 0) this.displaced.clear();
    for (const batch of batches) {
      batch.isStarted = true;
      this.recent.add(batch);
      this.recentLoad += batch.load;
    }
    return batches;
  }

  /** Call this when the batch's locks are released, or aren't worth waiting for. Further calls do nothing. */
  release(batch: Batch<M>): void {
    const { owners } = this;
    this.stopCounting(batch);
    for (const { keys } of batch.members)
      for (const key of keys) if (owners.get(key) === batch) owners.delete(key);
    this.hasReleased = true;
  }

  onSuccess({ members, startMs }: Batch<M>, nowMs: MonoMs): void {
    // After one long request, the next one must still count as slow.
    const tookMs = Math.min(nowMs - startMs, SLOW_FACTOR * Math.max(this.usualMs, FIRST_USUAL_MS));
    this.usualMs += SMOOTHING * (tookMs - this.usualMs);
    if (2 * members.length >= this.unrelatedMax) this.unrelatedMax *= GROWTH;
  }

  /** The more keys a batch has, the more likely it is to meet another node's lock, a changed key or a limit. */
  onFailure({ members }: Batch<M>): void {
    if (members.length > 1) this.unrelatedMax = Math.max(1, this.unrelatedMax / 2);
  }

  private takeCandidates(nowMs: MonoMs): M[] {
    const { arrived, blocked } = this;
    this.arrived = [];
    if (!this.hasReleased && nowMs < this.dueMs) return arrived;
    this.blocked = [];
    this.wanted.clear();
    this.hasReleased = false;
    this.dueMs = Infinity;
    return blocked.concat(arrived);
  }

  /** Returns null if the member needs a new batch. */
  private batchFor(member: M, newest: Batch<M> | undefined): Batch<M> | null {
    for (const key of member.keys) {
      const owner = this.owners.get(key);
      if (owner?.isStarted !== false) continue;
      if (owner.accepts(member)) return owner;
      const former = this.displaced.get(`${member.group} ${key}`);
      return former?.accepts(member) === true ? former : null;
    }
    if (newest === undefined || member.needsCommonKey) return null;
    return newest.members.length + 1 <= this.unrelatedMax && newest.accepts(member) ? newest : null;
  }

  /** A member may overtake an older one that wants its key only by joining a batch that starts anyway. */
  private mustWait({ keys }: M, batch: Batch<M> | null): boolean {
    return keys.some(
      (key) => (this.owners.get(key) ?? batch) !== batch || (batch === null && this.wanted.has(key)),
    );
  }

  private own(key: number, batch: Batch<M>): void {
    const owner = this.owners.get(key);
    if (owner !== batch && owner?.isStarted === false)
      this.displaced.set(`${owner.members[0]?.group} ${key}`, owner);
    this.owners.set(key, batch);
  }

  private block(member: M): void {
    this.blocked.push(member);
    for (const key of member.keys) this.wanted.add(key);
    this.dueMs = Math.min(this.dueMs, member.startByMs);
  }

  private stopCounting(batch: Batch<M>): void {
    if (this.recent.delete(batch)) this.recentLoad -= batch.load;
  }
}

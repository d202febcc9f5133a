/**
 * The sessions under which the client sends its writes. A shard applies a write of a session once, however often it comes:
 * so a write that may have arrived can be sent again.
 *
 *   no session --granted on a stream--> current --half of its lifetime is over--> the next one is asked for, and replaces it
 *
 * A write keeps the session of its first attempt. When no server grants a session within a second, or a shard refuses one,
 * writes go without a session for a while; such a write is never sent again once it may have arrived. When a shard has no room
 * for the session, only the writes of that shard go without it. The session stays, since each new one takes room on all shards.
 */
import { SequenceWindow } from '../../base/index.js';
import type { MonoMs } from '../../base/index.js';
import type { SessionMessage } from '../../codec/cache/index.js';

/** A shard keeps the answers of this many writes of a session, counted from the lowest one without an answer. */
const WINDOW = 1024;
/** How long writes wait for the first session. */
const GRANT_MS_MAX = 1000;
const ASK_AGAIN_MS = 500;
/** How long writes are sent without a session after a shard refused a session that should have been valid, or had no room. */
const WITHOUT_MS = 5000;
/** A session is not used in the last seconds of its lifetime: the clocks of client and shard may differ. */
const MARGIN_MS = 2000;

export class ClientSession {
  private readonly windows: (SequenceWindow | undefined)[] = [];
  private readonly fullUntil: (MonoMs | undefined)[] = [];

  constructor(
    /** What the headers of requests say of the session. */
    readonly grant: SessionMessage,
    readonly renewAt: MonoMs,
    readonly endAt: MonoMs,
  ) {}

  /** The sequences of the writes of a shard's queue that have no answer. */
  windowOf(queue: number): SequenceWindow {
    return (this.windows[queue] ??= new SequenceWindow(WINDOW));
  }

  /** Whether the shard of the queue has lately had no room for this session. */
  isShardFull(queue: number, now: MonoMs): boolean {
    return now < (this.fullUntil[queue] ?? -Infinity);
  }

  onShardFull(queue: number, now: MonoMs): void {
    this.fullUntil[queue] = now + WITHOUT_MS;
  }
}

export class ClientSessions {
  private newest: ClientSession | null = null;
  private askedAt: MonoMs = -Infinity;
  /** Since when writes wait for a session; -1: none waits. */
  private waitingSince: MonoMs = -1;
  private withoutUntil: MonoMs = -Infinity;
  private lastSequence = 0;

  /** `isOn` false: the client never uses sessions. */
  constructor(private readonly isOn: boolean) {}

  /** The session for a new write. 'wait': one may be granted until `waitEndsAt`; null: the write goes without. */
  current(now: MonoMs): ClientSession | 'wait' | null {
    if (!this.isOn || now < this.withoutUntil) return null;
    if (this.newest !== null && now < this.newest.endAt) return this.newest;
    if (this.waitingSince < 0) this.waitingSince = now;
    return now < this.waitEndsAt ? 'wait' : null;
  }

  get waitEndsAt(): MonoMs {
    return this.waitingSince + GRANT_MS_MAX;
  }

  /** Sequences ascend over all shards and sessions of the client. */
  nextSequence(): number {
    return ++this.lastSequence;
  }

  /** Whether a server should be asked for a session now. */
  isWanted(now: MonoMs): boolean {
    if (!this.isOn || now < this.withoutUntil || now < this.askedAt + ASK_AGAIN_MS) return false;
    return this.newest === null || now >= this.newest.renewAt;
  }

  onAsked(now: MonoMs): void {
    this.askedAt = now;
  }

  onGranted(grant: SessionMessage, now: MonoMs): void {
    if (!this.isOn || grant.session === 0) return;
    const { lifetimeMs } = grant;
    this.newest = new ClientSession({ ...grant }, now + lifetimeMs / 2, now + lifetimeMs - MARGIN_MS);
    this.waitingSince = -1;
    this.askedAt = -Infinity;
  }

  /** The session was granted by a cluster that has been replaced. */
  forget(): void {
    this.newest = null;
    this.waitingSince = -1;
    this.askedAt = this.withoutUntil = -Infinity;
  }

  /** A shard said that the session has ended. */
  onRefused(session: ClientSession, now: MonoMs): void {
    if (this.newest !== session) return;
    // An old session may well have ended: the next one will do. A young one was judged by a clock that is far off.
    if (now < session.renewAt) this.withoutUntil = now + WITHOUT_MS;
    this.newest = null;
    this.waitingSince = -1;
  }
}

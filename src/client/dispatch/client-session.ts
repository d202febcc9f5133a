/**
 * The sessions in which the client sends its writes. A shard applies each write in a session once, no matter how often
 * it arrives, so a write that may have arrived can be retried.
 *
 *   no session --granted on a stream--> current --half of its lifetime has passed--> replaced by a new session
 *
 * A write keeps the session of its first attempt. If no server grants a session within a second, or a shard rejects a
 * new session as expired, writes are sent without a session for a while. Such a write is never retried once it may have
 * arrived. If a shard has no capacity for the session, only the writes to that shard are sent without it. The client
 * doesn't replace the session in that case, because each new session uses capacity on all shards.
 */
import { SequenceWindow } from '../../base/index.js';
import type { MonoMs } from '../../base/index.js';
import type { SessionMessage } from '../../codec/cache/index.js';

/**
 * How many of a session's responses a shard keeps. The window starts at the oldest write that is still pending.
 */
const WINDOW = 1024;
/** How long writes wait for the first session. */
const GRANT_MS_MAX = 1000;
const ASK_AGAIN_MS = 500;
/**
 * How long writes are sent without a session after a shard had no capacity for the session, or rejected a new session
 * as expired (which suggests that the shard's clock is wrong).
 */
const WITHOUT_MS = 5000;
/** A session isn't used in the last seconds of its lifetime, because the client's and the shard's clocks may differ. */
const MARGIN_MS = 2000;
/**
 * A shard stores a write's result until the session's next write acknowledges it, in memory that all clients share. So
 * after this many bytes of results, a client without further writes acknowledges them with a separate message.
 */
const RELEASE_BYTES_MIN = 16 * 1024;

export class ClientSession {
  private readonly windows: (SequenceWindow | undefined)[] = [];
  private readonly resultBytes: (number | undefined)[] = [];
  private readonly fullUntil: (MonoMs | undefined)[] = [];

  constructor(
    /** The session's fields for request headers. */
    readonly grant: SessionMessage,
    readonly renewAt: MonoMs,
    readonly endAt: MonoMs,
  ) {}

  /** The sequence numbers of the pending writes to one shard. `queue` is the client's queue for that shard. */
  windowOf(queue: number): SequenceWindow {
    return (this.windows[queue] ??= new SequenceWindow(WINDOW));
  }

  /** Counts the value of a write that has left its window. Returns when the shard should drop its results, if at all. */
  onValue(queue: number, bytes: number): 'now' | 'later' | null {
    const total = (this.resultBytes[queue] ?? 0) + bytes;
    const isDue = total > 0 && this.windowOf(queue).lowest(0) === 0;
    this.resultBytes[queue] = isDue ? 0 : total;
    if (!isDue) return null;
    return total >= RELEASE_BYTES_MIN ? 'now' : 'later';
  }

  /** Whether the queue's shard recently had no capacity for this session. */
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
  /** When writes started waiting for a session, or -1 if none are waiting. */
  private waitingSince: MonoMs = -1;
  private withoutUntil: MonoMs = -Infinity;
  private lastSequence = 0;

  /** If `isOn` is false, the client never uses sessions. */
  constructor(private readonly isOn: boolean) {}

  /**
   * Returns the session for a new write. 'wait' means that the write should wait for a session, at most until
   * `waitEndsAt`. Null means that the write is sent without a session.
   */
  current(now: MonoMs): ClientSession | 'wait' | null {
    if (!this.isOn || now < this.withoutUntil) return null;
    if (this.newest !== null && now < this.newest.endAt) return this.newest;
    if (this.waitingSince < 0) this.waitingSince = now;
    return now < this.waitEndsAt ? 'wait' : null;
  }

  get waitEndsAt(): MonoMs {
    return this.waitingSince + GRANT_MS_MAX;
  }

  /** Sequence numbers increase across all of the client's shards and sessions. */
  nextSequence(): number {
    return ++this.lastSequence;
  }

  /** No later write has a lower sequence number. */
  get unusedSequence(): number {
    return this.lastSequence + 1;
  }

  /** Whether the client should request a session now. */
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

  /** Drops the session, because the cluster that granted it has been replaced. */
  forget(): void {
    this.newest = null;
    this.waitingSince = -1;
    this.askedAt = this.withoutUntil = -Infinity;
  }

  /** A shard reported that the session has expired. */
  onRejected(session: ClientSession, now: MonoMs): void {
    if (this.newest !== session) return;
    // If the session is old, it has probably really expired, and the next session will work. If it is new, the shard's
    // clock must be far off, so the next session would be rejected too.
    if (now < session.renewAt) this.withoutUntil = now + WITHOUT_MS;
    this.newest = null;
    this.waitingSince = -1;
  }
}

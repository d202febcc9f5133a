/**
 * The sessions in which the client sends its writes. A shard applies each write in a session once, no matter how often
 * it arrives, so a write that may have arrived can be retried.
 *
 *   no session --granted on a stream--> current --half of its lifetime has passed--> replaced --no write is pending--> closed
 *
 * A write keeps its session while its outcome is unknown. It waits if there is no session yet, or if its shard has no room.
 */
import { SequenceWindow } from '../../foundation/base/index.js';
import type { MonoMs } from '../../foundation/base/index.js';
import type { SessionMessage } from '../../foundation/cache-codec/index.js';

/**
 * How many replies a shard stores for a session. The window starts at the oldest write that is still pending.
 */
const WINDOW = 1024;
const ASK_AGAIN_MS = 500;
/** Selects two of the random bits of a session's number. */
const LANE_SHIFT = 32n;
/** A shard keeps a session for at least its lifetime less this. */
const MARGIN_MS = 90_000;
/**
 * A shard stores a write's reply until the session's next write acknowledges it, in memory that its user's clients share. So
 * after this many bytes of results, a client without further writes acknowledges them with a separate message.
 */
const RELEASE_BYTES_MIN = 16 * 1024;

export class ClientSession {
  private readonly windows: (SequenceWindow | undefined)[] = [];
  private readonly lanes: (ClientSession | undefined)[] = [];
  private callCount = 0;
  private readonly resultBytes: (number | undefined)[] = [];

  constructor(
    /** The session's fields for request headers. */
    readonly grant: SessionMessage,
    readonly renewAt: MonoMs,
    readonly endAt: MonoMs,
  ) {}

  /**
   * Returns another session with the same grant, for `lane` 2 or 3 (shard-queues.ts). A shard accepts only `WINDOW` writes
   * after a pending one, so writes that may wait for long need a session of their own.
   */
  forLane(lane: number): ClientSession {
    return (this.lanes[lane] ??= new ClientSession(
      { ...this.grant, session: Number(BigInt(this.grant.session) ^ (BigInt(lane) << LANE_SHIFT)) },
      this.renewAt,
      this.endAt,
    ));
  }

  /** Returns the grant of a session for one blocking call, which its node closes. */
  forCall(): SessionMessage {
    return { ...this.grant, session: Number(BigInt(this.grant.session) ^ BigInt(++this.callCount)) };
  }

  get withLanes(): ClientSession[] {
    return [this, ...this.lanes.filter((each) => each !== undefined)];
  }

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

  /** The queues that have sent writes in this session. */
  get usedQueues(): number[] {
    return this.windows.flatMap((window, queue) => (window === undefined ? [] : [queue]));
  }

  get isIdle(): boolean {
    return this.windows.every((window) => window === undefined || window.lowest(0) === 0);
  }
}

const NO_SESSIONS: readonly ClientSession[] = [];

export class ClientSessions {
  private newest: ClientSession | null = null;
  private askedAt: MonoMs = -Infinity;
  private replaced: ClientSession[] = [];
  private lastSequence = 0;

  /** If `isOn` is false, the client never uses sessions. */
  constructor(private readonly isOn: boolean) {}

  /** Returns the session for a new write, 'wait' if it has to wait for one, or null if sessions are turned off. */
  current(now: MonoMs): ClientSession | 'wait' | null {
    if (!this.isOn) return null;
    return this.newest !== null && now < this.newest.endAt ? this.newest : 'wait';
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
    if (!this.isOn || now < this.askedAt + ASK_AGAIN_MS) return false;
    return this.newest === null || now >= this.newest.renewAt;
  }

  onAsked(now: MonoMs): void {
    this.askedAt = now;
  }

  onGranted(grant: SessionMessage, now: MonoMs): void {
    if (!this.isOn || grant.session === 0) return;
    const { lifetimeMs } = grant;
    this.replace();
    this.newest = new ClientSession(
      { ...grant },
      now + lifetimeMs / 2,
      now + Math.max(lifetimeMs / 2, lifetimeMs - MARGIN_MS),
    );
    this.askedAt = -Infinity;
  }

  /** Drops the sessions, because the cluster that granted them has been replaced. */
  forget(): void {
    this.newest = null;
    this.replaced = [];
    this.askedAt = -Infinity;
  }

  /** A shard reported that the session has expired. */
  onRejected(session: ClientSession): void {
    if (this.newest?.withLanes.includes(session) === true) this.replace();
  }

  /** Returns the sessions that are due to be closed. If the client is closing, those are all of them. */
  takeFinished(isClosing = false): readonly ClientSession[] {
    if (isClosing) this.replace();
    if (this.replaced.length === 0) return NO_SESSIONS;
    const finished = this.replaced.filter(({ isIdle }) => isClosing || isIdle);
    this.replaced = this.replaced.filter((session) => !finished.includes(session));
    return finished;
  }

  private replace(): void {
    if (this.newest !== null) this.replaced.push(...this.newest.withLanes);
    this.newest = null;
  }
}

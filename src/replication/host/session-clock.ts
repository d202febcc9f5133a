/**
 * The clock that dates sessions (docs/design/sessions.md#expiry). Shards only compare its times with each other, so it
 * needn't tell the time of day. It must only be about the same on all nodes, and never fall behind the sessions that a
 * shard has seen. So it follows the latest clock that it hears of, and never goes backward.
 */
import type { MonoMs } from '../../foundation/base/index.js';
import type { Clock } from '../../foundation/ports/index.js';
import { GRANT_AHEAD_MS_MAX } from '../../shard/protocol/index.js';

/** A grant time has 48 bits. Later times are ignored, so that the clock can't run out of them. */
const TIME_MS_MAX = 2 ** 47;
const CENTURY_MS = 100 * 365 * 86_400_000;
/** Other nodes already know this node's wall clock, and needn't hear of a smaller difference from it. */
const AHEAD_MS_MIN = 100;
const READ_MS = 100;

export class SessionClock {
  /** This clock minus the monotonic clock. */
  private offsetMs = -Infinity;
  private readAtMs: MonoMs = -Infinity;

  /** `shardsMs` returns the latest `Kv.sessionClockMs` of this node's replicas, which is how a restart is bridged. */
  constructor(
    private readonly clock: Clock,
    private readonly shardsMs: () => number = () => 0,
  ) {}

  /** The grant time for a new session. */
  nowMs(): number {
    this.observe(this.shardsMs());
    return this.observe(this.clock.wallMs());
  }

  /** Like `nowMs`, but cheap enough for every command, because it may be `READ_MS` late in following other clocks. */
  atMs(monoMs: MonoMs): number {
    if (monoMs - this.readAtMs < READ_MS) return this.offsetMs + monoMs + (this.clock.skippedMs ?? 0);
    this.readAtMs = monoMs;
    return this.nowMs();
  }

  /** Advances this clock to at least `timeMs`, and returns its time. */
  observe(timeMs: number): number {
    const monoMs = Math.floor(this.clock.monoMs() + (this.clock.skippedMs ?? 0));
    this.offsetMs = Math.max(this.offsetMs, (timeMs < TIME_MS_MAX ? Math.floor(timeMs) : 1) - monoMs);
    return this.offsetMs + monoMs;
  }

  /** How far this clock is ahead of the wall clock, for other nodes. It is called for every Raft frame. */
  aheadMs(): number {
    const wallMs = this.clock.wallMs();
    this.atMs(this.clock.monoMs());
    const aheadMs = Math.floor(this.observe(wallMs) - wallMs);
    return aheadMs < AHEAD_MS_MIN ? 0 : aheadMs;
  }

  /** If so, even nodes without replicas must hear of this clock, or the shards would reject all their sessions. */
  get isFarAhead(): boolean {
    return this.aheadMs() > GRANT_AHEAD_MS_MAX;
  }

  /**
   * Whether a client may claim this grant time. It may come from a clock that this node has never heard of. A forged
   * time acts like a step of the clocks, which is harmless as long as such steps can't add up.
   */
  allows(grantedMs: number): boolean {
    return grantedMs <= this.clock.wallMs() + CENTURY_MS || grantedMs <= this.nowMs() + GRANT_AHEAD_MS_MAX;
  }
}

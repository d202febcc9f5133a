/**
 * The clock that a group's leader uses to timestamp entries (docs/design/time.md#a-shards-time). Items expire
 * according to these timestamps, so the clock never goes backward, and advances faster than the monotonic clock only
 * to follow the cluster's time.
 *
 * While the log clock is ahead of a time that a majority agrees on, it runs at 90% speed. While it is behind, it jumps
 * forward, unless the shard took writes when no majority agreed. The jump would shorten the lives of those keys, so the
 * shard instead stays behind permanently, and its entries record by how much (`WallOffset.lagMs`).
 */
import {
  CLOCK_AGREEMENT_MS,
  CLOCK_OFFSET_MAX_MS,
  TimeSource,
  type MonoMs,
  type WallMs,
  type WallOffset,
  type ShardMs,
} from '../../foundation/base/index.js';
import type { Clock } from '../../foundation/ports/index.js';
import type { Machine, StateSize } from './machine.js';

/** The clock's relative speed while it is ahead of the cluster's time. */
const SLOWED_RATE = 0.9;
/** A difference from the cluster's time of up to this much is scheduling jitter, and doesn't count as a jump. */
const STEP_MS = 50;

/** See `ClusterClock` in replication/host/. The fields describe the last result of `nowMs`. */
export interface ClusterTime {
  nowMs(): WallMs;
  readonly source: TimeSource;
  readonly aheadOfWallMs: number;
  readonly isInDoubt: boolean;
}

type TimedMachine = Pick<Machine, 'timestampMs' | 'wallOffset' | 'aheadOfWallMs'>;

/**
 * Its fields of `WallOffset` describe the time that `leaderMs` last returned. Reading the clock also sets the state
 * machine's `aheadOfWallMs`, for the reads that use this time.
 */
export class LogClock implements WallOffset {
  aheadMs = 0;
  lagMs = 0;
  isEstimated = false;
  /** Set when a write that may set an expiry is submitted, until the clock is next read. */
  hasNewWrite = false;
  private isStarted = false;
  /** Whether this leader took writes since a majority last agreed. */
  private hasUnconfirmedWrites = false;
  private currentMs = 0;
  private lastMonoMs: MonoMs = 0;

  constructor(
    private readonly host: { readonly clock: Clock; readonly clusterClock: ClusterTime },
    private readonly machine: TimedMachine,
    private readonly size: Pick<StateSize, 'isMigrating'>,
  ) {}

  /** Called when this replica becomes leader. */
  restart(): void {
    this.isStarted = this.hasUnconfirmedWrites = this.hasNewWrite = false;
  }

  /**
   * Whether the next leader would be misled if this one wrote no further entry. After writes with an estimated time, it
   * couldn't tell an idle period from an outage, and would add both to the lag.
   */
  get isUnrecorded(): boolean {
    const { wallOffset } = this.machine;
    if (!this.isStarted) return false;
    return this.lagMs !== wallOffset.lagMs || this.isEstimated !== wallOffset.isEstimated;
  }

  /** Returns the log time. The leader must have applied the entries of all earlier terms, which have the lag. */
  leaderMs(): ShardMs {
    const { clock, clusterClock } = this.host;
    const clusterMs = clusterClock.nowMs();
    const { source } = clusterClock;
    const monoMs = clock.monoMs() + (clock.skippedMs ?? 0);
    if (!this.isStarted) this.start(monoMs);
    this.currentMs = Math.max(this.currentMs, this.machine.timestampMs());
    this.advance(Math.max(0, monoMs - this.lastMonoMs), clusterMs, source);
    this.lastMonoMs = monoMs;
    this.hasUnconfirmedWrites =
      source < TimeSource.majority && (this.hasUnconfirmedWrites || this.hasNewWrite);
    this.isEstimated = source < TimeSource.holdover && (this.isEstimated || this.hasNewWrite);
    this.hasNewWrite = false;
    const nowMs = Math.floor(this.currentMs);
    this.aheadMs = this.aheadOf(clusterMs, nowMs + this.lagMs);
    this.machine.aheadOfWallMs = this.aheadMs - this.lagMs;
    return nowMs;
  }

  /** Whether `followerMs` keeps up with the leader's clock. It is paused while the shard's time is ahead, or unknown. */
  get isFollowerAccurate(): boolean {
    const { aheadMs, isEstimated } = this.machine.wallOffset;
    if (isEstimated || this.host.clusterClock.isInDoubt) return false;
    return aheadMs === 0 || this.followerMs() >= this.machine.timestampMs() + aheadMs / (1 - SLOWED_RATE);
  }

  /** Returns what the log time was `ageMs` ago, as far as the applied entries tell. */
  followerMs(ageMs = 0): ShardMs {
    const { lagMs, isEstimated } = this.machine.wallOffset;
    const appliedMs = this.machine.timestampMs();
    const clusterMs = this.host.clusterClock.nowMs() - ageMs;
    const nowMs = isEstimated ? appliedMs : Math.floor(clusterMs - lagMs);
    this.machine.aheadOfWallMs = this.aheadOf(clusterMs, Math.max(nowMs, appliedMs) + lagMs) - lagMs;
    return nowMs;
  }

  private start(monoMs: MonoMs): void {
    const { lagMs, isEstimated } = this.machine.wallOffset;
    this.isStarted = true;
    this.lagMs = lagMs;
    this.isEstimated = isEstimated;
    this.currentMs = this.followerMs();
    this.lastMonoMs = monoMs;
  }

  private advance(elapsedMs: number, clusterMs: WallMs, source: TimeSource): void {
    const targetMs = clusterMs - this.lagMs;
    const nextMs = this.currentMs + elapsedMs;
    const behindMs = targetMs - nextMs;
    if (behindMs < -STEP_MS && source === TimeSource.majority && !this.mustKeepOffset)
      this.currentMs = Math.max(this.currentMs + elapsedMs * SLOWED_RATE, targetMs);
    else if (behindMs <= STEP_MS || this.host.clusterClock.isInDoubt) this.currentMs = nextMs;
    else if (this.isEstimated || (this.hasUnconfirmedWrites && behindMs > CLOCK_AGREEMENT_MS)) {
      this.lagMs += Math.floor(behindMs);
      this.currentMs = nextMs;
    } else this.currentMs = targetMs;
  }

  /** A slot migration converts expiries by the difference between its shards' times, which must not change meanwhile. */
  private get mustKeepOffset(): boolean {
    return this.aheadMs > 0 && this.size.isMigrating;
  }

  /** How far `timeMs` is ahead of the wall clock, or 0 if that is within the normal skew. */
  private aheadOf(clusterMs: WallMs, timeMs: number): number {
    const aheadMs = Math.round(timeMs - (clusterMs - this.host.clusterClock.aheadOfWallMs));
    return aheadMs > CLOCK_OFFSET_MAX_MS ? aheadMs : 0;
  }
}

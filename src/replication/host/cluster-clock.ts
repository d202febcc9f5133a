/** A node's view of the cluster's time (docs/design/time.md#the-clusters-time). */
import {
  CLOCK_AGREEMENT_MS,
  CLOCK_OFFSET_MAX_MS,
  TimeSource,
  type MapVersion,
  type MonoMs,
  type NodeId,
  type WallMs,
} from '../../foundation/base/index.js';
import type { RaftFrameHeader } from '../codec/index.js';
import type { Clock } from '../../foundation/ports/index.js';

/**
 * A reading counts for this long. With a longer time, two machines that were wrong one after the other could form a
 * majority.
 */
const READING_MS = 2_000;
/** An agreement lasts for this long, so that delayed frames and restarts don't interrupt it. */
export const AGREEMENT_LASTS_MS = 10_000;
/** A difference of up to this much comes from reading two clocks at different moments, or from a frame's delay. */
const JITTER_MS = 20;

export type ClockHeader = Pick<RaftFrameHeader, 'wallMs' | 'timeSource' | 'timeAheadMs' | 'mapVersion'>;

export interface ClusterClockDeps {
  readonly nodeId: NodeId;
  readonly clock: Clock;
  readonly mapVersion: () => MapVersion;
  /** The machine of each member, whether it is up or down. Empty while this node has no shard map. */
  readonly machines: () => ReadonlyMap<NodeId, string | number>;
  /** The latest wall-clock time that the logs of this node's shards record, or 0. */
  readonly loggedMs: () => number;
}

/** A peer's last frame. Here and below, a *base* is a clock's time minus this node's monotonic time. */
interface Reading {
  wallBaseMs: number;
  clusterBaseMs: number;
  source: TimeSource;
  mapVersion: MapVersion;
  heardAtMs: MonoMs;
}

/**
 * Derives the cluster's time from the wall clocks that nodes send in their Raft frames. Each machine has one vote. The
 * time is that of a clock which a majority of all machines agree with, preferably this node's own. Without such a
 * majority, the time continues by the monotonic clock.
 *
 * In a large cluster, only the nodes of the meta group hear a majority. The others take the time from their frames.
 *
 * All times are stored relative to the monotonic clock, so a jump of this node's wall clock is noticed before it is
 * used. Otherwise a leader would put wrong timestamps on entries until the next frames arrive, which can't be undone.
 */
export class ClusterClock {
  /** The source of the time that `nowMs` last returned. */
  source: TimeSource = TimeSource.none;
  /** How much later the cluster's time is than `wallMs`. */
  aheadOfWallMs = 0;
  /**
   * Whether this node's clock has just jumped away from the time that `nowMs` last returned, and it can't tell yet if
   * the other clocks jumped too. If they did, that time is outdated, and must not be used to set an expiry. If only
   * this clock jumped, the doubt delays this node's leaders' writes by `CLOCK_AGREEMENT_MS` and a heartbeat.
   */
  isInDoubt = false;
  /** A clock whose `wallMs` is `validityMs`, for code that decides whether something other than a key has expired. */
  readonly forValidity: Clock = { wallMs: () => this.validityMs(), monoMs: () => this.deps.clock.monoMs() };
  private readonly readings = new Map<NodeId, Reading>();
  private baseMs = 0;
  /** The base of this node's wall clock at the last update. */
  private ownBaseMs = Number.NEGATIVE_INFINITY;
  private ownJumpAtMs: MonoMs = Number.NEGATIVE_INFINITY;
  private hasTicked = true;
  private agreedAtMs: MonoMs = Number.NEGATIVE_INFINITY;
  /** Who found a majority at the last update. */
  private foundBy: 'self' | 'peer' | 'nobody' = 'nobody';
  private hasNewReading = false;
  private hasPeerJumped = false;
  private mapVersion: MapVersion = -1;
  private machines: ReadonlyMap<NodeId, string | number> = new Map();
  private majority = 1;

  constructor(private readonly deps: ClusterClockDeps) {}

  /** Records a peer's frame. Its times exclude any time that a test has skipped (`Clock.skippedMs`). */
  note(node: NodeId, { wallMs, timeSource, timeAheadMs, mapVersion }: ClockHeader, monoMs: MonoMs): void {
    const wallBaseMs = wallMs - monoMs;
    const clusterBaseMs = wallBaseMs + timeAheadMs;
    let reading = this.readings.get(node);
    if (reading === undefined) {
      reading = { wallBaseMs, clusterBaseMs, source: timeSource, mapVersion, heardAtMs: monoMs };
      this.readings.set(node, reading);
    }
    this.hasPeerJumped ||=
      Math.abs(wallBaseMs - reading.wallBaseMs) > CLOCK_OFFSET_MAX_MS ||
      Math.abs(clusterBaseMs - reading.clusterBaseMs) > CLOCK_OFFSET_MAX_MS;
    reading.wallBaseMs = wallBaseMs;
    reading.clusterBaseMs = clusterBaseMs;
    reading.source = timeSource;
    reading.mapVersion = mapVersion;
    reading.heardAtMs = monoMs;
    this.hasNewReading = true;
  }

  /** Stops counting a node's clock because its process has exited. */
  forget(node: NodeId): void {
    this.readings.delete(node);
  }

  /** Returns the cluster's time. It goes backward if a majority of the clocks do. */
  nowMs(): WallMs {
    const { clock } = this.deps;
    const monoMs = clock.monoMs();
    const wallMs = clock.wallMs();
    const skippedMs = clock.skippedMs ?? 0;
    const ownBaseMs = wallMs - skippedMs - monoMs;
    // While a majority agrees and no clock jumps, the update at each tick is enough.
    const isOutdated =
      this.hasTicked ||
      Math.abs(ownBaseMs - this.ownBaseMs) > JITTER_MS ||
      this.hasPeerJumped ||
      (this.hasNewReading && (!this.isAgreed || this.isInDoubt)) ||
      this.source === TimeSource.none ||
      this.mapVersion !== this.deps.mapVersion();
    if (isOutdated) this.update(ownBaseMs, monoMs);
    return this.baseMs === this.ownBaseMs ? wallMs : Math.floor(this.baseMs + monoMs + skippedMs);
  }

  /**
   * Returns the time that absolute expiries refer to. It is the cluster's time, unless no majority agrees and every
   * clock that this node hears is earlier. Those clocks may have been corrected, and their clients' with them.
   */
  wallMs(): WallMs {
    return this.nowMs() - this.aheadOfWallMs;
  }

  /**
   * The cluster's time, except that a time from the logs is advanced to the earliest clock that this node hears. The
   * logs are behind by the whole outage, and a token that expired meanwhile must not be accepted.
   */
  private validityMs(): WallMs {
    const nowMs = this.nowMs();
    if (this.source !== TimeSource.log) return nowMs;
    return nowMs + Math.max(0, Math.floor(Math.min(this.ownBaseMs, ...this.otherMachines()) - this.baseMs));
  }

  /** Call this on every tick. */
  tick(): void {
    this.hasTicked = true;
    this.nowMs();
  }

  /** The source to tell other nodes. Only a node that saw the majority itself passes it on, so that it can't circulate. */
  get sourceForPeers(): TimeSource {
    return this.source === TimeSource.majority && this.foundBy !== 'self' ? TimeSource.holdover : this.source;
  }

  /** How far the cluster's time is ahead of a recent reading of this node's wall clock, or 0 if that is only jitter. */
  aheadOf(wallMs: WallMs): number {
    const aheadMs = Math.round(this.nowMs() - wallMs);
    return Math.abs(aheadMs) <= JITTER_MS ? 0 : aheadMs;
  }

  /** How far the cluster's time is ahead of this node's wall clock, as of the last `nowMs`. */
  get aheadOfOwnMs(): number {
    return Math.round(this.baseMs - this.ownBaseMs);
  }

  /** Whether a majority agreed at the last update. */
  get isAgreed(): boolean {
    return this.foundBy !== 'nobody';
  }

  get isOwnClockWrong(): boolean {
    return this.isAgreed && Math.abs(this.aheadOfOwnMs) > CLOCK_OFFSET_MAX_MS;
  }

  isPeerClockWrong(node: NodeId): boolean {
    const reading = this.readings.get(node);
    if (!this.isAgreed || reading === undefined) return false;
    return Math.abs(reading.wallBaseMs - this.baseMs) > CLOCK_OFFSET_MAX_MS;
  }

  /** How far each peer's clock is ahead of this node's, for metrics. A silent peer's clock is unknown. */
  rows(): { node: NodeId; offsetMs: number }[] {
    this.nowMs();
    return [...this.readings].map(([node, { wallBaseMs }]) => ({
      node,
      offsetMs: wallBaseMs - this.ownBaseMs,
    }));
  }

  private update(ownBaseMs: number, monoMs: MonoMs): void {
    const isFirst = this.ownBaseMs === Number.NEGATIVE_INFINITY;
    if (!isFirst && Math.abs(ownBaseMs - this.ownBaseMs) > CLOCK_OFFSET_MAX_MS) this.ownJumpAtMs = monoMs;
    this.ownBaseMs = ownBaseMs;
    this.hasTicked = this.hasNewReading = this.hasPeerJumped = false;
    this.readMap();
    for (const [node, { heardAtMs }] of this.readings)
      if (monoMs - heardAtMs >= READING_MS) this.readings.delete(node);
    this.derive(ownBaseMs, monoMs);
    this.isInDoubt =
      monoMs - this.ownJumpAtMs < READING_MS &&
      Math.abs(this.aheadOfOwnMs - this.aheadOfWallMs) > CLOCK_OFFSET_MAX_MS &&
      !this.hasPeerKeptTime();
  }

  /**
   * Whether a peer's clock still showed the cluster's time after this node's had jumped. A frame that was on its way
   * during the jump proves nothing, so it must also have been sent later, going by the time that it carries.
   */
  private hasPeerKeptTime(): boolean {
    for (const { wallBaseMs, heardAtMs } of this.readings.values()) {
      const aheadMs = wallBaseMs - this.baseMs;
      const sentAtMs = heardAtMs + Math.min(0, aheadMs);
      if (Math.abs(aheadMs) <= CLOCK_OFFSET_MAX_MS && sentAtMs > this.ownJumpAtMs + CLOCK_AGREEMENT_MS)
        return true;
    }
    return false;
  }

  private derive(ownBaseMs: number, monoMs: MonoMs): void {
    const others = this.otherMachines();
    const ownFindingMs = this.machines.size === 0 ? null : agreedAmong([ownBaseMs, ...others], this.majority);
    const agreedMs = ownFindingMs ?? this.latestFrom(TimeSource.majority);
    this.aheadOfWallMs = 0;
    if (agreedMs !== null) {
      this.foundBy = ownFindingMs === null ? 'peer' : 'self';
      this.source = TimeSource.majority;
      this.agreedAtMs = monoMs;
      this.baseMs = Math.abs(agreedMs - ownBaseMs) <= JITTER_MS ? ownBaseMs : agreedMs;
      return;
    }
    this.foundBy = 'nobody';
    if (monoMs - this.agreedAtMs >= AGREEMENT_LASTS_MS) this.estimate(Math.min(ownBaseMs, ...others), monoMs);
    const aheadMs = Math.round(this.baseMs - Math.max(ownBaseMs, ...others));
    if (others.length > 0 && aheadMs > CLOCK_OFFSET_MAX_MS) this.aheadOfWallMs = aheadMs;
  }

  /**
   * Finds a time without a majority. Each candidate has already passed, so the latest one from the best source is taken.
   * That also keeps the nodes' monotonic clocks from drifting apart.
   */
  private estimate(earliestWallBaseMs: number, monoMs: MonoMs): void {
    const ownHeldMs = this.source >= TimeSource.holdover ? this.baseMs : -Infinity;
    const heldMs = Math.max(ownHeldMs, this.latestFrom(TimeSource.holdover) ?? -Infinity);
    if (heldMs !== -Infinity) {
      this.source = TimeSource.holdover;
      this.baseMs = heldMs;
      return;
    }
    const loggedMs = this.deps.loggedMs();
    const latestMs = Math.max(
      this.source === TimeSource.log ? this.baseMs : -Infinity,
      loggedMs === 0 ? -Infinity : loggedMs - (this.deps.clock.skippedMs ?? 0) - monoMs,
      this.latestFrom(TimeSource.log) ?? -Infinity,
    );
    this.source = latestMs === -Infinity ? TimeSource.none : TimeSource.log;
    this.baseMs = latestMs === -Infinity ? earliestWallBaseMs : latestMs;
  }

  private readMap(): void {
    const { deps } = this;
    if (this.mapVersion === deps.mapVersion()) return;
    this.mapVersion = deps.mapVersion();
    this.machines = deps.machines();
    this.majority = (new Set(this.machines.values()).size >> 1) + 1;
  }

  /** The wall clock of each other machine that this node hears, latest first. Delay makes a clock seem earlier. */
  private otherMachines(): number[] {
    const own = this.machines.get(this.deps.nodeId);
    const bases = new Map<string | number, number>();
    for (const [node, { wallBaseMs }] of this.readings) {
      const machine = this.machines.get(node);
      if (machine !== undefined && machine !== own)
        bases.set(machine, Math.max(wallBaseMs, bases.get(machine) ?? -Infinity));
    }
    return [...bases.values()].sort((a, b) => b - a);
  }

  /** The least delayed time among the peers that have it from this source. An older map may count too few machines. */
  private latestFrom(source: TimeSource): number | null {
    let latestMs: number | null = null;
    for (const reading of this.readings.values()) {
      if (reading.source === source && reading.mapVersion >= this.mapVersion)
        latestMs = Math.max(latestMs ?? -Infinity, reading.clusterBaseMs);
    }
    return latestMs;
  }
}

/** Returns the first of the clocks that at least `majority` of them agree with, or null. */
function agreedAmong(clocksMs: readonly number[], majority: number): number | null {
  const supportOf = (clockMs: number): number =>
    clocksMs.reduce(
      (count, otherMs) => count + (Math.abs(otherMs - clockMs) <= CLOCK_AGREEMENT_MS ? 1 : 0),
      0,
    );
  return clocksMs.find((clockMs) => supportOf(clockMs) >= majority) ?? null;
}

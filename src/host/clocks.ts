/**
 * Detects wrong wall clocks (docs/decisions/0038-wrong-clocks.md). `ClockOffsets` compares the clocks of all nodes,
 * and `ClockWatch` keeps this node from leading while its own is wrong.
 */
import type { MetricsRegistry, MonoMs, NodeId, WallMs } from '../base/index.js';
import type { Clock, Logger } from '../ports/index.js';
import type { Raft } from '../raft/index.js';

/** A clock that is further from the median than this is wrong. */
export const CLOCK_OFFSET_MAX_MS = 500;
/** The clock of a node that sends nothing for this long does not count any more. */
const SILENT_MS = 10_000;

interface PeerClock {
  /** The peer's wall clock minus this node's monotonic clock. */
  readonly wallMinusMonoMs: number;
  readonly heardAtMs: MonoMs;
  /** The peer's process has ended since. */
  readonly isEnded: boolean;
}

/**
 * Compares this node's wall clock with those of its peers, which send theirs in each Raft frame. (They look a
 * little behind, by the delay of the frames.) The median of all clocks shows which nodes are wrong, and what
 * time a leader may stamp its entries with.
 *
 * A peer's clock is kept relative to this node's monotonic clock. So when this node's wall clock jumps, the
 * difference shows at once and not only with the peers' next frames; a leader would stamp its entries with
 * the jump until then, and a log's time never goes back. It also stays good while a peer is silent: clocks
 * drift apart by no more than some seconds a day.
 *
 * But all clocks may jump together, when the time of a virtual machine's host or of a time server is set. Then
 * the clocks that were last heard before the jump are out of date. So if all peers that were heard after it agree
 * with this node, only they count.
 */
export class ClockOffsets {
  private readonly peers = new Map<NodeId, PeerClock>();
  /** When this node's wall clock jumped last. */
  private jumpedAtMs: MonoMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly clock: Pick<Clock, 'skippedMs'> = {}) {}

  /** `theirWallMs` is without skipped time, since the frame may have been under way while time was skipped. */
  note(node: NodeId, theirWallMs: WallMs, monoMs: MonoMs): void {
    this.peers.set(node, { wallMinusMonoMs: theirWallMs - monoMs, heardAtMs: monoMs, isEnded: false });
  }

  /** This node's wall clock has jumped. */
  onJump(monoMs: MonoMs): void {
    this.jumpedAtMs = monoMs;
  }

  /** The node's process has ended. Its clock does not count any more. */
  onProcessEnded(node: NodeId): void {
    const peer = this.peers.get(node);
    if (peer !== undefined) this.peers.set(node, { ...peer, isEnded: true });
  }

  /**
   * The median of all clocks, this node's included, relative to this node's; null with fewer than three
   * clocks. It decides which nodes may lead.
   */
  medianMs(ownWallMs: WallMs, monoMs: MonoMs): number | null {
    return medianOf(this.offsets(ownWallMs, monoMs));
  }

  /**
   * The median for telling the time. With only two clocks, that of the node which became silent last is the
   * third: however wrong it is by now, the median of three lies between the other two. It must not decide
   * which nodes may lead: if it were the median itself, both others could count as wrong, and no node could
   * campaign.
   */
  timeMedianMs(ownWallMs: WallMs, monoMs: MonoMs): number | null {
    const all = this.offsets(ownWallMs, monoMs);
    if (all.length === 2) {
      let last: PeerClock | null = null;
      for (const peer of this.peers.values()) {
        if (isSilent(peer, monoMs) && (last === null || peer.heardAtMs > last.heardAtMs)) last = peer;
      }
      if (last !== null) all.push(this.offsetOf(last, ownWallMs, monoMs));
    }
    return medianOf(all);
  }

  /** This node's wall clock, or the median if this node's is ahead of it by more than `CLOCK_OFFSET_MAX_MS`. */
  trustedWallMs(ownWallMs: WallMs, monoMs: MonoMs): WallMs {
    if (!this.isAnyFarBehind(ownWallMs, monoMs)) return ownWallMs; // this is asked for each batch
    const median = this.timeMedianMs(ownWallMs, monoMs);
    return median !== null && median < -CLOCK_OFFSET_MAX_MS ? Math.floor(ownWallMs + median) : ownWallMs;
  }

  /** This node's wall clock, or the median if this node's is wrong in either direction. */
  clusterWallMs(ownWallMs: WallMs, monoMs: MonoMs): WallMs {
    const median = this.timeMedianMs(ownWallMs, monoMs) ?? 0;
    return Math.abs(median) > CLOCK_OFFSET_MAX_MS ? Math.floor(ownWallMs + median) : ownWallMs;
  }

  /** Whether this node's clock is wrong. */
  isWrong(ownWallMs: WallMs, monoMs: MonoMs): boolean {
    const median = this.medianMs(ownWallMs, monoMs);
    return median !== null && Math.abs(median) > CLOCK_OFFSET_MAX_MS;
  }

  /** Whether a peer's clock is wrong. */
  isPeerWrong(node: NodeId, ownWallMs: WallMs, monoMs: MonoMs): boolean {
    const median = this.medianMs(ownWallMs, monoMs);
    const peer = this.peers.get(node);
    if (median === null || peer === undefined || isSilent(peer, monoMs)) return false;
    return Math.abs(this.offsetOf(peer, ownWallMs, monoMs) - median) > CLOCK_OFFSET_MAX_MS;
  }

  /** How far each peer's clock is ahead of this node's, for metrics. */
  rows(ownWallMs: WallMs, monoMs: MonoMs): { node: NodeId; offsetMs: number }[] {
    return [...this.peers].map(([node, peer]) => ({
      node,
      offsetMs: this.offsetOf(peer, ownWallMs, monoMs),
    }));
  }

  private isAnyFarBehind(ownWallMs: WallMs, monoMs: MonoMs): boolean {
    for (const peer of this.peers.values()) {
      if (this.offsetOf(peer, ownWallMs, monoMs) < -CLOCK_OFFSET_MAX_MS) return true;
    }
    return false;
  }

  private offsetOf(peer: PeerClock, ownWallMs: WallMs, monoMs: MonoMs): number {
    return peer.wallMinusMonoMs + monoMs + (this.clock.skippedMs ?? 0) - ownWallMs;
  }

  /** How far the clocks that count are ahead of this node's clock. The first element is this node's own, 0. */
  private offsets(ownWallMs: WallMs, monoMs: MonoMs): number[] {
    const all = [0];
    const heardSinceJump = [0];
    for (const peer of this.peers.values()) {
      if (isSilent(peer, monoMs)) continue;
      const offsetMs = this.offsetOf(peer, ownWallMs, monoMs);
      all.push(offsetMs);
      if (peer.heardAtMs > this.jumpedAtMs) heardSinceJump.push(offsetMs);
    }
    const agree = heardSinceJump.every((offsetMs) => Math.abs(offsetMs) <= CLOCK_OFFSET_MAX_MS);
    return agree && heardSinceJump.length > 1 ? heardSinceJump : all;
  }
}

function isSilent({ heardAtMs, isEnded }: PeerClock, monoMs: MonoMs): boolean {
  return isEnded || monoMs - heardAtMs >= SILENT_MS;
}

/**
 * Of an even number of clocks the two in the middle may be an hour apart, and no clock shows a time between them. So
 * this is the one that is nearer to this node's clock, or this node's clock if it is between them.
 */
function medianOf(all: number[]): number | null {
  if (all.length < 3) return null;
  all.sort((a, b) => a - b);
  const high = all[all.length >> 1] as number;
  const low = all[(all.length - 1) >> 1] as number;
  return Math.min(Math.max(0, low), high);
}

export const PATIENCE_MS = 2000;
const STEP_JUDGED_AFTER_MS = 1000;
/**
 * How many election time-outs (without their random part) a wrong clock waits before it campaigns. Other
 * nodes do so within two.
 */
const CAMPAIGN_TIMEOUTS = 3;

export interface ClockWatchDeps {
  readonly clock: Clock;
  readonly offsets: ClockOffsets;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  readonly electionTicks: number;
}

/**
 * Watches this node's own wall clock. It is wrong when it is more than `CLOCK_OFFSET_MAX_MS` away from the
 * median of the peers' clocks (`ClockOffsets`). Steps are found by comparing it with the monotonic clock.
 *
 *   wrong                     other nodes campaign first, and this one accepts no leadership
 *   wrong for `PATIENCE_MS`   this node transfers its leaderships to nodes whose clocks are right
 *   a step                    is logged and counted, with its effect on the time of the shards led here
 *
 * A wrong clock never leaves a group without a leader: all replicas of a group may have wrong clocks, or the
 * others may be down. So a node with a wrong clock campaigns too, when no other node has done so for a while.
 *
 * The patience is needed because peers' clocks are read from frames: a frame that waited in a queue looks
 * like a clock that is behind. A step is judged after one second. By then new frames show whether the peers'
 * clocks stepped too.
 */
export class ClockWatch {
  /** Since when the clock has been wrong; null while it is right. */
  private wrongSinceMs: MonoMs | null = null;
  /** The clock has been wrong for so long that late frames can't be the reason. */
  mustNotLead = false;
  /** The wall clock minus the monotonic clock at the last tick. Only steps and drift change it. */
  private wallMinusMonoMs: number | null = null;
  /** The sum of the steps that were not judged yet. */
  private step = { ms: 0, sinceMs: 0 };

  constructor(private readonly deps: ClockWatchDeps) {}

  /** Whether the clock was wrong at the last tick. */
  get isWrong(): boolean {
    return this.wrongSinceMs !== null;
  }

  /** Whether a replica may start an election when its time-out is over. */
  mayCampaign({ silentTicks }: Raft): boolean {
    return !this.isWrong || silentTicks >= CAMPAIGN_TIMEOUTS * this.deps.electionTicks;
  }

  tick(): void {
    const { clock, offsets } = this.deps;
    const wallMs = clock.wallMs();
    const monoMs = clock.monoMs();
    this.noteStep(wallMs, monoMs);
    if (!offsets.isWrong(wallMs, monoMs)) {
      if (this.mustNotLead) this.deps.logger.warn('the clock agrees with the others again');
      this.wrongSinceMs = null;
      this.mustNotLead = false;
      return;
    }
    this.wrongSinceMs ??= monoMs;
    if (this.mustNotLead || monoMs - this.wrongSinceMs < PATIENCE_MS) return;
    this.mustNotLead = true;
    const aheadMs = Math.round(-(offsets.medianMs(wallMs, monoMs) ?? 0));
    this.deps.logger.error(
      "this node's clock differs from most others: it gives up every leadership that another node can take",
      { aheadMs },
    );
  }

  private noteStep(wallMs: WallMs, monoMs: MonoMs): void {
    const { step } = this;
    const wallMinusMonoMs = wallMs - (this.deps.clock.skippedMs ?? 0) - monoMs;
    const movedMs = this.wallMinusMonoMs === null ? 0 : wallMinusMonoMs - this.wallMinusMonoMs;
    this.wallMinusMonoMs = wallMinusMonoMs;
    if (Math.abs(movedMs) > CLOCK_OFFSET_MAX_MS) {
      step.ms += movedMs;
      step.sinceMs = monoMs;
      this.deps.offsets.onJump(monoMs);
    }
    if (step.ms !== 0 && monoMs - step.sinceMs >= STEP_JUDGED_AFTER_MS) {
      this.reportStep(Math.round(step.ms), wallMs, monoMs);
      step.ms = 0;
    }
  }

  private reportStep(stepMs: number, wallMs: WallMs, monoMs: MonoMs): void {
    const { logger, metrics, offsets } = this.deps;
    const [direction, outcome, words] = judgeStep(stepMs, offsets.timeMedianMs(wallMs, monoMs));
    logger.warn(`the wall clock stepped ${direction}: ${words}`, { stepMs });
    const help = 'Steps of this wall clock past 500 ms, and whether the time of shards led here followed';
    metrics.counter('clock_steps_total', help, { direction, followed: outcome }).inc();
  }
}

function judgeStep(
  stepMs: number,
  medianMs: number | null,
): [direction: 'forward' | 'back', followed: 'yes' | 'no', words: string] {
  if (stepMs < 0) return ['back', 'no', 'the time of shards goes on from where it was, more slowly'];
  if (medianMs === null) return ['forward', 'yes', 'followed, as fewer than three clocks are known'];
  if (Math.abs(medianMs) <= CLOCK_OFFSET_MAX_MS) return ['forward', 'yes', 'followed, as most clocks agree'];
  return ['forward', 'no', 'not followed, as most clocks disagree'];
}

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
import type { MonoMs, NodeId, WallMs } from '../base/index.js';
import type { Clock } from '../ports/index.js';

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

  /**
   * This node's wall clock, or the median if this node's is ahead of it by more than `CLOCK_OFFSET_MAX_MS`.
   */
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

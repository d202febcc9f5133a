/**
 * Measures the links from other nodes, for `quorate doctor` (docs/design/cluster.md#health). It sends nothing, and
 * only compares the time in each Raft frame's header with the time of its arrival.
 */
import {
  INTERRUPTIONS_WINDOW_MS,
  LATE_FRAME_MS,
  type LinkReport,
  type MonoMs,
  type NodeId,
  type WallMs,
} from '../../foundation/base/index.js';
import type { RaftFrameHeader } from '../codec/index.js';
import type { Clock } from '../../foundation/ports/index.js';

const PERIOD_MS = 5000;
const INTERRUPTIONS_MAX = 99;

class Link {
  isBroken = false;
  isLowOnDisk = false;
  /** The last frame's times. They are NaN before the first one. */
  sentAtMs: WallMs = NaN;
  heardAtMs: MonoMs = NaN;
  /** The shortest delays in the period with this number, and in the one before it. */
  period = -Infinity;
  delayMs = Infinity;
  earlierDelayMs = Infinity;
  readonly interruptedAtMs: MonoMs[] = [];

  constructor(readonly bootNumber: number) {}

  advance(nowMs: MonoMs): void {
    const period = Math.floor(nowMs / PERIOD_MS);
    if (period === this.period) return;
    this.earlierDelayMs = period === this.period + 1 ? this.delayMs : Infinity;
    this.delayMs = Infinity;
    this.period = period;
  }
}

export class LinkWatch {
  private readonly links = new Map<NodeId, Link>();

  constructor(private readonly clock: Clock) {}

  onFrame(from: NodeId, { bootNumber, wallMs, isLowOnDisk }: RaftFrameHeader, nowMs: MonoMs): void {
    let link = this.links.get(from);
    if (link?.bootNumber !== bootNumber) this.links.set(from, (link = new Link(bootNumber)));
    const isLate = nowMs - link.heardAtMs - (wallMs - link.sentAtMs) > LATE_FRAME_MS;
    if ((isLate || link.isBroken) && link.interruptedAtMs.push(nowMs) > INTERRUPTIONS_MAX)
      link.interruptedAtMs.shift();
    link.isBroken = false;
    link.isLowOnDisk = isLowOnDisk;
    link.sentAtMs = wallMs;
    link.heardAtMs = nowMs;
    link.advance(nowMs);
    link.delayMs = Math.min(link.delayMs, this.clock.wallMs() - (this.clock.skippedMs ?? 0) - wallMs);
  }

  onLinkDown(node: NodeId): void {
    const link = this.links.get(node);
    if (link !== undefined) link.isBroken = true;
  }

  report(): LinkReport[] {
    const nowMs = this.clock.monoMs();
    return [...this.links].map(([node, link]) => {
      link.advance(nowMs);
      const delayMs = Math.min(link.delayMs, link.earlierDelayMs);
      return {
        node,
        delayMs: delayMs === Infinity ? null : delayMs,
        interruptions: link.interruptedAtMs.filter((atMs) => nowMs - atMs < INTERRUPTIONS_WINDOW_MS).length,
        isLowOnDisk: link.isLowOnDisk,
      };
    });
  }
}

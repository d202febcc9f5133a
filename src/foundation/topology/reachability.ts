/**
 * Tracks which nodes can reach each other. Each node reports the nodes that it no longer receives frames from, whenever
 * that set changes. Gossip spreads each node's latest report, so the report also arrives at nodes that the reporter
 * can't reach. A node without a report is assumed to reach all others, because no node should be declared dead on a
 * guess.
 */
import type { NodeId } from '../base/index.js';

export interface ReachabilityReport {
  /** The reporting node, its boot number, and this report's sequence number within that boot. */
  readonly node: NodeId;
  readonly bootNumber: number;
  readonly sequence: number;
  readonly unreachable: readonly NodeId[];
}

export class Reachability {
  private readonly reports = new Map<NodeId, ReachabilityReport>();
  private changes = 0;
  /** For each node, the number of other nodes that can't reach it. Valid while `changes` equals `countedAt`. */
  private readonly missedBy = new Map<NodeId, number>();
  private countedAt = 0;

  /** The number of changes so far, which gossip uses as a cursor. */
  get sequence(): number {
    return this.changes;
  }

  list(): ReachabilityReport[] {
    return [...this.reports.values()];
  }

  /** Creates a new report for this node, if anything has changed since its last report. */
  report(node: NodeId, bootNumber: number, unreachable: readonly NodeId[]): void {
    const last = this.reports.get(node);
    const isOwn = last?.bootNumber === bootNumber;
    if (isOwn && last.unreachable.join() === unreachable.join()) return;
    this.merge({ node, bootNumber, sequence: isOwn ? last.sequence + 1 : 1, unreachable });
  }

  /** Accepts a report from any node. Reports older than the known one are ignored. */
  merge(report: ReachabilityReport): void {
    const known = this.reports.get(report.node);
    if (known !== undefined && !isNewer(report, known)) return;
    this.reports.set(report.node, report);
    this.changes++;
  }

  canReach(witness: NodeId, node: NodeId): boolean {
    return this.reports.get(witness)?.unreachable.includes(node) !== true;
  }

  /**
   * Whether the node's links to most other nodes are broken, in either direction. Links to nodes that most of the
   * cluster can't reach are ignored, because those nodes are dead. Otherwise many dead nodes would make every node look
   * isolated.
   */
  isIsolated(node: NodeId, others: readonly NodeId[]): boolean {
    const present = others.filter((other) => !this.isMissedByMost(other));
    const broken = present.filter((other) => !this.canReach(other, node) || !this.canReach(node, other));
    return 2 * broken.length > present.length;
  }

  /**
   * Whether most reporting nodes can't reach the node. The counts are cached until the next change, because leaders
   * call this for many groups.
   */
  private isMissedByMost(node: NodeId): boolean {
    if (this.countedAt !== this.changes) {
      this.countedAt = this.changes;
      this.missedBy.clear();
      for (const { unreachable } of this.reports.values())
        for (const missed of unreachable) this.missedBy.set(missed, (this.missedBy.get(missed) ?? 0) + 1);
    }
    const witnesses = this.reports.size - (this.reports.has(node) ? 1 : 0);
    return 2 * (this.missedBy.get(node) ?? 0) > witnesses;
  }

  /** Removes the reports of nodes that are no longer members. */
  retain(members: ReadonlySet<NodeId>): void {
    for (const node of this.reports.keys()) if (!members.has(node)) this.reports.delete(node);
    this.countedAt = -1;
  }
}

function isNewer(report: ReachabilityReport, known: ReachabilityReport): boolean {
  if (report.bootNumber !== known.bootNumber) return report.bootNumber > known.bootNumber;
  return report.sequence > known.sequence;
}

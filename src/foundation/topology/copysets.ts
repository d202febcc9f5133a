/**
 * Keeps track of which nodes hold replicas of the same shards, so that placement can reuse those sets of nodes, called
 * copysets (docs/design/cluster.md#replica-placement).
 */
import type { NodeFilter } from './transfer-graph.js';

/**
 * Nodes that share this many shards aren't preferred for more, so that a large node's failure burdens many others.
 * Otherwise, two nodes would take over all of its leaderships, and be the only sources for rebuilding its replicas.
 * Such a node gains little from copysets, because it already fills its frames.
 */
export const SHARED_SHARDS_MAX = 8;

export class Copysets {
  /** For each node, how many shards it shares with each other node. */
  private readonly sharedCounts: Map<number, number>[];

  /** Nodes are numbered from 0. `shards` lists the nodes of each shard's replicas. */
  constructor(nodeCount: number, shards: readonly (readonly number[])[]) {
    this.sharedCounts = Array.from({ length: nodeCount }, () => new Map<number, number>());
    for (const members of shards)
      for (const [i, node] of members.entries()) this.count(node, members.slice(0, i), 1);
  }

  /** Notes that `node` has joined (1) or left (-1) a shard whose other replicas are on `others`. */
  count(node: number, others: readonly number[], change: 1 | -1): void {
    for (const other of others) {
      const sharedCount = (this.countsOf(node).get(other) ?? 0) + change;
      this.countsOf(node).set(other, sharedCount);
      this.countsOf(other).set(node, sharedCount);
    }
  }

  /** Returns an accepted node that shares some shards, but not too many, with each of `others`, or -1 if there is none. */
  partnerOf(others: readonly number[], accepts: NodeFilter): number {
    const [first] = others;
    if (first === undefined) return -1;
    const isPartner = (node: number, other: number): boolean => {
      const sharedCount = this.countsOf(other).get(node) ?? 0;
      return sharedCount > 0 && sharedCount < SHARED_SHARDS_MAX;
    };
    for (const node of this.countsOf(first).keys())
      if (others.every((other) => isPartner(node, other)) && accepts(node)) return node;
    return -1;
  }

  private countsOf(node: number): Map<number, number> {
    return this.sharedCounts[node] as Map<number, number>;
  }
}

/**
 * A directed graph of ordering dependencies between transactions, with a search for a short cycle.
 *
 * Nodes with an index below `transactionCount` are transactions. The remaining nodes are junctions. A junction orders
 * one set of transactions before another set with only a linear number of edges. A path through junctions counts as one
 * dependency.
 */

/** The reason for an edge. `why` is a function, so that text is only built for the few edges of a reported cycle. */
export interface Dependency {
  readonly kind: 'ww' | 'wr' | 'rw' | 'real-time' | 'connection';
  readonly why: (from: number, to: number) => string;
}

export interface Edge {
  readonly from: number;
  readonly to: number;
  readonly dependency: Dependency;
}

/** Limits the searches for a shorter cycle, because each search may visit the whole graph. */
const SEARCHES_MAX = 16;

export class DependencyGraph {
  private readonly edges: Edge[][];

  constructor(private readonly transactionCount: number) {
    this.edges = Array.from({ length: transactionCount }, () => []);
  }

  addJunction(): number {
    return this.edges.push([]) - 1;
  }

  /** A transaction doesn't depend on itself, so such an edge is ignored. */
  add(from: number, to: number, dependency: Dependency): void {
    if (from !== to) this.edges[from]!.push({ from, to, dependency });
  }

  /** Returns a short cycle (not always the shortest), or null if there is none. */
  findCycle(): Edge[] | null {
    let shortest: Edge[] | null = null;
    const starts = this.nodesOfAnyCycle().filter((node) => node < this.transactionCount);
    const stride = Math.ceil(starts.length / SEARCHES_MAX);
    for (let i = 0; i < starts.length; i += stride) {
      const cycle = this.shortestCycleThrough(starts[i]!);
      if (shortest === null || cycle.length < shortest.length) shortest = cycle;
    }
    return shortest;
  }

  /** A depth-first search. It uses an explicit stack, because a path can be as long as the history. */
  private nodesOfAnyCycle(): number[] {
    const edgesFollowed = new Uint32Array(this.edges.length);
    const isOnPath = new Uint8Array(this.edges.length);
    for (let root = 0; root < this.transactionCount; root++) {
      const path = [root];
      while (path.length > 0) {
        const node = path.at(-1)!;
        isOnPath[node] = 1;
        const edge = this.edges[node]![edgesFollowed[node]!];
        if (edge === undefined) {
          isOnPath[path.pop()!] = 0;
          continue;
        }
        edgesFollowed[node]!++;
        if (isOnPath[edge.to] === 1) return path.slice(path.indexOf(edge.to));
        path.push(edge.to);
      }
    }
    return [];
  }

  /** A breadth-first search over transactions. `start` must be on a cycle. */
  private shortestCycleThrough(start: number): Edge[] {
    const reachedBy = new Map<number, Edge>();
    const queue = [start];
    for (let head = 0; !reachedBy.has(start); head++) {
      const from = queue[head]!;
      const junctions = [from];
      for (const node of junctions) {
        for (const { to, dependency } of this.edges[node]!) {
          if (reachedBy.has(to)) continue;
          reachedBy.set(to, { from, to, dependency });
          (to < this.transactionCount ? queue : junctions).push(to);
        }
      }
    }
    const cycle = [reachedBy.get(start)!];
    while (cycle.at(-1)!.from !== start) cycle.push(reachedBy.get(cycle.at(-1)!.from)!);
    return cycle.reverse();
  }
}

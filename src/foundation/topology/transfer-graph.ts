/**
 * Balances load by passing items along a path: a node with too many gives one item to a second node, which gives a
 * different item to a third node that has capacity. The shortest path moves the fewest items. Nodes are numbered from 0
 * here.
 */

export type NodeFilter = (node: number) => boolean;

/** Moves `item` from one node to another. */
interface Transfer {
  readonly from: number;
  readonly to: number;
  readonly item: number;
}

export interface TransferGraph {
  readonly nodeCount: number;
  /**
   * Called once per search. The returned function calls `reach` for every item that `from` could give away and every
   * possible receiver, until `reach` returns true.
   */
  readonly offers: () => (from: number, reach: (to: number, item: number) => boolean) => void;
  readonly transfer: (item: number, from: number, to: number) => void;
}

/**
 * Brings every node between its floor and its ceiling, as far as possible. `move` gets filters for the giving and
 * receiving nodes, and returns how many items it moved.
 */
export function balance(
  load: (node: number) => number,
  floor: (node: number) => number,
  ceiling: (node: number) => number,
  move: (gives: NodeFilter, receives: NodeFilter) => number,
): void {
  const isAbove: NodeFilter = (node) => load(node) > ceiling(node);
  const isBelow: NodeFilter = (node) => load(node) < floor(node);
  const hasSome: NodeFilter = (node) => load(node) > floor(node);
  const hasRoom: NodeFilter = (node) => load(node) < ceiling(node);
  let moves: number;
  do moves = move(isAbove, isBelow) + move(isAbove, hasRoom) + move(hasSome, isBelow);
  while (moves > 0);
}

/** Moves items along the shortest paths first, until no giving node has a path to a receiving node. */
export function transferAll(graph: TransferGraph, gives: NodeFilter, receives: NodeFilter): number {
  const nodes = Array.from({ length: graph.nodeCount }, (_, node) => node);
  let moves = 0;
  for (;;) {
    const givers = nodes.filter(gives);
    if (givers.length === 0 || !nodes.some(receives)) return moves;
    const steps = shortestPath(graph, givers, receives, new Uint8Array(graph.nodeCount));
    if (steps.length === 0) return moves;
    for (const { item, from, to } of steps) graph.transfer(item, from, to);
    moves += steps.length;
  }
}

/**
 * The shortest path from one of `givers` to a node for which `receives` returns true. If there is none, returns an
 * empty list and marks all visited nodes in `barred`, so that later searches can skip them.
 */
export function shortestPath(
  graph: TransferGraph,
  givers: readonly number[],
  receives: NodeFilter,
  barred: Uint8Array,
): Transfer[] {
  const seen = barred.slice();
  const queue = [...givers];
  for (const node of queue) seen[node] = 1;
  const offersOf = graph.offers();
  const cameBy = new Map<number, Transfer>();
  for (const from of queue) {
    let last: Transfer | undefined;
    offersOf(from, (to, item) => {
      if (seen[to]) return false;
      seen[to] = 1;
      const step = { from, to, item };
      cameBy.set(to, step);
      queue.push(to);
      if (receives(to)) last = step;
      return last !== undefined;
    });
    const steps: Transfer[] = [];
    for (let step = last as Transfer | undefined; step; step = cameBy.get(step.from)) steps.push(step);
    if (steps.length > 0) return steps;
  }
  barred.set(seen);
  return [];
}

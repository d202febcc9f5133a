/**
 * A consistent hash ring. Every node has 256 points (times its weight) on a circle of 2^32 positions. A shard starts at
 * its own position and visits the nodes in the order of their points, so adding or removing a node moves only about
 * that node's share of the replicas. The same nodes always produce the same ring, in whatever order they are listed.
 *
 * The ring only suggests where replicas should go. The placement that the meta group has committed is authoritative.
 * The hash below can therefore change between versions without moving anything.
 */
import { assert, type GroupId, type NodeId } from '../base/index.js';

/** Points per unit of weight. This is enough for the shares of equal nodes to differ by only a few percent. */
const VIRTUAL_NODES = 256;

export interface RingNode {
  readonly id: NodeId;
  /** The node's share relative to other nodes. Defaults to 1. */
  readonly weight?: number;
}

export interface Ring {
  /** The ring's nodes, sorted by id. */
  readonly nodes: readonly RingNode[];
  /** The points in ascending order. */
  readonly positions: Uint32Array;
  /** For each point, its node's index in `nodes`. */
  readonly owners: Uint32Array;
}

/**
 * For sorting, a point's 32-bit position and its node index are packed into one double. This limit keeps the double
 * exact.
 */
const NODE_INDEX_LIMIT = 2 ** 20;

export function buildRing(nodes: readonly RingNode[]): Ring {
  assert(nodes.length < NODE_INDEX_LIMIT, `too many nodes for a ring: ${nodes.length}`);
  const sorted = [...nodes].sort((a, b) => a.id - b.id);
  const counts = sorted.map(({ weight }) => Math.max(1, Math.round(VIRTUAL_NODES * (weight ?? 1))));
  const unsorted = new Float64Array(counts.reduce((sum, count) => sum + count, 0));
  let length = 0;
  for (const [index, { id }] of sorted.entries()) {
    assert(index === 0 || id !== sorted[index - 1]?.id, `node ${id} is in the ring twice`);
    const count = counts[index] as number;
    for (let i = 0; i < count; i++) unsorted[length++] = hashPair(id, i) * NODE_INDEX_LIMIT + index;
  }
  const packed = Float64Array.from(unsorted).sort();
  const positions = new Uint32Array(length);
  const owners = new Uint32Array(length);
  for (let i = 0; i < length; i++) {
    const point = packed[i] as number;
    positions[i] = Math.floor(point / NODE_INDEX_LIMIT);
    owners[i] = point % NODE_INDEX_LIMIT;
  }
  return { nodes: sorted, positions, owners };
}

/** Returns the ring for a subset of the nodes. `isKept` gets an index into `ring.nodes`. */
function thinOut(ring: Ring, isKept: (index: number) => boolean): Ring {
  const nodes: RingNode[] = [];
  const newIndexes = ring.nodes.map((node, index) => (isKept(index) ? nodes.push(node) - 1 : -1));
  const positions = new Uint32Array(ring.positions.length);
  const owners = new Uint32Array(ring.positions.length);
  let length = 0;
  for (let i = 0; i < ring.owners.length; i++) {
    const owner = newIndexes[ring.owners[i] as number] as number;
    if (owner < 0) continue;
    positions[length] = ring.positions[i] as number;
    owners[length++] = owner;
  }
  return { nodes, positions: positions.slice(0, length), owners: owners.slice(0, length) };
}

/**
 * Returns the index in `ring.nodes` of the first node after the shard's position for which `accepts` returns true, or
 * -1 if there is none. Each node is tested once.
 */
export function firstOnRing(ring: Ring, shard: GroupId, accepts: (index: number) => boolean): number {
  const seen = new Uint8Array(ring.nodes.length);
  let unseen = ring.nodes.length;
  let at = firstPointFrom(ring.positions, hashPair(0, shard));
  while (unseen > 0) {
    if (at === ring.owners.length) at = 0;
    const owner = ring.owners[at++] as number;
    if (seen[owner]) continue;
    seen[owner] = 1;
    unseen--;
    if (accepts(owner)) return owner;
  }
  return -1;
}

/**
 * A ring of the nodes for which `isOpen` is still true, for example those that can take one more replica. The other
 * (closed) nodes are skipped. Once half of the nodes are closed, they are removed from the ring, so that finding the
 * last open nodes is as fast as finding the first.
 */
export class OpenRing {
  private readonly closed = new Set<number>();

  /** `numbers[i]` is the number that the caller uses to identify `ring.nodes[i]`. */
  constructor(
    private ring: Ring,
    private numbers: readonly number[],
    readonly isOpen: (node: number) => boolean,
  ) {}

  /** The first open node after the shard's position for which `accepts` returns true, or -1 if there is none. */
  first(shard: GroupId, accepts: (node: number) => boolean): number {
    const index = firstOnRing(this.ring, shard, (at) => {
      const node = this.numbers[at] as number;
      if (this.isOpen(node)) return accepts(node);
      this.closed.add(node);
      return false;
    });
    const found = this.numbers[index] ?? -1;
    if (2 * this.closed.size > this.numbers.length) {
      this.ring = thinOut(this.ring, (at) => this.isOpen(this.numbers[at] as number));
      this.numbers = this.numbers.filter(this.isOpen);
      this.closed.clear();
    }
    return found;
  }
}

/** The index of the first point at or after `position`. The caller wraps around after the last point. */
function firstPointFrom(positions: Uint32Array, position: number): number {
  let low = 0;
  let high = positions.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((positions[middle] as number) < position) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Hashes two integers into 32 bits. Node ids start at 1, so pairs that start with 0 are reserved for shards. */
function hashPair(a: number, b: number): number {
  let h = Math.imul(a, 0x9e3779b1) ^ Math.imul(b + 1, 0x85ebca77);
  h = Math.imul(h ^ (h >>> 16), 0x21f0aaad);
  h = Math.imul(h ^ (h >>> 15), 0x735a2d97);
  h ^= h >>> 15;
  h = Math.imul(h + a, 0xc2b2ae3d);
  h = Math.imul(h ^ (h >>> 16), 0x21f0aaad);
  return (h ^ (h >>> 15)) >>> 0;
}

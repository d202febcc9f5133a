/**
 * A consistent-hash ring. Every node has 256 points (times its weight) on a circle of 2^32 positions. A shard starts
 * at its own position and meets the nodes in the order of their points. So adding or removing a node moves only about
 * its own share. The same nodes always give the same ring, in whatever order they are listed.
 *
 * The ring only proposes; the placement that the meta group has committed counts. So the hash below may change
 * between versions without moving anything.
 */
import { assert, type GroupId, type NodeId } from '../base/index.js';

/** Points of a node with weight 1: enough for the shares of equal nodes to differ by a few per cent only. */
const VIRTUAL_NODES = 256;

export interface RingNode {
  readonly id: NodeId;
  /** Share relative to other nodes; default 1. */
  readonly weight?: number;
}

export interface Ring {
  /** Ascending by id. */
  readonly nodes: readonly RingNode[];
  /** Points, ascending. */
  readonly positions: Uint32Array;
  /** For each point the index of its node in `nodes`. */
  readonly owners: Uint32Array;
}

/** This many node indexes fit into an exact double together with a 32-bit position. */
const NODE_INDEX_LIMIT = 2 ** 20;

export function buildRing(nodes: readonly RingNode[]): Ring {
  assert(nodes.length < NODE_INDEX_LIMIT, `ring of ${nodes.length} nodes`);
  const sorted = [...nodes].sort((a, b) => a.id - b.id);
  const counts = sorted.map(({ weight }) => Math.max(1, Math.round(VIRTUAL_NODES * (weight ?? 1))));
  const unsorted = new Float64Array(counts.reduce((sum, count) => sum + count, 0));
  let length = 0;
  for (const [index, { id }] of sorted.entries()) {
    assert(index === 0 || id !== sorted[index - 1]?.id, `node ${id} is twice in the ring`);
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

/** The ring of some of the nodes. `isKept` gets an index into `ring.nodes`. */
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
 * Index into `ring.nodes` of the first node that the shard meets and `accepts` returns true for; -1 when there is
 * none. Each node is asked once.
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
 * The ring of the nodes that are open for something, such as one more replica. Nodes that are no longer open are skipped.
 * Once they are half of all, they are removed, so that the last open nodes are found as fast as the first.
 */
export class OpenRing {
  private readonly closed = new Set<number>();

  /** `numbers`: the caller's numbers of the ring's nodes. */
  constructor(
    private ring: Ring,
    private numbers: readonly number[],
    private readonly isOpen: (node: number) => boolean,
  ) {}

  /** The first open node that the shard meets and `accepts` returns true for; -1 when there is none. */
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

/** Index of the first point at or after `position`. After the last point the circle begins again. */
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

/** Mixes two integers into 32 bits. Node ids begin at 1, so pairs that begin with 0 are those of shards. */
function hashPair(a: number, b: number): number {
  let h = Math.imul(a, 0x9e3779b1) ^ Math.imul(b + 1, 0x85ebca77);
  h = Math.imul(h ^ (h >>> 16), 0x21f0aaad);
  h = Math.imul(h ^ (h >>> 15), 0x735a2d97);
  h ^= h >>> 15;
  h = Math.imul(h + a, 0xc2b2ae3d);
  h = Math.imul(h ^ (h >>> 16), 0x21f0aaad);
  return (h ^ (h >>> 15)) >>> 0;
}

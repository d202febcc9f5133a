/**
 * Finds the next change that spreads load more evenly over the nodes (docs/design/moving-keys.md#balancing). A shard's load
 * counts toward the node that leads it. A node's *level* is its load divided by its fair share, so 1 is perfectly even.
 *
 * Imbalance is measured by multiplying each node's load by its level, and summing over all nodes. Every change lowers
 * that sum by at least a margin. A steady load therefore can't cause a cycle of moves, and measurement errors don't
 * cause a change to be undone.
 */
import { machineOf, must, type GroupId, type NodeId } from '../base/index.js';
import { planRelocations, type PlacedShard, type PlacementNode, type Relocation } from './placement.js';

/** Balancing starts when a node's level is this far from 1. */
export const UNEVEN_RATIO = 0.15;
/** Balancing continues until all levels are this close to 1. */
export const EVEN_RATIO = 0.1;
/**
 * A move must do more than swap which node is the busy one. The source node's level after the move must be at least
 * `MARGIN` above the receiver's level before the move. To allow for noise, the required gap is increased by
 * `MEASUREMENT_ERROR` times the shard's load divided by the node's share.
 */
const MARGIN = 0.05;
const MEASUREMENT_ERROR = 0.1;
/** A shard with less than this fraction of a node's share isn't worth moving, unless most shards are that small. */
const MOVED_LEVEL_MIN = 0.02;
/** The next four limits bound the work for one decision. */
const SHARDS_PER_NODE_MAX = 16;
const OUTLIERS_MAX = 4;
const PLANS_TRIED_MAX = 8;
const MOVES_MAX = 4;

export interface LoadedShard extends PlacedShard {
  readonly leader: NodeId;
  readonly load: number;
  readonly bytes: number;
}

export interface LeaderMove {
  readonly group: GroupId;
  readonly from: NodeId;
  readonly to: NodeId;
  readonly load: number;
}

/** Replica moves, and the leader move that they enable. */
export interface ReplicaChange {
  readonly relocations: readonly Relocation[];
  readonly enables: LeaderMove;
}

/**
 * A set of leader moves. `gain` is how much they lower the imbalance (see the top of this file), or 0 if they aren't
 * worthwhile.
 */
interface Change {
  readonly moves: LeaderMove[];
  readonly gain: number;
}

type ShardFilter = (shard: LoadedShard) => boolean;
type LeaderOptions = ReadonlyMap<NodeId, readonly LeaderMove[]>;

export class LoadSpread {
  /** The nodes that have a share, from highest to lowest level. */
  readonly ranked: readonly NodeId[];
  private readonly loads = new Map<NodeId, number>();
  private readonly shares = new Map<NodeId, number>();
  /** The shards that each node leads and that are worth moving, busiest first. */
  private readonly movable = new Map<NodeId, LoadedShard[]>();
  private readonly movedLoadMin: number;
  /**
   * The level that most nodes can reach. It is below 1 if a single shard's load exceeds a node's share, because that
   * leaves less load for the other nodes.
   */
  private readonly usualLevel: number;

  /** Computes each node's share and load. Only nodes that accept replicas and are in the leader zones have a share. */
  constructor(
    private readonly nodes: readonly PlacementNode[],
    private readonly shards: readonly LoadedShard[],
  ) {
    const sharing = nodes.filter(({ role, isOutside }) => role === 'takes' && isOutside !== true);
    for (const { id } of sharing) this.movable.set(id, []);
    const counted = shards.filter(({ leader }) => this.movable.has(leader));
    const total = counted.reduce((sum, { load }) => sum + load, 0);
    const weights = sharing.reduce((sum, { weight = 1 }) => sum + weight, 0);
    for (const { id, weight = 1 } of sharing) this.shares.set(id, (Math.max(total, 1) * weight) / weights);
    const largestShare = Math.max(...this.shares.values());
    this.usualLevel =
      counted.reduce((sum, { load }) => sum + Math.min(load, largestShare), 0) / Math.max(total, 1);
    this.movedLoadMin = Math.max(1, total * Math.min(MOVED_LEVEL_MIN / sharing.length, 0.5 / counted.length));
    for (const shard of counted.sort((a, b) => b.load - a.load || a.id - b.id)) {
      this.loads.set(shard.leader, this.loadOf(shard.leader) + shard.load);
      if (shard.load >= this.movedLoadMin) this.movable.get(shard.leader)?.push(shard);
    }
    this.ranked = sharing.map(({ id }) => id).sort((a, b) => this.levelOf(b) - this.levelOf(a) || a - b);
  }

  loadOf(node: NodeId): number {
    return this.loads.get(node) ?? 0;
  }

  /** Returns the node's load divided by its share, or 0 for a node without a share. */
  levelOf(node: NodeId): number {
    return this.loadOf(node) / (this.shares.get(node) ?? Infinity);
  }

  /** The nodes whose level is far below `usualLevel`, with the idlest last. */
  private get idleNodes(): NodeId[] {
    return this.ranked.filter((node) => this.levelOf(node) < this.usualLevel * (1 - UNEVEN_RATIO));
  }

  /** How far the worst node's level is from 1. */
  get deviation(): number {
    return Math.max(0, ...this.ranked.map((node) => Math.abs(this.levelOf(node) - 1)));
  }

  /**
   * Returns the best single leader move. If no single move helps, returns the best combination: one move off a busy
   * node, plus moves that pass some of the receiver's other shards to third nodes or back to the busy node. Returns an
   * empty list if nothing helps.
   */
  leaderMoves(mayMove: ShardFilter): LeaderMove[] {
    const options = this.leaderOptions(mayMove);
    const singles = [...options.values()].flat();
    const best =
      bestOf(singles.map((move) => this.rated([move]))) ??
      bestOf(
        singles
          .filter(({ from }) => this.levelOf(from) > 1 + EVEN_RATIO)
          .map((move) => this.withOnward(move, options)),
      );
    return best?.moves ?? [];
  }

  /**
   * Gives an idle node a replica of a busy node's shard, so that the idle node can lead that shard. If that would make
   * replica counts uneven, another shard's replica moves the other way. Without that second move, `planRelocations`
   * could undo the first one when it evens out replica counts.
   */
  replicaChange(mayMove: ShardFilter, replicas: number): ReplicaChange | null {
    const options = this.leaderOptions(mayMove);
    const busy = this.ranked.slice(0, OUTLIERS_MAX).filter((node) => this.levelOf(node) > 1 + UNEVEN_RATIO);
    const idle = this.idleNodes.slice(-OUTLIERS_MAX);
    const wanted: { shard: LoadedShard; move: LeaderMove; gain: number }[] = [];
    for (const from of this.ranked) {
      const isBusy = busy.includes(from);
      for (const shard of this.shardsToMove(from, mayMove)) {
        for (const to of isBusy ? this.ranked : idle) {
          if (shard.nodes.includes(to)) continue;
          const move = { group: shard.id, from, to, load: shard.load };
          const { gain } = isBusy ? this.withOnward(move, options) : this.rated([move]);
          if (gain > 0) wanted.push({ shard, move, gain });
        }
      }
    }
    let triesLeft = PLANS_TRIED_MAX;
    for (const { shard, move } of wanted.sort((a, b) => b.gain - a.gain)) {
      for (const relocations of this.waysToMove(shard, move, mayMove)) {
        if (this.isStable(relocations, replicas)) return { relocations, enables: move };
        if (--triesLeft === 0) return null;
      }
    }
    return null;
  }

  private shardsToMove(node: NodeId, mayMove: ShardFilter): LoadedShard[] {
    return (this.movable.get(node) ?? []).filter(mayMove).slice(0, SHARDS_PER_NODE_MAX);
  }

  /** The leader moves that are possible from each node. */
  private leaderOptions(mayMove: ShardFilter): LeaderOptions {
    const movesFrom = (from: NodeId): LeaderMove[] =>
      this.shardsToMove(from, mayMove).flatMap(({ id: group, nodes, load }) =>
        nodes.filter((to) => to !== from && this.shares.has(to)).map((to) => ({ group, from, to, load })),
      );
    return new Map(this.ranked.map((node) => [node, movesFrom(node)]));
  }

  /**
   * Starts with the move `first`, and greedily adds moves that take load off the node `first.to`, until the combination
   * is worthwhile.
   */
  private withOnward(first: LeaderMove, options: LeaderOptions): Change {
    const moves = [first];
    const levelAfter = (node: NodeId, more: number): number =>
      (this.loadOf(node) + changeAt(node, moves) + more) / (this.shares.get(node) ?? Infinity);
    let change = this.rated(moves);
    while (change.gain === 0 && moves.length < MOVES_MAX) {
      let best: LeaderMove | null = null;
      let bestRelief = 0;
      for (const move of options.get(first.to) ?? []) {
        const relief =
          move.load * (levelAfter(move.from, -move.load / 2) - levelAfter(move.to, move.load / 2));
        if (relief > bestRelief && !moves.some(({ group }) => group === move.group))
          [best, bestRelief] = [move, relief];
      }
      if (best === null) break;
      moves.push(best);
      change = this.rated(moves);
    }
    return change;
  }

  private rated(moves: LeaderMove[]): Change {
    const first = moves[0] as LeaderMove;
    const none = { moves, gain: 0 };
    if (
      this.levelOf(first.from) <= 1 + EVEN_RATIO &&
      this.levelOf(first.to) >= this.usualLevel * (1 - EVEN_RATIO)
    )
      return none;
    const largest = Math.max(...moves.map(({ load }) => load));
    // Swapping two shards whose loads differ only by measurement error would be undone later.
    if (-changeAt(first.from, moves) < Math.max(this.movedLoadMin, 2 * MEASUREMENT_ERROR * largest))
      return none;
    let [gain, moved, margin, highestBefore, highestAfter] = [0, 0, 0, 0, 0];
    for (const node of new Set([first.from, ...moves.map(({ to }) => to)])) {
      const [load, change, share] = [this.loadOf(node), changeAt(node, moves), this.shares.get(node)];
      if (share === undefined) return none;
      gain += (load ** 2 - (load + change) ** 2) / share;
      moved = Math.max(moved, Math.abs(change));
      margin = Math.max(margin, MARGIN + (MEASUREMENT_ERROR * largest) / share);
      highestBefore = Math.max(highestBefore, load / share);
      highestAfter = Math.max(highestAfter, (load + change) / share);
    }
    return highestAfter < highestBefore && gain >= 2 * moved * margin ? { moves, gain } : none;
  }

  /**
   * Yields the sets of relocations that give `move.to` a replica of the shard. It tries to move a follower first,
   * because moving a follower doesn't pause writes.
   */
  private *waysToMove(shard: LoadedShard, move: LeaderMove, mayMove: ShardFilter): Generator<Relocation[]> {
    const { to } = move;
    for (const from of [...shard.nodes.filter((node) => node !== shard.leader), shard.leader]) {
      if (!this.shares.has(from) || !this.mayReplace(shard, from, to)) continue;
      const there: Relocation = { group: shard.id, add: [to], drop: [from], reason: 'balance' };
      if (this.replicasPerWeight(to) < this.replicasPerWeight(from)) yield [there];
      // Whether another shard's replica can be moved off node `to` without canceling the gain from `move`. If `to`
      // leads that shard, the shard's load goes to the node of its next replica.
      const isHarmless = ({ id: group, leader, nodes, load }: LoadedShard): boolean =>
        leader !== to ||
        this.rated([move, { group, from: to, to: nodes.find((node) => node !== to) ?? from, load }]).gain > 0;
      const loadMoved = ({ leader, load }: LoadedShard): number => (leader === to ? load : -1);
      const [back] = this.shards
        .filter((other) => other.nodes.includes(to) && mayMove(other))
        .filter((other) => this.mayReplace(other, to, from) && isHarmless(other))
        .sort((a, b) => loadMoved(a) - loadMoved(b) || a.bytes - b.bytes || a.id - b.id);
      if (back !== undefined) yield [there, { group: back.id, add: [from], drop: [to], reason: 'balance' }];
    }
  }

  private replicasPerWeight(node: NodeId): number {
    return (
      this.shards.filter(({ nodes }) => nodes.includes(node)).length / must(this.shares.get(node), 'a share')
    );
  }

  /**
   * Whether the shard's replica may move from `from` to `to`. `to` must be on a different machine from the shard's
   * other replicas, and must not share more failure domains with them than `from` does.
   */
  private mayReplace({ nodes }: PlacedShard, from: NodeId, to: NodeId): boolean {
    const labelsOf = (node: NodeId): readonly string[] =>
      this.nodes.find(({ id }) => id === node)?.labels ?? [];
    const others = nodes.filter((node) => node !== from);
    const sharing = (node: NodeId, depth: number): number => {
      const domain = labelsOf(node).slice(0, depth + 1);
      const isIn = (other: NodeId): boolean => domain.every((label, at) => labelsOf(other)[at] === label);
      return domain.length > depth ? others.filter(isIn).length : 0;
    };
    return (
      others.every((other) => machineOf(labelsOf(other), other) !== machineOf(labelsOf(to), to)) &&
      labelsOf(to).every((_, depth) => sharing(to, depth) <= sharing(from, depth))
    );
  }

  private isStable(relocations: readonly Relocation[], replicas: number): boolean {
    const after = this.shards.map(({ id, nodes }) => {
      const relocation = relocations.find(({ group }) => group === id);
      if (relocation === undefined) return { id, nodes };
      const staying = nodes.filter((node) => !relocation.drop.includes(node));
      return { id, nodes: [...staying, must(relocation.add[0], 'the new node')] };
    });
    return planRelocations(this.nodes, after, replicas, 'balance').relocations.length === 0;
  }
}

function changeAt(node: NodeId, moves: readonly LeaderMove[]): number {
  let change = 0;
  for (const { from, to, load } of moves) change += node === to ? load : node === from ? -load : 0;
  return change;
}

function bestOf(changes: readonly Change[]): Change | null {
  return changes.reduce<Change | null>(
    (best, change) => (change.gain > (best?.gain ?? 0) ? change : best),
    null,
  );
}

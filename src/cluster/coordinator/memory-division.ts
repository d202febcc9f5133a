/**
 * Decides how much memory each shard should have (docs/design/memory.md#shares). Every shard makes a few claims.
 * They are served in order of priority, as far as all of the shard's nodes have memory left:
 *
 *   1. a small minimum
 *   2. the data that the shard can't evict
 *   3. what its waiting writes lack, and then room for the next ones
 *   4. its evictable data, except for the least valuable part, which it offers
 *   5. the offered data, and room for data that the shard would otherwise evict or reject, in order of their value
 *   6. room for all the data that is coming in
 *   7. an even part of whatever is left
 *
 * The result depends only on the arguments, and the unit may be bytes or items.
 */
import { assert, type NodeId } from '../../foundation/base/index.js';

/** The part of its data that a shard offers to shards with more valuable data, in one step. */
export const STEP_RATIO = 1 / 16;
/**
 * Memory moves only to data that is worth this much more. Values are estimates, so without a margin, two equally busy
 * shards would keep evicting each other's keys.
 */
const VALUE_MARGIN = 1.5;
/** The minimum takes at most this part of a node's memory, for all of its shards together. */
const FLOORS_RATIO = 1 / 16;
/** A shard whose writes wait gets this part of its data as room, so that the next writes don't wait too. */
const PRESSURE_ROOM_RATIO = 1 / 4;
/** Other shards evict keys to give a shard at most this part of its data as room. It may never use that room. */
const BID_RATIO_MAX = 1 / 2;

export interface Demand {
  /** The shard's nodes that have a limit. There must be at least one. */
  readonly nodes: readonly NodeId[];
  readonly share: number;
  readonly shareMax: number;
  readonly used: number;
  /** The part of `used` that can't be evicted. */
  readonly kept: number;
  /** See `MemoryRow` for these. */
  readonly intake: number;
  readonly evicted: number;
  readonly needed: number;
  readonly evictionValue: number;
  readonly offerValue: number;
}

/** A shard's claim to have `level` in total. */
interface Claim {
  readonly shard: number;
  readonly level: number;
}

/** The free memory that a shard should have: enough for its recent intake again, and at most enough to double. */
export function roomFor(used: number, intake: number): number {
  return intake === 0 ? 0 : Math.min(used, Math.max(intake, used * STEP_RATIO));
}

/** The minimum for each of a node's shards. `floorMax` is the minimum on a large node. */
export function floorOf(limit: number, shardCount: number, floorMax: number): number {
  return Math.min(floorMax, (limit * FLOORS_RATIO) / shardCount);
}

/** Returns an amount for each demand. The amounts on a node add up to at most its limit. */
export function divideByValue(
  limits: ReadonlyMap<NodeId, number>,
  demands: readonly Demand[],
  floorMax: number,
): number[] {
  const division = new Division(limits, demands);
  const serveAll = (levelOf: (demand: Demand) => number): void =>
    division.serve(demands.map((demand, shard) => ({ shard, level: levelOf(demand) })));
  const counts = new Map<NodeId, number>();
  for (const { nodes } of demands) for (const node of nodes) counts.set(node, (counts.get(node) ?? 0) + 1);
  const floorOn = (node: NodeId): number => floorOf(limits.get(node) ?? 0, counts.get(node) ?? 1, floorMax);

  serveAll(({ nodes }) => Math.min(...nodes.map(floorOn)));
  serveAll(({ kept }) => kept);
  // A part of what a write needs is of no use to it, so the shards take turns, the smallest need first.
  const needs = demands
    .map(({ kept, needed, used }, shard) => ({ shard, lack: needed - used, level: kept + needed - used }))
    .filter(({ lack }) => lack > 0);
  for (const need of needs.sort((a, b) => a.lack - b.lack)) division.serve([need]);
  serveAll((demand) => demand.kept + lackOf(demand));
  // `used` falls only once the shard has evicted, so it offers nothing more until it has reported a new value.
  serveAll((demand) => Math.min(heldBy(demand), demand.used * (1 - STEP_RATIO)) + lackOf(demand));
  for (const claims of claimsByValue(demands)) division.serve(claims);
  serveAll(({ used, intake }) => used + roomFor(used, intake));
  division.serve(
    demands.map((_, shard) => ({ shard, level: Infinity })),
    true,
  );
  return division.amounts;
}

/** With exactly what a large write lacks, the next small one would have to wait again, or evict the large value. */
function lackOf({ needed, used }: Demand): number {
  return needed === 0 ? 0 : Math.max((needed - used) * (1 + STEP_RATIO), used * PRESSURE_ROOM_RATIO);
}

/**
 * The room that is worth evicting other shards' keys for. A shard that hasn't had to evict yet may never fill up. When
 * a burst of writes ends, the room that was freed for it stays empty until some shard takes in more data.
 */
function bidOf({ used, intake, evicted, evictionValue }: Demand): number {
  const displaced = evictionValue === Infinity ? intake : Math.min(intake, evicted);
  return Math.min(roomFor(used, displaced), used * BID_RATIO_MAX);
}

/**
 * A full shard's usage hovers just below its share. That gap counts as used, because it would otherwise be handed to
 * another shard after every report.
 */
function heldBy({ used, share, intake }: Demand): number {
  if (share === 0) return used;
  return used >= share * (intake === 0 ? 1 : 1 - STEP_RATIO) ? share : used;
}

/**
 * The claims for offered data and for room, most valuable first. Claims of one kind with similar values form a group,
 * and are served together, so that noise doesn't decide which shard gets everything.
 */
function claimsByValue(demands: readonly Demand[]): Claim[][] {
  const offers = demands.map((demand, shard) => ({
    shard,
    level: heldBy(demand) + lackOf(demand),
    value: demand.offerValue * VALUE_MARGIN,
    isOffer: true,
  }));
  const rooms = demands
    .map((demand, shard) => ({
      shard,
      level: demand.used + bidOf(demand),
      // The two values come from different samples. A shard must not outbid itself.
      value: Math.min(demand.evictionValue, demand.offerValue),
      isOffer: false,
    }))
    .filter(({ shard }) => bidOf(demands[shard] as Demand) > 0);
  // The sort is stable, so data comes before room of the same value.
  const sorted = [...offers, ...rooms].sort((a, b) => (a.value === b.value ? 0 : b.value - a.value));
  const groups: (typeof sorted)[] = [];
  for (const claim of sorted) {
    const first = groups.at(-1)?.[0];
    if (first?.isOffer === claim.isOffer && claim.value * VALUE_MARGIN >= first.value)
      groups.at(-1)?.push(claim);
    else groups.push([claim]);
  }
  return groups;
}

/** Smaller amounts are rounding errors. */
const NEGLIGIBLE = 1e-3;

class Division {
  readonly amounts: number[];
  private readonly left: Map<NodeId, number>;

  constructor(
    limits: ReadonlyMap<NodeId, number>,
    private readonly demands: readonly Demand[],
  ) {
    this.amounts = demands.map(() => 0);
    this.left = new Map(limits);
  }

  /**
   * Raises the shards toward their levels together, evenly or in proportion to what each lacks. A shard stops
   * when one of its nodes has nothing left, and the others continue. So no memory is set aside on one node for a shard
   * that another node holds back.
   */
  serve(claims: readonly Claim[], isEven = false): void {
    const { amounts, demands, left } = this;
    let rising = claims.map(({ shard, level }) => {
      const { nodes, shareMax } = demands[shard] as Demand;
      assert(nodes.length > 0, 'a shard without a limit takes part in the division');
      const lack = Math.min(level, shareMax) - (amounts[shard] as number);
      return { shard, nodes, lack, weight: isEven ? 1 : lack };
    });
    // Each round uses up a node or satisfies a claim.
    for (;;) {
      rising = rising.filter(
        ({ lack, nodes }) => lack > NEGLIGIBLE && nodes.every((node) => (left.get(node) ?? 0) > NEGLIGIBLE),
      );
      if (rising.length === 0) return;
      const weightOn = new Map<NodeId, number>();
      let scale = Infinity;
      for (const { nodes, lack, weight } of rising) {
        scale = Math.min(scale, lack / weight);
        for (const node of nodes) weightOn.set(node, (weightOn.get(node) ?? 0) + weight);
      }
      for (const [node, weight] of weightOn) scale = Math.min(scale, (left.get(node) as number) / weight);
      for (const [node, weight] of weightOn) left.set(node, (left.get(node) as number) - weight * scale);
      for (const claim of rising) {
        amounts[claim.shard] = (amounts[claim.shard] as number) + claim.weight * scale;
        claim.lack -= claim.weight * scale;
      }
    }
  }
}

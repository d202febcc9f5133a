/**
 * Decides which nodes hold each shard's replicas, and which replica should lead. A plan lists a relocation for each
 * shard whose replicas change. The coordinator executes each relocation as one joint membership change.
 */
import { count, assert, machineOf, must, type GroupId, type NodeId } from '../base/index.js';
import { Copysets } from './copysets.js';
import { FailureDomains, fairShares, NodePool, type Domain } from './failure-domains.js';
import { buildRing, OpenRing, type Ring } from './ring.js';
import { balance, shortestPath, transferAll, type NodeFilter, type TransferGraph } from './transfer-graph.js';

/** A node as seen by placement. */
export interface PlacementNode {
  readonly id: NodeId;
  /** The node's share relative to other nodes. Defaults to 1. */
  readonly weight?: number;
  /**
   * Failure domains, widest first, such as ["zone=a", "host=h1"]. A narrower label is only meaningful together with the
   * wider ones before it. A node without labels is its own domain.
   */
  readonly labels?: readonly string[];
  /**
   * - `takes`: The node accepts new replicas.
   * - `keeps`: The node keeps its replicas but gets no new ones.
   * - `leaves`: All of its replicas must move, because it is being drained or removed, or has been down for too long.
   */
  readonly role: 'takes' | 'keeps' | 'leaves';
  /** The node is outside the leader zones, so it leads only the shards that have no replica inside them. */
  readonly isOutside?: boolean;
}

export interface PlacedShard {
  readonly id: GroupId;
  /** The nodes of the shard's voters, with the preferred leader first. */
  readonly nodes: readonly NodeId[];
}

export type RelocationReason =
  | 'node leaves'
  | 'too few replicas'
  | 'too many replicas'
  | 'two replicas in one failure domain'
  | 'balance';

/**
 * A joint change to one shard's members. It adds a replica on each node in `add`, and removes the replicas on `drop`.
 */
export interface Relocation {
  readonly group: GroupId;
  readonly add: readonly NodeId[];
  readonly drop: readonly NodeId[];
  /**
   * The reason that is shown to operators. If several reasons apply, this is the one listed first in
   * `RelocationReason`.
   */
  readonly reason: RelocationReason;
}

export interface RelocationPlan {
  readonly relocations: readonly Relocation[];
  /** Sentences about what can't be achieved, naming the nodes and values involved. */
  readonly problems: readonly string[];
}

export interface PreferredLeader {
  readonly group: GroupId;
  readonly node: NodeId;
}

/**
 * Returns the nodes for shards 1 to `shardCount` (at indexes 0, 1, …), with the preferred leader first. If there are
 * fewer nodes than `replicas`, every node gets a replica of every shard.
 */
export function planFirstPlacement(
  nodes: readonly Omit<PlacementNode, 'role'>[],
  shardCount: number,
  replicas: number,
): NodeId[][] {
  assert(nodes.length > 0, 'placement needs a node');
  assert(
    shardCount >= 1 && replicas >= 1,
    `invalid placement of ${shardCount} shards with ${replicas} replicas`,
  );
  const accepting = nodes.map((node): PlacementNode => ({ ...node, role: 'takes' }));
  const empty = Array.from({ length: shardCount }, (_, i): PlacedShard => ({ id: i + 1, nodes: [] }));
  const { relocations } = planRelocations(accepting, empty, replicas, 'balance');
  const placed = relocations.map(({ group, add }): PlacedShard => ({ id: group, nodes: add }));
  const leaders = new Map(planLeaders(accepting, placed).map(({ group, node }) => [group, node]));
  return placed.map(({ id, nodes: members }) => {
    const leader = leaders.get(id) ?? must(members[0], 'replica');
    return [leader, ...members.filter((node) => node !== leader)];
  });
}

// Plans which replicas move to which nodes. The necessary changes come first: replicas on leaving nodes are moved,
// missing replicas are added, and replicas that needlessly share a failure domain are separated. Then, if requested,
// the plan adds the fewest moves needed to bring each node to its fair share, rounded up or down. All other
// replicas stay where they are, so once a plan has been executed, there is nothing left to plan.
//
// Two replicas of a shard are never placed on the same machine, even if that leaves the shard with too few replicas.
//
// A new replica goes to a node that is below its share, if there is one. Among those, it prefers the nodes that already
// share shards with the other replicas (copysets.ts), and otherwise the hash ring (ring.ts) picks one. Nodes and shards
// are numbered from 0 here, in id order, so that the result doesn't depend on the input order.

/** Shares are sums of fractions, so a share this close to an integer is treated as that integer. */
const ROUNDING = 1e-6;

type AllowedMoves = 'free moves' | 'all moves';

/**
 * - `needed`: Only necessary changes (leaving nodes, a wrong number of replicas, avoidable sharing of a domain).
 * - `balance`: Those changes, plus the fewest moves that bring every node within one replica of its weighted fair
 *   share, as far as labels allow.
 */
export function planRelocations(
  nodes: readonly PlacementNode[],
  shards: readonly PlacedShard[],
  replicas: number,
  mode: 'needed' | 'balance',
): RelocationPlan {
  const plan = new Placement(nodes, shards, replicas);
  plan.fill();
  plan.balance('free moves');
  if (mode === 'balance') plan.balance('all moves');
  return plan.result();
}

class Placement {
  private readonly nodes: readonly PlacementNode[];
  private readonly shards: readonly PlacedShard[];
  private lazyRing: Ring | null = null;
  private lazyCopysets: Copysets | null = null;
  private readonly domains: FailureDomains;
  private readonly accepts: boolean[];
  private readonly acceptingNodes: number[];
  /** Each node's machine, or null if no two nodes share a machine. */
  private readonly machines: readonly (string | number)[] | null;
  private readonly acceptingMachines: number;
  /** The current nodes of each shard's replicas. */
  private readonly before: number[][];
  /** The planned nodes of each shard's replicas, excluding leaving nodes. */
  private readonly members: number[][];
  /**
   * The shards on each node. Shards for which the node is the preferred leader come last, so that they are moved last.
   */
  private readonly shardsOn: Set<number>[];
  /** The minimum and maximum number of replicas that each node should have. */
  private readonly floor: Int32Array;
  private readonly ceiling: Int32Array;
  /** Shards whose members change. */
  private readonly changed = new Set<number>();
  /** Shards that needlessly had two replicas in one domain. */
  private readonly separated = new Set<number>();

  constructor(
    nodes: readonly PlacementNode[],
    shards: readonly PlacedShard[],
    private readonly replicas: number,
  ) {
    this.shards = [...shards].sort((a, b) => a.id - b.id);
    this.nodes = withUnknown(nodes, shards).sort((a, b) => a.id - b.id);
    const numbers = new Map(this.nodes.map(({ id }, i) => [id, i]));
    this.accepts = this.nodes.map(({ role }) => role === 'takes');
    this.acceptingNodes = [...this.nodes.keys()].filter((node) => this.accepts[node]);
    const machines = this.nodes.map(({ labels }, node) => machineOf(labels, node));
    this.machines = new Set(machines).size < machines.length ? machines : null;
    this.acceptingMachines = new Set(this.acceptingNodes.map((node) => machines[node])).size;
    this.before = this.shards.map((shard) => shard.nodes.map((id) => must(numbers.get(id), 'node')));
    this.domains = new FailureDomains(
      this.nodes.map(({ labels }) => labels ?? []),
      this.accepts,
      Math.max(replicas, ...this.before.map((list) => list.length)),
    );
    this.members = this.before.map((list) => list.filter((node) => this.nodes[node]?.role !== 'leaves'));
    this.shardsOn = this.nodes.map(() => new Set());
    for (const leads of [false, true]) {
      for (const [shard, members] of this.members.entries()) {
        for (const node of members)
          if ((node === this.before[shard]?.[0]) === leads) this.on(node).add(shard);
      }
    }
    for (const [shard, members] of this.members.entries()) {
      while (members.length > replicas) this.remove(shard, this.mostShared(members));
    }
    const shares = this.fairShares();
    this.floor = Int32Array.from(shares, (share) => Math.floor(share + ROUNDING));
    this.ceiling = Int32Array.from(shares, (share) => Math.ceil(share - ROUNDING));
  }

  /** Gives every shard the right number of replicas, without avoidable sharing of a domain. */
  fill(): void {
    let rings: OpenRing[] | null = null;
    const place = (shard: number, members: readonly number[]): boolean => {
      const least = this.leastSharing(members);
      if (least === Infinity) return false;
      rings ??= [
        this.openRing((node) => this.load(node) < this.low(node)),
        this.openRing((node) => this.load(node) < this.high(node)),
        this.openRing(() => true),
      ];
      const sharesLeast: NodeFilter = (node) =>
        this.isApart(members, node) && this.domains.sharing(members, node) === least;
      for (const ring of rings) {
        const node = this.pick(shard, members, ring, sharesLeast);
        if (node < 0) continue;
        this.add(shard, node);
        return true;
      }
      return false;
    };
    for (const [shard, members] of this.members.entries()) {
      while (members.length < this.replicas && place(shard, members));
      for (let node = this.avoidablySharing(members); node >= 0; node = this.avoidablySharing(members)) {
        this.separated.add(shard);
        this.remove(shard, node);
        place(shard, members);
      }
    }
  }

  /**
   * Moves replicas until no node is above its ceiling or below its floor, as far as that is possible without making any
   * shard's replicas share more failure domains. With `allowed` set to "free moves", only changes that don't make the
   * plan longer are used. If a replica has to move anyway, its target can change. If a shard has to drop a replica
   * anyway, the choice of replica can change.
   */
  balance(allowed: AllowedMoves): void {
    balance(
      (node) => this.load(node),
      (node) => this.low(node),
      (node) => this.high(node),
      (gives, receives) =>
        this.moveDirectly(allowed, gives, receives) + this.moveAlongPaths(allowed, gives, receives),
    );
  }

  result(): RelocationPlan {
    const relocations: Relocation[] = [];
    const stuck = new Map<number, number>();
    for (const [shard, members] of this.members.entries()) {
      const before = this.before[shard] as number[];
      // If no other node can take a leaving node's replica, the replica stays, because a move must never reduce the
      // number of voters.
      const stay = before
        .filter((node) => this.nodes[node]?.role === 'leaves')
        .sort((a, b) => Number(this.isApart(members, b)) - Number(this.isApart(members, a)))
        .slice(0, Math.max(0, Math.min(this.replicas, before.length) - members.length));
      for (const node of stay) stuck.set(node, (stuck.get(node) ?? 0) + 1);
      const after = [...members, ...stay];
      const add = after.filter((node) => !before.includes(node));
      const drop = before.filter((node) => !after.includes(node));
      if (add.length + drop.length === 0) continue;
      relocations.push({
        group: this.groupOf(shard),
        add: add.map((node) => this.idOf(node)),
        drop: drop.map((node) => this.idOf(node)),
        reason: this.reason(shard, add, drop),
      });
    }
    const stuckById = [...stuck].map(([node, count]) => ({ id: this.idOf(node), count }));
    const problems = placementProblems(this.domains.root, this.replicas, this.acceptingMachines, stuckById);
    return { relocations, problems };
  }

  private reason(shard: number, add: readonly number[], drop: readonly number[]): RelocationReason {
    if (drop.some((node) => this.nodes[node]?.role === 'leaves')) return 'node leaves';
    if (add.length > drop.length) return 'too few replicas';
    if (add.length < drop.length) return 'too many replicas';
    return this.separated.has(shard) ? 'two replicas in one failure domain' : 'balance';
  }

  private fairShares(): Float64Array {
    const kept = new Map<Domain, number>();
    let total = 0;
    for (const members of this.members) {
      const keeping = members.filter((node) => !this.accepts[node]);
      total += Math.min(this.replicas - keeping.length, this.acceptingMachines);
      for (const node of keeping) {
        for (const domain of this.domains.domainsOf(node)) kept.set(domain, (kept.get(domain) ?? 0) + 1);
      }
    }
    return fairShares(this.domains.root, {
      total,
      shards: this.shards.length,
      replicas: Math.min(this.replicas, this.acceptingMachines),
      weights: this.nodes.map(({ weight }) => weight ?? 1),
      kept,
    });
  }

  /**
   * Picks one of the ring's open nodes for a replica that joins those on `others`, or returns -1 if `accepts` rejects
   * them all. If no copyset can be reused, a node without replicas is best, because it belongs to no other one.
   */
  private pick(shard: number, others: readonly number[], ring: OpenRing, accepts: NodeFilter): number {
    const group = this.groupOf(shard);
    // Without room for two separate copysets, every node shares shards with nearly all others anyway.
    if (others.length === 0 || this.acceptingNodes.length < 2 * this.replicas)
      return ring.first(group, accepts);
    this.lazyCopysets ??= new Copysets(this.nodes.length, this.members);
    const isOpen: NodeFilter = (node) => this.accepts[node] === true && ring.isOpen(node);
    let node = this.lazyCopysets.partnerOf(others, (partner) => isOpen(partner) && accepts(partner));
    if (node < 0) node = ring.first(group, (empty) => this.load(empty) === 0 && accepts(empty));
    return node < 0 ? ring.first(group, accepts) : node;
  }

  /** Moves replicas directly from nodes that match `gives` to nodes that match `receives`. */
  private moveDirectly(allowed: AllowedMoves, gives: NodeFilter, receives: NodeFilter): number {
    const surplus = (node: number): number => this.load(node) - this.high(node);
    const givers = this.acceptingNodes.filter(gives).sort((a, b) => surplus(b) - surplus(a) || a - b);
    if (givers.length === 0) return 0;
    let moves = 0;
    const ring = this.openRing(receives);
    const pool = new NodePool(this.domains);
    for (const from of givers) {
      for (const shard of [...this.on(from)]) {
        if (!gives(from)) break;
        let to = this.replacement(shard, from, allowed, pool, receives);
        if (to < 0) continue;
        const isReturn = (this.before[shard] as number[]).includes(to);
        if (!isReturn)
          to = this.pick(shard, this.othersOf(shard, from), ring, this.sharesNoMore(shard, from));
        assert(to >= 0, 'the ring has every node that the pool has');
        this.replace(shard, from, to);
        moves++;
      }
    }
    return moves;
  }

  /**
   * Used when labels prevent a direct move. One replica goes to a third node, which passes on a different replica.
   */
  private moveAlongPaths(allowed: AllowedMoves, gives: NodeFilter, receives: NodeFilter): number {
    const graph: TransferGraph = {
      nodeCount: this.nodes.length,
      offers: () => {
        const pool = new NodePool(this.domains);
        return (from, reach) => {
          for (const shard of this.on(from)) {
            if (this.replacement(shard, from, allowed, pool, (to) => reach(to, shard)) >= 0) return;
          }
        };
      },
      transfer: (shard, from, to) => this.replace(shard, from, to),
    };
    const accepting = (filter: NodeFilter) => (node: number) => this.accepts[node] === true && filter(node);
    return transferAll(graph, accepting(gives), accepting(receives));
  }

  /**
   * Finds a node that can replace `from` without sharing more failure domains with the shard's other replicas, and for
   * which `isFound` returns true. Returns -1 if there is none.
   */
  private replacement(
    shard: number,
    from: number,
    allowed: AllowedMoves,
    pool: NodePool,
    isFound: NodeFilter,
  ): number {
    const before = this.before[shard] as number[];
    if (allowed === 'free moves' && !this.changed.has(shard)) return -1;
    if (allowed === 'free moves' && before.includes(from)) {
      const sharesNoMore = this.sharesNoMore(shard, from);
      return before.find((to) => this.accepts[to] && sharesNoMore(to) && isFound(to)) ?? -1;
    }
    const others = this.othersOf(shard, from);
    return pool.find(
      others,
      this.domains.sharing(others, from),
      (to) => this.isApart(others, to) && isFound(to),
    );
  }

  private sharesNoMore(shard: number, from: number): (to: number) => boolean {
    const others = this.othersOf(shard, from);
    const sharing = this.domains.sharing(others, from);
    return (to) => to !== from && this.isApart(others, to) && this.domains.sharing(others, to) <= sharing;
  }

  /** Whether the node is on a different machine from all of `others`. */
  private isApart(others: readonly number[], node: number): boolean {
    const { machines } = this;
    return machines === null
      ? !others.includes(node)
      : others.every((other) => machines[other] !== machines[node]);
  }

  /**
   * Sharing is a score for how much a node's failure domains overlap with those of `others` (failure-domains.ts).
   * Returns the lowest score of any node that accepts replicas and is on another machine, or Infinity if there is none.
   */
  private leastSharing(others: readonly number[]): number {
    if (this.machines === null) return this.domains.leastSharing(others);
    const apart = this.acceptingNodes.filter((node) => this.isApart(others, node));
    return Math.min(...apart.map((node) => this.domains.sharing(others, node)));
  }

  /** The member that could be replaced by another node to reduce sharing, or -1 if there is none. */
  private avoidablySharing(members: readonly number[]): number {
    let found = -1;
    let gainMax = 0;
    for (const node of members) {
      if (!this.accepts[node]) continue;
      const others = members.filter((other) => other !== node);
      const sharing = this.domains.sharing(others, node);
      if (sharing === 0) continue;
      const gain = sharing - this.leastSharing(others);
      if (gain <= gainMax) continue;
      found = node;
      gainMax = gain;
    }
    return found;
  }

  /**
   * Picks the member to remove when there are too many. It picks the member with the highest sharing. Ties go to a node
   * that accepts no new replicas, and then to the last member in the list.
   */
  private mostShared(members: readonly number[]): number {
    const rank = (node: number): number => {
      const others = members.filter((other) => other !== node);
      return this.domains.sharing(others, node) + (this.accepts[node] ? 0 : 0.5);
    };
    return members.reduce((worst, node) => (rank(node) >= rank(worst) ? node : worst));
  }

  /**
   * A ring of the nodes that accept replicas, in the order of `acceptingNodes`. It is built lazily, because most plans
   * place nothing.
   */
  private openRing(isOpen: NodeFilter): OpenRing {
    this.lazyRing ??= ringByShare(this.acceptingNodes.map((node) => this.nodes[node] as PlacementNode));
    return new OpenRing(this.lazyRing, this.acceptingNodes, isOpen);
  }

  private add(shard: number, node: number): void {
    const members = this.members[shard] as number[];
    this.lazyCopysets?.count(node, members, 1);
    members.push(node);
    this.on(node).add(shard);
    this.changed.add(shard);
  }

  private remove(shard: number, node: number): void {
    const members = this.members[shard] as number[];
    members.splice(members.indexOf(node), 1);
    this.lazyCopysets?.count(node, members, -1);
    this.on(node).delete(shard);
    this.changed.add(shard);
  }

  private replace(shard: number, from: number, to: number): void {
    this.remove(shard, from);
    this.add(shard, to);
  }

  private othersOf(shard: number, node: number): number[] {
    return (this.members[shard] as number[]).filter((other) => other !== node);
  }

  private on(node: number): Set<number> {
    return this.shardsOn[node] as Set<number>;
  }

  private load(node: number): number {
    return this.on(node).size;
  }

  private low(node: number): number {
    return this.floor[node] as number;
  }

  private high(node: number): number {
    return this.ceiling[node] as number;
  }

  private groupOf(shard: number): GroupId {
    return (this.shards[shard] as PlacedShard).id;
  }

  private idOf(node: number): NodeId {
    return (this.nodes[node] as PlacementNode).id;
  }
}

/** Normalizes the weights, because only their ratios matter and large weights would make a large ring. */
function ringByShare(nodes: readonly PlacementNode[]): Ring {
  const average = nodes.reduce((sum, { weight }) => sum + (weight ?? 1), 0) / nodes.length;
  return buildRing(nodes.map(({ id, weight }) => ({ id, weight: (weight ?? 1) / (average || 1) })));
}

/** Adds nodes that shards refer to but that aren't in the list. They are gone, so they count as leaving. */
function withUnknown(nodes: readonly PlacementNode[], shards: readonly PlacedShard[]): PlacementNode[] {
  const known = new Set(nodes.map(({ id }) => id));
  const gone = new Set(shards.flatMap((shard) => shard.nodes).filter((id) => !known.has(id)));
  return [...nodes, ...[...gone].map((id): PlacementNode => ({ id, role: 'leaves' }))];
}

/** The maximum number of failure domain names in a message. A cluster may have hundreds of domains. */
const NAMES_MAX = 5;

export interface StuckNode {
  readonly id: NodeId;
  /** Number of replicas that no other node can take. */
  readonly count: number;
}

/** Describes what a placement can't achieve, naming the nodes and values involved. */
function placementProblems(
  root: Domain,
  replicas: number,
  /** The number of machines that have a node that accepts replicas. */
  machines: number,
  stuck: readonly StuckNode[],
): readonly string[] {
  const problems: string[] = [];
  if (machines < replicas) {
    const taker = machines < root.acceptingNodes ? 'machine' : 'node';
    problems.push(
      `each shard should have ${count(replicas, 'replica')}, but only ${count(machines, `${taker} accepts`, `${taker}s accept`)} replicas; add ${taker}s, or lower the replicas setting`,
    );
  }
  for (const { id, count: shards } of stuck) {
    problems.push(
      `node ${id} is leaving, but no other node can take its replicas of ${count(shards, 'shard')}; add a node`,
    );
  }
  const domain = widestWithParts(root);
  if (domain.acceptingParts < Math.min(replicas, machines)) {
    const names = domain.subdomains
      .filter(({ acceptingNodes }) => acceptingNodes > 0)
      .map(({ name }) => name);
    const shown = names.length > NAMES_MAX ? [...names.slice(0, NAMES_MAX), '…'] : names;
    problems.push(
      `${replicas} replicas of each shard share ${count(domain.acceptingParts, 'failure domain')} (${shown.join(', ')}); add nodes in another failure domain`,
    );
  }
  return problems;
}

/**
 * Finds the widest level at which replicas can be spread out. As long as all nodes that accept replicas are in one
 * subdomain, it descends into that subdomain.
 */
function widestWithParts(domain: Domain): Domain {
  const only = domain.subdomains.find(({ acceptingNodes }) => acceptingNodes > 0);
  return domain.acceptingParts === 1 && only !== undefined ? widestWithParts(only) : domain;
}

// Chooses preferred leaders so that all nodes lead the same number of shards, changing as few shards as possible. It
// first tries to bring every node to the average. The location of the replicas may not allow that. In that case, nodes
// keep passing shards to nodes that lead at least two fewer shards, for as long as that is possible.

/**
 * Spreads leaders evenly. If the replicas' locations allow it, the nodes' leader counts differ by at most one.
 * Leaving nodes are ignored, and so are a shard's replicas outside the leader zones if it has one inside. Returns only the shards whose preferred leader changes.
 */
export function planLeaders(
  nodes: readonly PlacementNode[],
  shards: readonly PlacedShard[],
): PreferredLeader[] {
  const ids = nodes.flatMap(({ id, role }) => (role === 'leaves' ? [] : [id])).sort((a, b) => a - b);
  const numbers = new Map<NodeId, number>(ids.map((id, number) => [id, number]));
  const sorted = [...shards].sort((a, b) => a.id - b.id);
  const candidates = sorted
    .map(leaderCandidates(nodes))
    .map((list) => list.map((id) => must(numbers.get(id), 'node')));
  const present = sorted.map((shard, i) => {
    const number = numbers.get(shard.nodes[0] ?? 0) ?? -1;
    return candidates[i]?.includes(number) === true ? number : -1;
  });
  const leaders = balanceLeaders(ids.length, candidates, present);
  return sorted.flatMap((shard, i) => {
    const node = ids[leaders[i] as number];
    return node === undefined || node === shard.nodes[0] ? [] : [{ group: shard.id, node }];
  });
}

/** Returns a function that lists the nodes that may be a group's preferred leader. */
export function leaderCandidates(nodes: readonly PlacementNode[]): (shard: PlacedShard) => NodeId[] {
  const staying = new Map(nodes.filter(({ role }) => role !== 'leaves').map((node) => [node.id, node]));
  return (shard) => {
    const all = shard.nodes.filter((id) => staying.has(id));
    const inside = all.filter((id) => staying.get(id)?.isOutside !== true);
    return inside.length > 0 ? inside : all;
  };
}

/**
 * Returns each shard's leader, chosen from its candidates, or -1 if it has none. `present` has the current leaders,
 * with -1 for none.
 */
function balanceLeaders(
  nodeCount: number,
  candidates: readonly (readonly number[])[],
  present: readonly number[],
): number[] {
  const leaders = [...present];
  const ledBy = Array.from({ length: nodeCount }, () => new Set<number>());
  const load = (node: number): number => (ledBy[node] as Set<number>).size;
  for (const [shard, leader] of leaders.entries()) ledBy[leader]?.add(shard);
  for (const [shard, nodes] of candidates.entries()) {
    if (leaders[shard] !== -1 || nodes.length === 0) continue;
    const leader = nodes.reduce((best, node) => (load(node) < load(best) ? node : best));
    leaders[shard] = leader;
    ledBy[leader]?.add(shard);
  }
  const graph: TransferGraph = {
    nodeCount,
    offers: () => (from, reach) => {
      // Shards whose leader is changing anyway come first, because moving them again isn't an additional change.
      const led = [...(ledBy[from] as Set<number>)];
      const changed = led.filter((shard) => present[shard] !== from);
      for (const shard of [...changed, ...led]) {
        for (const to of candidates[shard] as number[]) if (reach(to, shard)) return;
      }
    },
    transfer: (shard, from, to) => {
      leaders[shard] = to;
      ledBy[from]?.delete(shard);
      ledBy[to]?.add(shard);
    },
  };
  const average = candidates.filter((nodes) => nodes.length > 0).length / new Set(candidates.flat()).size;
  balance(
    load,
    () => Math.floor(average),
    () => Math.ceil(average),
    (gives, receives) => transferAll(graph, gives, receives),
  );
  reduceMaximum(graph, load);
  return leaders;
}

/**
 * Lowers the highest number of shards that any node leads. Starting with the nodes that lead the most, each node passes
 * one shard to a node that leads at least two fewer. The receiver thus stays below the old maximum. A node can also
 * reach a receiver through a chain of nodes that each pass on one shard. If a node has no such chain now, it never
 * will, and neither will the nodes that its search visited. They are all marked `stuck`.
 */
function reduceMaximum(graph: TransferGraph, load: (node: number) => number): void {
  const nodes = Array.from({ length: graph.nodeCount }, (_, node) => node);
  const stuck = new Uint8Array(graph.nodeCount);
  for (let most = Math.max(0, ...nodes.map(load)); most >= 2; most--) {
    for (const node of nodes) {
      if (load(node) !== most || stuck[node]) continue;
      const steps = shortestPath(graph, [node], (to) => load(to) <= most - 2, stuck);
      for (const { item, from, to } of steps) graph.transfer(item, from, to);
    }
  }
}

/**
 * Failure domains form a tree built from the nodes' labels, with the widest domains at the top. A shard's replicas
 * should share as few domains as possible. A replica's "sharing" measures how much its domains overlap with those of
 * the shard's other replicas. This file computes the sharing on a given node, and the lowest sharing on any node.
 *
 * Sharing is a single number that is only used for comparisons. It counts the shard's other replicas in each of the
 * node's domains, and a replica in a wider domain outweighs any number of replicas in narrower domains. A shard's total
 * sharing is minimal when no single replica can lower its own sharing by moving to another node. The functions here
 * therefore handle one replica at a time.
 *
 * Nodes are numbered from 0.
 */

export interface Domain {
  /** The label. Empty for the root, which contains all nodes. */
  readonly name: string;
  readonly subdomains: Domain[];
  /** The nodes that accept replicas and belong directly to this domain rather than to a subdomain. */
  readonly nodes: number[];
  /** The number of nodes that accept replicas, including those in subdomains. */
  acceptingNodes: number;
  /** Number of direct subdomains and nodes that accept replicas. */
  acceptingParts: number;
  /** Added to a replica's sharing for each other replica in the domain. 0 for the root. */
  readonly sharingCost: number;
}

export class FailureDomains {
  readonly root: Domain;
  /** Each node's domains, widest first. */
  private readonly paths: Domain[][];

  /** `membersMax` is the largest number of replicas that any shard has. */
  constructor(
    labels: readonly (readonly string[])[],
    private readonly accepts: readonly boolean[],
    membersMax: number,
  ) {
    // The sharing number has one digit for each label level, in base `membersMax + 1`. Levels that don't fit in a
    // double are ignored. With 7 replicas, 17 levels fit.
    const levelsMax = Math.floor(52 / Math.log2(membersMax + 1));
    const levels = Math.min(levelsMax, Math.max(0, ...labels.map((list) => list.length)));
    const priceAt = (level: number): number => (membersMax + 1) ** (levels - level - 1);
    this.root = newDomain('', 0);
    this.paths = labels.map((list, node) => {
      const path: Domain[] = [];
      let domain = this.root;
      for (const [level, name] of list.slice(0, levels).entries()) {
        let next = domain.subdomains.find((sub) => sub.name === name);
        if (next === undefined) domain.subdomains.push((next = newDomain(name, priceAt(level))));
        domain = next;
        path.push(domain);
      }
      if (accepts[node]) domain.nodes.push(node);
      return path;
    });
    countAccepting(this.root);
  }

  domainsOf(node: number): readonly Domain[] {
    return this.paths[node] as Domain[];
  }

  /** Returns the sharing of a replica on `node`, if the shard's other replicas are on the nodes `others`. */
  sharing(others: readonly number[], node: number): number {
    const path = this.paths[node] as Domain[];
    let sum = 0;
    if (path.length === 0) return sum;
    for (const other of others) {
      const otherPath = this.paths[other] as Domain[];
      for (let level = 0; level < path.length; level++) {
        const domain = path[level] as Domain;
        if (domain !== otherPath[level]) break;
        sum += domain.sharingCost;
      }
    }
    return sum;
  }

  /**
   * The minimum sharing over all nodes that accept replicas and aren't in `others`. Infinity if there is no such node.
   */
  leastSharing(others: readonly number[]): number {
    return this.root.acceptingParts > others.length ? 0 : this.leastWithin(this.root, 0, others);
  }

  private leastWithin(domain: Domain, level: number, others: readonly number[]): number {
    let untouched = domain.acceptingParts;
    const touched = new Map<Domain, number[]>();
    for (const node of others) {
      const sub = (this.paths[node] as Domain[])[level];
      const inside = sub && touched.get(sub);
      if (inside) inside.push(node);
      else if (sub) touched.set(sub, [node]);
      else if (this.accepts[node]) untouched--;
    }
    let least = Infinity;
    for (const [sub, inside] of touched) {
      if (sub.acceptingNodes === 0) continue;
      untouched--;
      if (inside.filter((node) => this.accepts[node]).length === sub.acceptingNodes) continue;
      least = Math.min(least, sub.sharingCost * inside.length + this.leastWithin(sub, level + 1, inside));
    }
    return untouched > 0 ? 0 : least;
  }
}

function newDomain(name: string, sharingCost: number): Domain {
  return { name, subdomains: [], nodes: [], acceptingNodes: 0, acceptingParts: 0, sharingCost };
}

function countAccepting(domain: Domain): number {
  domain.acceptingNodes = domain.acceptingParts = domain.nodes.length;
  for (const sub of domain.subdomains) {
    const accepting = countAccepting(sub);
    domain.acceptingNodes += accepting;
    if (accepting > 0) domain.acceptingParts++;
  }
  return domain.acceptingNodes;
}

/**
 * A pool of nodes to choose from, organized by failure domain. A whole domain is skipped if it has no nodes left or a
 * replica there would share too much. A search for many shards therefore visits each node only a few times, rather than
 * once per shard.
 */
export class NodePool {
  /** For each domain, the nodes in the pool that belong to it directly rather than to a subdomain. */
  private readonly nodes = new Map<Domain, number[]>();
  /** For each domain, the number of its nodes that are in the pool, including those in subdomains. */
  private readonly counts = new Map<Domain, number>();

  constructor(private readonly domains: FailureDomains) {
    this.fill(domains.root);
  }

  /**
   * Searches the nodes that aren't in `others` and whose sharing with `others` is at most `sharingMax`. Returns the
   * first such node for which `isFound` returns true, or -1. Nodes for which `isFound` returns false are removed from
   * the pool.
   */
  find(others: readonly number[], sharingMax: number, isFound: (node: number) => boolean): number {
    return this.findWithin(this.domains.root, 0, others, others, sharingMax, isFound);
  }

  private findWithin(
    domain: Domain,
    level: number,
    others: readonly number[],
    inside: readonly number[],
    sharingMax: number,
    isFound: (node: number) => boolean,
  ): number {
    const nodes = this.nodes.get(domain) as number[];
    let skipped = 0;
    while (nodes.length > skipped) {
      const at = nodes.length - 1 - skipped;
      const node = nodes[at] as number;
      if (others.includes(node)) {
        skipped++;
        continue;
      }
      if (isFound(node)) return node;
      nodes[at] = nodes[nodes.length - 1] as number;
      nodes.pop();
      this.forget(node);
    }
    for (const sub of domain.subdomains) {
      if (this.counts.get(sub) === 0) continue;
      const within = inside.filter((other) => this.domains.domainsOf(other)[level] === sub);
      const left = sharingMax - within.length * sub.sharingCost;
      if (left < 0) continue;
      const node = this.findWithin(sub, level + 1, others, within, left, isFound);
      if (node >= 0) return node;
    }
    return -1;
  }

  private forget(node: number): void {
    for (const domain of this.domains.domainsOf(node)) {
      this.counts.set(domain, (this.counts.get(domain) as number) - 1);
    }
  }

  private fill(domain: Domain): void {
    this.nodes.set(domain, [...domain.nodes].reverse());
    this.counts.set(domain, domain.acceptingNodes);
    for (const sub of domain.subdomains) this.fill(sub);
  }
}

// Computes how many replicas each node should have, in proportion to its weight as far as labels allow. A domain's
// share is based on its nodes' weights. But spreading a shard across domains sets a minimum and a maximum for its
// replicas in each domain, and the share must stay within those limits. For example, with three zones and three
// replicas, each zone has one replica of every shard, however many nodes it has. The same calculation is then repeated
// within each domain.

interface Part {
  readonly weight: number;
  readonly least: number;
  readonly most: number;
}

export interface Shares {
  /** The total number of replicas on nodes that accept replicas. */
  readonly total: number;
  readonly shards: number;
  /** Replicas per shard. */
  readonly replicas: number;
  /** Each node's weight. */
  readonly weights: readonly number[];
  /** For each domain, the number of replicas that stay on nodes that don't accept new replicas. */
  readonly kept: ReadonlyMap<Domain, number>;
}

/** Returns each node's share, which is 0 for nodes that don't accept replicas. */
export function fairShares(root: Domain, wanted: Shares): Float64Array {
  const { weights, shards, kept } = wanted;
  const shares = new Float64Array(weights.length);
  const costs = new Map<Domain, readonly number[]>();
  const weightOf = new Map<Domain, number>();
  measure(root);
  divide(
    root,
    wanted.total,
    Math.min(wanted.replicas, root.acceptingNodes),
    Math.min(wanted.replicas, root.acceptingNodes),
  );
  return shares;

  /** Computes the sharing cost of each additional replica of a shard within the domain, cheapest first. */
  function measure(domain: Domain): void {
    let weight = 0;
    for (const node of domain.nodes) weight += weights[node] as number;
    const merged = domain.nodes.slice(0, wanted.replicas + 1).map(() => 0);
    for (const sub of domain.subdomains) {
      measure(sub);
      weight += weightOf.get(sub) as number;
      merged.push(...(costs.get(sub) as number[]).map((cost, i) => cost + i * sub.sharingCost));
    }
    weightOf.set(domain, weight);
    // Keep the cheapest `replicas + 1` costs. The extra cost shows whether there is another equally cheap place for the
    // last replica.
    costs.set(domain, merged.sort((a, b) => a - b).slice(0, wanted.replicas + 1));
  }

  /**
   * Divides `total` replicas among the domain's nodes and subdomains. `least` and `most` bound how many of each shard's
   * replicas are in the domain when sharing is minimal.
   */
  function divide(domain: Domain, total: number, least: number, most: number): void {
    const all = costs.get(domain) as number[];
    const parts: Part[] = domain.nodes.map((node) => ({
      weight: weights[node] as number,
      least: placesIn([0], all, least).least * shards,
      most: placesIn([0], all, most).most * shards,
    }));
    const perShard = domain.subdomains.map((sub) => {
      const own = (costs.get(sub) as number[]).map((cost, i) => cost + i * sub.sharingCost);
      return { least: placesIn(own, all, least).least, most: placesIn(own, all, most).most };
    });
    for (const [i, sub] of domain.subdomains.entries()) {
      const { least: low, most: high } = perShard[i] as { least: number; most: number };
      const here = kept.get(sub) ?? 0;
      parts.push({
        weight: weightOf.get(sub) as number,
        least: Math.max(0, low * shards - here),
        most: Math.max(0, high * shards - here),
      });
    }
    const divided = divideByWeight(total, parts);
    for (const [i, node] of domain.nodes.entries()) shares[node] = divided[i] as number;
    for (const [i, sub] of domain.subdomains.entries()) {
      const { least: low, most: high } = perShard[i] as { least: number; most: number };
      if (sub.acceptingNodes > 0) divide(sub, divided[domain.nodes.length + i] as number, low, high);
    }
  }
}

/**
 * Returns the minimum and maximum number of a shard's replicas in one part (node or subdomain) of a domain. It assumes
 * that the shard has `count` replicas in the domain, placed so that their sharing is minimal. `all` has the sharing
 * cost of each possible place for a replica in the domain, cheapest first. `own` has the costs of the places in the
 * part.
 */
function placesIn(
  own: readonly number[],
  all: readonly number[],
  count: number,
): { readonly least: number; readonly most: number } {
  if (count === 0) return { least: 0, most: 0 };
  const highestCost = all[count - 1] as number;
  const most = own.filter((cost) => cost <= highestCost).length;
  const hasTies = all[count] === highestCost;
  return { least: hasTies ? own.filter((cost) => cost < highestCost).length : most, most };
}

/**
 * Divides `total` in proportion to the weights, within each part's limits. Each pass clamps the shares to their limits.
 * If clamping increased the sum of the shares, the shares that were raised become final. Otherwise the shares that were
 * lowered become final. The next pass divides the remainder among the other parts.
 */
function divideByWeight(total: number, parts: readonly Part[]): number[] {
  const shares = parts.map(() => 0);
  let open = parts.map((_, i) => i);
  let left = total;
  while (open.length > 0) {
    const weight = open.reduce((sum, i) => sum + (parts[i] as Part).weight, 0);
    let excess = 0;
    for (const i of open) {
      const part = parts[i] as Part;
      const target = weight > 0 ? (left * part.weight) / weight : 0;
      shares[i] = Math.min(part.most, Math.max(part.least, target));
      excess += (shares[i] as number) - target;
    }
    const isSet = (i: number): boolean => {
      const part = parts[i] as Part;
      const target = weight > 0 ? (left * part.weight) / weight : 0;
      return excess <= 0 ? target > part.most : target < part.least;
    };
    const set = open.filter(isSet);
    if (set.length === 0) break;
    open = open.filter((i) => !set.includes(i));
    for (const i of set) left -= shares[i] as number;
  }
  return shares;
}

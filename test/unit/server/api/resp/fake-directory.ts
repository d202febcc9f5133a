/** A cluster's directory for tests: its nodes have both kinds of listeners, and the test sets the leaders. */
import type { ClusterDirectory } from '../../../../../src/foundation/topology/index.js';
import type { NodeAddresses, SlotRange } from '../../../../../src/foundation/base/index.js';
import { EMPTY_SHARD_MAP, ShardMap, slotRanges } from '../../../../../src/foundation/topology/index.js';

/** Nodes 1 to 3, shards 1 to `shardCount`; shard n is led by node ((n - 1) mod 3) + 1 in term 10 + n. */
export class FakeDirectory implements ClusterDirectory {
  mapKnown = true;
  routingVersion = 0;
  routingChanges = 0;
  readonly leaders = new Map<number, number>();
  readonly addresses = new Map<number, NodeAddresses>();
  /** The slot ranges of shards 1, 2, and so on. A test may replace them. */
  ranges: readonly SlotRange[];
  private built: { readonly inputs: string; readonly map: ShardMap } | null = null;

  constructor(
    shardCount = 4,
    readonly nodeId = 3,
  ) {
    this.ranges = slotRanges(shardCount);
    for (let shard = 1; shard <= shardCount; shard++) this.leaders.set(shard, ((shard - 1) % 3) + 1);
    for (const node of [1, 2, 3]) {
      this.addresses.set(node, {
        grpc: `10.0.0.${node}:7600`,
        peer: `10.0.0.${node}:7650`,
        resp: `10.0.0.${node}:7379`,
        respMoved: `10.0.0.${node}:7479`,
        respSentinel: `10.0.0.${node}:7529`,
        http: `10.0.0.${node}:7700`,
      });
    }
  }

  /** Shards with a replica on this node that may answer reads. */
  readonly replicasHere = new Set<number>();

  plainPrefixes(): string[] {
    return [''];
  }

  evictedPrefixes(): [] {
    return [];
  }

  zoneOf(): string {
    return '';
  }

  servesAnyReads(shard: number): boolean {
    return this.replicasHere.has(shard);
  }

  clusterId(): string {
    return 'cluster-a';
  }

  map(): ShardMap {
    if (!this.mapKnown) return EMPTY_SHARD_MAP;
    // Building a map fills a table of all slots, which costs more than most commands.
    const inputs = JSON.stringify([
      [...this.addresses],
      this.ranges,
      this.routingVersion,
      this.routingChanges,
    ]);
    if (this.built?.inputs !== inputs) this.built = { inputs, map: this.buildMap() };
    return this.built.map;
  }

  private buildMap(): ShardMap {
    return new ShardMap(
      7,
      [...this.addresses].map(([id, addresses]) => ({ id, addresses, instanceId: `i${id}`, state: 'up' })),
      this.ranges.map((range, i) => ({
        id: i + 1,
        ...range,
        replicas: [...this.addresses.keys()].map((node) => ({ id: node, node })),
      })),
      undefined,
      this.routingVersion,
      this.routingChanges,
    );
  }

  leaderOf(shard: number): number {
    return this.leaders.get(shard) ?? 0;
  }

  leaderTermOf(shard: number): number {
    return this.leaderOf(shard) === 0 ? 0 : 10 + shard;
  }

  onChange(_listener: () => void): void {
    // Nothing here changes by itself.
  }

  /** Overrides a node's addresses, for example to remove a listener. */
  setAddresses(node: number, changed: Partial<NodeAddresses>): void {
    const before = this.addresses.get(node);
    if (before === undefined) throw new Error(`no node ${node}`);
    this.addresses.set(node, { ...before, ...changed });
  }
}

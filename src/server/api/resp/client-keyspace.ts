/**
 * The shards that one connection's commands on all keys cover (DBSIZE, FLUSHALL, FLUSHDB, SCAN, KEYS and RANDOMKEY).
 *
 * A Redis Cluster client sends such a command to each master that it knows, and combines the replies. No redirect tells it
 * that its list is outdated, so a node must not silently leave out a shard that the client may still expect here
 * (docs/design/clients.md#one-server-behind-a-shared-address).
 */
import { ALL_SLOTS } from '../../../foundation/base/index.js';
import type { ClusterDirectory } from '../../../foundation/topology/index.js';
import type { CommandGateway, ShardRange } from '../../gateway/port.js';
import { FIRST_MOMENT, type LeaderHistory, type Moment } from './leader-history.js';
import { followedShards } from './listener-routing.js';

/** After CLUSTERDOWN, most cluster clients reload the topology and retry. After Redis' READONLY, ioredis doesn't. */
const LEADS_NOTHING =
  'CLUSTERDOWN this node leads no shard; nothing was applied. Reload the cluster topology, and ask the masters';
const HAS_NEW_LEADER =
  'CLUSTERDOWN some keys of this node now belong to a new master. Reload the cluster topology, and ask all masters';
/** The commands whose combined replies would be wrong if two nodes covered the same shard. */
const COUNTS_ONCE: ReadonlySet<string> = new Set(['dbsize', 'keys']);

export class ClientKeyspace {
  private readonly openedAt: Moment;
  /** When the client is last known to have had the current topology. */
  private seenAt = FIRST_MOMENT;
  /** When each command has last told the client to reload it. */
  private toldAt: Map<string, Moment> | null = null;

  /** `history` is null unless the listener is for Redis Cluster clients. */
  constructor(
    private readonly gateway: Pick<CommandGateway, 'shards'>,
    private readonly directory: ClusterDirectory,
    private readonly history: LeaderHistory | null,
  ) {
    this.openedAt = history?.record() ?? FIRST_MOMENT;
  }

  /** The client has read the topology, which lists the shards without a known leader on this node. */
  onTopologyRead(): void {
    if (this.history !== null) this.seenAt = this.history.record(this.directory.nodeId);
  }

  /** The client has got a MOVED, after which it reloads the topology. */
  onRedirect(): void {
    if (this.history !== null) this.seenAt = this.history.record();
  }

  /**
   * Returns the shards in slot order, or an error text. There are none while the shard map is unknown, and on a node that is
   * listed as a master without slots. After READONLY, a node that is listed as a replica reads the shards that it follows.
   */
  shardsOf(name: string, isWrite: boolean, isReadOnly: boolean): readonly ShardRange[] | string {
    const { directory, history } = this;
    const shards = this.gateway.shards();
    if (history === null || shards.length === 0) return shards;
    const now = history.record();
    const followed = followedShards(directory);
    if (isReadOnly && !isWrite && followed.length > 0)
      return shards.filter(({ shard }) => followed.includes(shard));
    // Every node covers a shard without a known leader, or a FLUSHALL during an election would leave its keys behind.
    const isOwn = ({ shard }: ShardRange): boolean =>
      [0, directory.nodeId].includes(directory.leaderOf(shard));
    if (!shards.some(isOwn))
      return followed.length > 0 || history.hasLedSince(ALL_SLOTS, this.seenAt) ? LEADS_NOTHING : [];

    const since = Math.max(this.openedAt, this.seenAt, this.toldAt?.get(name) ?? 0);
    // The client doesn't ask a new master. It may also have flushed a known one just before that got the shard.
    const mayBeMissed = (range: ShardRange): boolean =>
      !isOwn(range) &&
      (isWrite || !history.isLeaderSince(directory.leaderOf(range.shard), since)) &&
      history.hasLedSince(range, since);
    if (!COUNTS_ONCE.has(name)) return shards.filter((range) => isOwn(range) || mayBeMissed(range));
    if (!shards.some(mayBeMissed)) return shards.filter(isOwn);
    // The client may reload the topology through another connection, so it gets this error only once.
    (this.toldAt ??= new Map()).set(name, now);
    return HAS_NEW_LEADER;
  }
}

/**
 * Sends backup and restore calls to the nodes that host a group. When nodes fail or replicas move, the work is retried
 * with a fresh cluster map, until it has made no progress for the client's timeout.
 */
import { QuorateError } from '../../foundation/base/errors/index.js';
import {
  KeyPlacements,
  META_GROUP,
  hasSlots,
  type GroupId,
  type NodeId,
} from '../../foundation/base/index.js';
import type {
  ClusterResponse,
  ControlMethod,
  ControlMethods,
  ShardInfo,
} from '../../foundation/ports/index.js';
import { callControl, type AdminClient } from '../cluster.js';
import { mayRetry, retryWhile } from '../retries.js';
import { TargetError } from './errors.js';

/** The limit for one call, so that an unresponsive node can't use up the whole timeout. */
const CALL_MS_MAX = 10_000;

type Request<M extends ControlMethod> = ControlMethods[M]['request'];
type Response<M extends ControlMethod> = Promise<ControlMethods[M]['response']>;

export class ClusterCalls {
  /** Called before each call to a node. */
  onCall: () => void = () => undefined;
  private refreshing: Promise<void> | null = null;

  private constructor(
    readonly admin: AdminClient,
    /** The coordinator's latest description of the cluster. */
    public cluster: ClusterResponse,
  ) {}

  /** Fails immediately if no node responds, but waits if the cluster is just electing its coordinator. */
  static async connect(admin: AdminClient): Promise<ClusterCalls> {
    const { clusterId } = await admin.call('status', {}, Math.min(admin.timeoutMs, CALL_MS_MAX));
    const cluster = await (clusterId === '' ? describe(admin) : persist(admin, () => describe(admin)));
    return new ClusterCalls(admin, cluster);
  }

  /** The shards that own slots. */
  get shards(): readonly ShardInfo[] {
    return this.cluster.shards.filter((shard) => shard.id !== META_GROUP && hasSlots(shard));
  }

  ask<M extends ControlMethod>(address: string, method: M, request: Request<M>): Response<M> {
    const { ports, timeoutMs } = this.admin;
    this.onCall();
    return callControl(ports.control, address, method, request, Math.min(timeoutMs, CALL_MS_MAX));
  }

  askLeader<M extends ControlMethod>(group: GroupId, method: M, request: Request<M>): Response<M> {
    return this.atLeader(group, (address) => this.ask(address, method, request));
  }

  atLeader<T>(group: GroupId, work: (address: string) => Promise<T>): Promise<T> {
    return this.persist(() => {
      const leader = group === META_GROUP ? this.cluster.coordinator : this.shardOf(group)?.leader;
      return work(this.addressOf(leader, group));
    });
  }

  /**
   * Tries followers first, because they are less busy, and moves to the next replica after a failure. Returns null if
   * the shard has been retired.
   */
  atReplica<T>(group: GroupId, work: (address: string) => Promise<T>): Promise<T | null> {
    return this.persist((attempt) => {
      if (attempt > 0 && this.shardOf(group) === undefined) return Promise.resolve(null);
      const nodes = this.nodesOf(group);
      return work(this.addressOf(nodes[attempt % nodes.length], group));
    });
  }

  /** The nodes of the shard's live followers, followed by its leader's node. Empty for an unknown shard. */
  nodesOf(group: GroupId): NodeId[] {
    const shard = this.shardOf(group);
    if (shard === undefined) return [];
    const alive = new Set(this.cluster.nodes.filter(({ isAlive }) => isAlive).map(({ id }) => id));
    const followers = shard.replicas.filter(
      ({ node, isLearner }) => !isLearner && node !== shard.leader && alive.has(node),
    );
    return [...followers.map(({ node }) => node), shard.leader];
  }

  /** Returns a random id in hexadecimal. */
  randomId(bytes = 16): string {
    return this.admin.ports.entropy.bytes(bytes).toHex();
  }

  async placements(): Promise<KeyPlacements> {
    return new KeyPlacements(
      (await this.askLeader(META_GROUP, 'place', { action: 'list', prefix: '' })).placements,
    );
  }

  /** Lists the cluster settings, or the entries of another kind, such as rules. */
  async settings(name = ''): Promise<ControlMethods['config']['response']['settings']> {
    return (await this.persist(() => this.admin.call('config', { action: 'list', name, value: '' })))
      .settings;
  }

  persist<T>(work: (attempt: number) => Promise<T>): Promise<T> {
    return persist(this.admin, async (attempt) => {
      if (attempt > 0) await this.refresh();
      return work(attempt);
    });
  }

  /** Fetches the cluster's description, and retries until its map version is at least `mapVersion`. */
  reload(mapVersion: number): Promise<void> {
    return persist(this.admin, async () => {
      this.cluster = await describe(this.admin);
      if (this.cluster.mapVersion < mapVersion)
        throw new QuorateError('STALE_MAP', "the coordinator's cluster map is out of date");
    });
  }

  /** If there is no coordinator, keeps the current map, which may still be correct. */
  private refresh(): Promise<void> {
    this.refreshing ??= describe(this.admin)
      .then(
        (cluster) => void (this.cluster = cluster),
        (error: unknown) => {
          if (!isTransient(error)) throw error;
        },
      )
      .finally(() => (this.refreshing = null));
    return this.refreshing;
  }

  private shardOf(group: GroupId): ShardInfo | undefined {
    return this.cluster.shards.find(({ id }) => id === group);
  }

  addressOf(node: number | undefined, group: GroupId): string {
    const address = this.cluster.nodes.find(({ id }) => id === node)?.addresses.grpc;
    if (address === undefined) throw new QuorateError('SHARD_LEADER_UNKNOWN', `shard ${group} has no leader`);
    return address;
  }
}

function describe(admin: AdminClient): Promise<ClusterResponse> {
  return admin.describe({ forwarded: false, noWait: true }, Math.min(admin.timeoutMs, CALL_MS_MAX));
}

/** The timeout starts at the first failure, because a single attempt can legitimately take a long time. */
function persist<T>({ ports, timeoutMs }: AdminClient, work: (attempt: number) => Promise<T>): Promise<T> {
  let endMs: number | undefined;
  const hasTime = (): boolean => ports.monoMs() < (endMs ??= ports.monoMs() + timeoutMs);
  return retryWhile(ports, (error) => isTransient(error) && hasTime(), work);
}

export function isTransient(error: unknown): boolean {
  if (!QuorateError.is(error) || error instanceof TargetError) return false;
  // These two last until an operator acts.
  return mayRetry(error) && error.code !== 'PREFIX_FULL' && error.code !== 'DISK_FULL';
}

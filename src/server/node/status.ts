/** A node's status, for `quorate status`, `/readyz` and the simulator. */
import { META_GROUP, type NodeId } from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import { ShardReplica } from '../../replication/shard-replica/index.js';
import type { ControlMethods } from '../../foundation/ports/index.js';
import type { NodeSettings, RuleReport } from '../../foundation/settings/index.js';
import type { NodeStatus, ReplicaStatus } from '../../cluster/membership/index.js';
import type { ClusterNode } from './cluster-node.js';

const WAITING_STATUS: NodeStatus = {
  nodeId: 0,
  clusterId: '',
  ready: false,
  missing: ['not a member of a cluster yet: run `quorate init`, or start with --join'],
  whyDead: '',
  unserved: [],
  replicas: [],
  openPlans: null,
  snapshotsInstalled: 0,
  checkpointsWritten: 0,
  addressProblems: [],
  secretProblems: [],
};

/** The status of a node that isn't a member yet. An in-memory server doesn't need `init`, so its message differs. */
export function waitingStatus({ storage }: NodeSettings, failure: string): NodeStatus {
  if (failure !== '') return { ...WAITING_STATUS, missing: [`not a member of a cluster yet: ${failure}`] };
  const missing = [
    'not a member of a cluster yet: waiting to join; a new cluster is created if all --join servers are up and also waiting',
  ];
  return storage === 'memory' ? { ...WAITING_STATUS, missing } : WAITING_STATUS;
}

export function clusterNodeStatus(clusterNode: ClusterNode): NodeStatus {
  const replicas = [...clusterNode.host.all()];
  const missing = clusterNode.readiness.missing();
  return {
    nodeId: clusterNode.host.nodeId,
    clusterId: clusterNode.view.state.clusterId,
    ready: missing.length === 0,
    missing,
    whyDead: clusterNode.readiness.whyDead(),
    unserved: clusterNode.readiness.unserved(),
    catchingUp: clusterNode.catchUp.behind(),
    loading: clusterNode.host.loading.progress() ?? undefined,
    isReading: clusterNode.isLoading,
    waitingShards: clusterNode.loadingNodes.waitingShards() ?? undefined,
    isStopping: clusterNode.shutdown.isInProgress,
    replicas: replicas.map((replica): ReplicaStatus => ({
      group: replica.group,
      replica: replica.id,
      role: replica.raft.role,
      term: replica.raft.term,
      leaderNode: clusterNode.leaderOf(replica.group),
      commit: replica.raft.commit,
      applied: replica.halt === null ? replica.appliedIndex : replica.halt.index - 1,
      lastIndex: replica.raft.lastIndex,
      firstIndex: replica.raft.status().firstIndex,
      hash: replica.stateHash,
      suspect: replica.suspect,
      transactions: transactionsIn(replica),
      halt: clusterNode.replicas.halted.reportOf(replica),
      resumedAfter: clusterNode.replicas.powerLoss.resumedAfter(replica.group),
      snapshotsOut: replica.checkpoints.streams.status(),
      snapshotIn: clusterNode.host.receiving(replica.group),
      configuration: replica.configuration,
      quiesced: replica.raft.quiesced,
      ownership: ownershipIn(replica),
      clusterVersion:
        clusterNode.host.shard(replica.group)?.kv.clusterVersion ?? clusterNode.view.state.clusterVersion,
    })),
    openPlans: clusterNode.admin.coordination.openPlans,
    snapshotsInstalled: replicas.reduce((sum, replica) => sum + replica.snapshotsInstalled, 0),
    checkpointsWritten: replicas.reduce((sum, replica) => sum + replica.checkpoints.written, 0),
    addressProblems: [],
    secretProblems: [],
  };
}

function ownershipIn(replica: Replica): ReplicaStatus['ownership'] {
  if (!(replica instanceof ShardReplica) || replica.halt !== null) return undefined;
  const { epoch, firstSlot, lastSlot } = replica.kv.ownership;
  return { epoch, firstSlot, lastSlot };
}

/**
 * Adds address and secret problems to the status. If the node isn't ready, they are also listed as possible reasons.
 */
export function withProblems(
  status: NodeStatus,
  addressProblems: readonly string[],
  secretProblems: readonly string[],
): NodeStatus {
  const missing = status.ready ? status.missing : [...status.missing, ...addressProblems, ...secretProblems];
  return { ...status, missing, addressProblems, secretProblems };
}

/** See `NodeReport` in operations/findings/facts.ts. */
function factsForDoctor({ options, view, host, monitoring, limitHits }: ClusterNode): object {
  const { nodeId, settings, store, ports } = options;
  const members = view.map.nodes.map(({ id }) => id);
  return {
    electionTimeoutMs: settings.raft.tickMs * settings.raft.electionTicks,
    diskFailures: store.diskFailures.recent(ports.clock.wallMs()).length,
    ...monitoring.activity(settings.limits.connectionsMax),
    failures: limitHits.failures.recent(),
    links: host.links.report().filter(({ node }) => members.includes(node)),
    unreachable: members.filter((id) => !view.reachability.canReach(nodeId, id)),
    dns: ports.dnsProblems?.() ?? [],
  };
}

/** The response to the `status` control call. */
export function statusResponse(
  clusterNode: ClusterNode | null,
  status: NodeStatus,
): ControlMethods['status']['response'] {
  const { clusterId, nodeId, ready, missing } = status;
  return { clusterId, nodeId, ready, missing, json: statusJson(clusterNode, status) };
}

/** The whole status as JSON, for people and programs. */
function statusJson(clusterNode: ClusterNode | null, status: NodeStatus): string {
  const state = clusterNode?.view.state;
  return JSON.stringify({
    ...status,
    ...(clusterNode === null ? {} : factsForDoctor(clusterNode)),
    storage: clusterNode?.options.settings.storage,
    encryption: clusterNode?.keyChange.status(),
    access: clusterNode?.options.access.status(),
    rules: clusterNode === null ? [] : ruleReportsOf(clusterNode),
    limitHits: clusterNode?.limitHits.recent() ?? [],
    mapVersion: state?.mapVersion ?? 0,
    coordinator: clusterNode === null ? 0 : coordinatorOf(clusterNode),
    nodes: (state?.nodes ?? []).map(({ id, state, addresses }) => ({
      id,
      state,
      ...(clusterNode?.membership.book.addressesOf(id) ?? addresses),
    })),
    shards: (state?.shards ?? []).map((shard) => ({
      id: shard.id,
      slots: [shard.firstSlot, shard.lastSlot],
      leader: clusterNode?.leaderOf(shard.id) ?? 0,
      replicas: shard.replicas,
    })),
  });
}

/** The alerts' metric counts the shards that have rejected a write lately. A status counts those that are full now. */
function ruleReportsOf({ replicas, monitoring }: ClusterNode): RuleReport[] {
  const full = monitoring.fullPrefixes.count();
  return replicas.rules.reports().map((report) => ({ ...report, fullShards: full.get(report.pattern) ?? 0 }));
}

/** The last known leader of the meta group, or 0 if that is this node and it has stepped down. */
function coordinatorOf(clusterNode: ClusterNode): NodeId {
  const { host } = clusterNode;
  const leader = clusterNode.leaderOf(META_GROUP);
  return leader === host.nodeId && host.replica(META_GROUP)?.raft.role !== 'leader' ? 0 : leader;
}

function transactionsIn(replica: Replica): ReplicaStatus['transactions'] {
  if (!(replica instanceof ShardReplica) || !replica.kv.transactions.isUsed) return undefined;
  const { prepared, commits } = replica.kv.transactions;
  return { prepared: prepared.size, commits: commits.size };
}

/**
 * Handles admin calls: `cluster` describes the cluster, and `manage` changes its nodes and replicas. The coordinator
 * handles both, and other nodes forward them to it.
 */
import {
  correlationIdOf,
  hasSlots,
  META_GROUP,
  SLOT_COUNT,
  type GroupId,
  type NodeId,
  type WallMs,
} from '../../foundation/base/index.js';
import {
  commandToAbort,
  decideSkip,
  flappingNodes,
  hasRunningDrain,
  planToLeave,
  planToMigrate,
  planToRebalance,
  planToRecover,
  type Coordinator,
  type PlanDecision,
  type Rejection,
} from '../../cluster/coordinator/index.js';
import type { Host } from '../../replication/host/index.js';
import {
  encodeAdmit,
  encodePlanAction,
  encodeSkipRequest,
  membersOf,
  recoveryFrom,
  wantedReplicas,
  type GroupMembers,
  type MetaNode,
  type MetaShard,
  type MetaState,
  type Move,
  type NewPlan,
  type Plan,
} from '../../cluster/meta/index.js';
import type {
  ClusterResponse,
  ControlMethods,
  ManageRequest,
  MoveInfo,
  NodeInfo,
  NodePorts,
  PlanInfo,
  ShardInfo,
} from '../../foundation/ports/index.js';
import { clusterSettingsOf } from '../../foundation/settings/index.js';
import { backupStatusOf, restoreOf } from './backup/stored-state.js';
import {
  META_CALL_MS,
  surveyReplicas,
  type ClusterView,
  type MemberLiveness,
  type Replied,
} from '../../cluster/membership/index.js';
import { NOT_COORDINATOR } from './coordination.js';
import {
  handleSlotMigration,
  describeSlotMigration,
  type SlotMigrationCallsDeps,
} from './slot-migration-calls.js';

/** Time limit for committing or rejecting a plan. Executing the plan happens afterward. */
const CALL_MS = 10_000;

const PLAN_ATTEMPTS_MAX = 8;

type ManageReply = Replied<'manage'>;

export interface AdministrationDeps extends SlotMigrationCallsDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'snapshotTraffic' | 'clusterClock'>;
  readonly view: ClusterView;
  readonly ports: Pick<NodePorts, 'timers' | 'clock' | 'controlClient' | 'logger'>;
  readonly liveness: Pick<MemberLiveness, 'isAlive'>;
  readonly leaderOf: (group: GroupId) => NodeId;
  /** The memory used by a shard's items, as reported by its leader, or 0 if there is no report. */
  readonly bytesOf: (group: GroupId) => number;
  /** Groups that have had no leader with a quorum for several seconds. */
  readonly unserved: () => readonly GroupId[];
}

export class Administration {
  constructor(private readonly deps: AdministrationDeps) {}

  cluster(request: ControlMethods['cluster']['request'], reply: Replied<'cluster'>): void {
    const state = this.deps.coordination.state();
    const here = state === null ? null : (done: Replied<'cluster'>): void => done(null, this.describe(state));
    const call = { group: META_GROUP, method: 'cluster', request, deadlineMs: META_CALL_MS, here } as const;
    this.deps.calls.askLeader(call, reply);
  }

  manage(request: ManageRequest, reply: ManageReply): void {
    const state = this.deps.coordination.state();
    const here = state === null ? null : (done: ManageReply): void => this.manageHere(state, request, done);
    const call = { group: META_GROUP, method: 'manage', request, deadlineMs: CALL_MS, here } as const;
    this.deps.calls.askLeader(call, reply);
  }

  private describe(state: MetaState): ClusterResponse {
    const { nodeId, view, host, liveness, coordination } = this.deps;
    const unserved = new Set(this.deps.unserved());
    return describeCluster(state, {
      nodeId,
      leaderOf: (group) => (unserved.has(group) ? 0 : this.deps.leaderOf(group)),
      isAlive: (node) => liveness.isAlive(node),
      canReach: (witness, node) => view.reachability.canReach(witness, node),
      coordinator: coordination.coordinator,
      wallMs: host.clusterClock.forValidity.wallMs(),
    });
  }

  private manageHere(state: MetaState, request: ManageRequest, reply: ManageReply, attempt = 1): void {
    const { ports, coordination } = this.deps;
    const facts = coordination.coordinator.factsAt(ports.clock.monoMs());
    const { dryRun } = request;
    // A plan that was proposed but not yet applied may take one of the same shards. The next attempt plans around it.
    const replyOrPlanAgain: ManageReply = (rejection, response) => {
      const stateNow =
        rejection?.code === 'REJECTED' && attempt < PLAN_ATTEMPTS_MAX ? coordination.state() : null;
      if (stateNow === null || stateNow.plans === state.plans) reply(rejection, response);
      else this.manageHere(stateNow, request, reply, attempt + 1);
    };
    switch (request.action) {
      case 'admit':
      case 'undrain':
        if (dryRun) reply(null, { plan: null, problems: [] });
        // This command's result is a node id rather than a plan id, so `reply` gets 0 as the plan id.
        else coordination.propose(encodeAdmit(request.node), (rejection) => this.reply(rejection, 0, reply));
        return;
      case 'pause':
      case 'resume':
        this.steer(encodePlanAction(request.plan, request.action), request, reply);
        return;
      case 'abort':
        this.steer(commandToAbort(state, request.plan), request, reply);
        return;
      case 'drain':
      case 'remove': {
        const decision = planToLeave(state, facts, request.node, request.action);
        const isGranted = 'plan' in decision && !dryRun;
        if (isGranted && request.action === 'remove' && hasRunningDrain(state, request.node))
          this.removeAfterDrain(request.node, request, reply);
        else this.begin(decision, request, replyOrPlanAgain);
        return;
      }
      case 'migrate':
        this.begin(planToMigrate(state, facts, request.group, request.from, request.to), request, reply);
        return;
      case 'split':
      case 'merge':
      case 'moveSlots':
        handleSlotMigration(this.deps, state, request, reply);
        return;
      case 'recover':
        this.recover(state, request, reply);
        return;
      case 'skip':
        this.skip(state, request, reply);
        return;
      case 'rebalance':
        this.begin(planToRebalance(state, facts), request, replyOrPlanAgain);
    }
  }

  /** Aborts the node's drain, and then plans its removal. A node can't have a drain plan and a removal plan at once. */
  private removeAfterDrain(node: NodeId, request: ManageRequest, reply: ManageReply): void {
    const { coordination } = this.deps;
    coordination.propose(encodeAdmit(node), (rejection) => {
      const state = coordination.state();
      if (rejection !== null) reply(rejection, null);
      else if (state !== null) this.manageHere(state, request, reply);
      else {
        const message = `the drain of node ${node} was aborted, but the coordinator changed before the removal was planned; try again`;
        reply({ code: 'OUTCOME_UNKNOWN', message }, null);
      }
    });
  }

  /**
   * Plans a group's recovery. It first queries all of the group's replicas, even those on nodes that appear to be down.
   */
  private recover(
    state: MetaState,
    request: Extract<ManageRequest, { action: 'recover' }>,
    reply: ManageReply,
  ): void {
    const { view, ports, coordination } = this.deps;
    const { group, replica } = request;
    const running = recoveryFrom(state, group, replica);
    if (running !== null) {
      this.reply(null, running.id, reply);
      return;
    }
    const nodes = view
      .replicasOf(group)
      .flatMap(({ node }) => view.state.nodes.filter(({ id }) => id === node));
    surveyReplicas(ports.controlClient, group, nodes, (reportOf) => {
      const stateNow = coordination.state();
      if (stateNow === null) reply(NOT_COORDINATOR, null);
      else this.begin(planToRecover(stateNow, group, replica, reportOf), request, reply);
    });
  }

  /**
   * Makes a shard skip a request that threw an exception when it was applied, which halted the shard's replicas. This
   * first queries the replicas. The meta group rejects the skip if the map version has changed since `state` was read.
   */
  private skip(
    state: MetaState,
    request: Extract<ManageRequest, { action: 'skip' }>,
    reply: ManageReply,
  ): void {
    const { ports, coordination } = this.deps;
    const homes = membersOf(state, request.group)?.replicas.map(({ node }) => node) ?? [];
    const nodes = state.nodes.filter(({ id }) => homes.includes(id));
    surveyReplicas(ports.controlClient, request.group, nodes, (reportOf) => {
      const decision = decideSkip(state, request, reportOf);
      if ('rejection' in decision) return reply(decision.rejection, null);
      const response = { plan: null, problems: [], losses: decision.losses };
      if (request.dryRun || decision.request === null) return reply(null, response);
      coordination.propose(encodeSkipRequest(state.mapVersion, decision.request), (rejection) =>
        reply(rejection, rejection === null ? response : null),
      );
    });
  }

  private begin(decision: PlanDecision, request: ManageRequest, reply: ManageReply): void {
    if ('rejection' in decision) return reply(decision.rejection, null);
    const { host, ports, coordination } = this.deps;
    const { plan, problems = [], losses = [] } = decision;
    if (plan === null || request.dryRun) {
      const { bytesPerSecond } = host.snapshotTraffic;
      const draft = plan === null ? null : describeDraft(plan, { ...this.deps, bytesPerSecond });
      reply(null, { plan: draft, problems, ...(losses.length > 0 ? { losses } : {}) });
      return;
    }
    coordination.coordinator.begin(plan, (rejection, planId) => {
      const fields = {
        correlationId: correlationIdOf(request),
        plan: planId,
        kind: plan.kind,
        moves: plan.moves.length,
      };
      if (rejection === null) ports.logger.child({ component: 'coordinator' }).info('plan started', fields);
      this.reply(rejection, planId, reply, problems);
    });
  }

  /** Pauses, resumes or aborts a plan. `command` is null if the plan doesn't need to change. */
  private steer(
    command: Uint8Array | null,
    { plan, dryRun }: { readonly plan: number; readonly dryRun: boolean },
    reply: ManageReply,
  ): void {
    if (dryRun) reply(null, { plan: null, problems: [] });
    else if (command === null) this.reply(null, plan, reply);
    else this.deps.coordination.propose(command, (rejection) => this.reply(rejection, plan, reply));
  }

  private reply(
    rejection: Rejection | null,
    planId: number,
    reply: ManageReply,
    problems: readonly string[] = [],
  ): void {
    if (rejection !== null) return reply(rejection, null);
    const { coordination } = this.deps;
    const state = coordination.state();
    const plan = state?.plans.find(({ id }) => id === planId);
    reply(null, {
      plan: state && plan ? describePlan(state, plan, coordination.coordinator) : null,
      problems,
    });
  }
}

// ---- cluster description ----------------------------------------------------------------------------------------
//
// Describes the cluster to administrators, combining the meta group's state with the coordinator's observations. Pure.

interface Progress {
  readonly sentBytes: number;
  readonly totalBytes: number;
  readonly entriesBehind: number;
  readonly bytesPerSecond: number;
  readonly leftMs: number;
}

export interface Observations {
  /** The node that coordinates the cluster. */
  readonly nodeId: NodeId;
  readonly leaderOf: (group: GroupId) => NodeId;
  readonly isAlive: (node: NodeId) => boolean;
  readonly canReach: (witness: NodeId, node: NodeId) => boolean;
  readonly wallMs: WallMs;
  readonly coordinator: Coordinator;
}

function describeCluster(state: MetaState, seen: Observations): ClusterResponse {
  const meta = describeShard({ id: META_GROUP, firstSlot: 0, lastSlot: 0, ...state.metaGroup }, seen);
  const positionOf = (shard: MetaShard): number => (hasSlots(shard) ? shard.firstSlot : SLOT_COUNT);
  const sorted = [...state.shards].sort((a, b) => positionOf(a) - positionOf(b));
  const shards = [meta, ...sorted.map((shard) => describeShard(shard, seen))];
  return {
    clusterId: state.clusterId,
    clusterVersion: state.clusterVersion,
    mapVersion: state.mapVersion,
    coordinator: seen.nodeId,
    replicas: wantedReplicas(state),
    nodes: describeNodes(state, shards, seen),
    shards,
    plans: state.plans.map((plan) => describePlan(state, plan, seen.coordinator)),
    backup: backupStatusOf(state, seen.wallMs),
    restore: restoreOf(state) ?? undefined,
    readOnly: readOnlyReasonOf(state),
    copiedUpToMs: clusterSettingsOf(state).copiedUpToMs,
  };
}

function describeNodes(state: MetaState, shards: readonly ShardInfo[], seen: Observations): NodeInfo[] {
  const replicas = new Map<NodeId, number>();
  const leaders = new Map<NodeId, number>();
  for (const shard of shards) {
    for (const { node } of shard.replicas) replicas.set(node, (replicas.get(node) ?? 0) + 1);
    leaders.set(shard.leader, (leaders.get(shard.leader) ?? 0) + 1);
  }
  const members = state.nodes.filter((node) => node.state !== 'removed').map(({ id }) => id);
  const witnesses = members.filter(seen.isAlive);
  const flapping = flappingNodes(state.plans, seen.wallMs);
  return state.nodes.map((node) => {
    const profile = state.profiles.find((known) => known.node === node.id);
    return {
      id: node.id,
      state: stateOf(node, replicas.get(node.id) ?? 0),
      isAlive: node.state !== 'removed' && seen.isAlive(node.id),
      unreachableFrom: members.includes(node.id)
        ? witnesses.filter((witness) => witness !== node.id && !seen.canReach(witness, node.id))
        : [],
      isFlapping: flapping.includes(node.id),
      addresses: node.addresses,
      labels: profile?.labels ?? [],
      weight: (profile?.weight ?? 100) / 100,
      bootNumber: profile?.bootNumber ?? 0,
      versions: node.versions,
      replicas: replicas.get(node.id) ?? 0,
      leaders: leaders.get(node.id) ?? 0,
    };
  });
}

function stateOf({ state }: MetaNode, replicas: number): string {
  return state === 'draining' && replicas === 0 ? 'drained' : state;
}

function describeShard(
  shard: GroupMembers & { readonly id: GroupId; readonly firstSlot: number; readonly lastSlot: number },
  { leaderOf }: Observations,
): ShardInfo {
  const { id, firstSlot, lastSlot, configurationVersion, replicas } = shard;
  return { id, firstSlot, lastSlot, configurationVersion, replicas, leader: leaderOf(id) };
}

function describePlan(
  state: MetaState,
  { slotMigration, ...plan }: Plan,
  coordinator: Coordinator,
): PlanInfo {
  const moves = plan.moves.map((move, index) =>
    describeMove(move, coordinator.driver.progressOf(plan.id, index)),
  );
  if (slotMigration === undefined) return { ...plan, moves };
  return {
    ...plan,
    moves,
    slotMigration: describeSlotMigration(state, { ...plan, slotMigration }, coordinator),
  };
}

function describeMove(move: Move, progress: Progress | null): MoveInfo {
  const { group, add, drop, phase, note, sinceMs } = move;
  return {
    group,
    add,
    drop,
    phase,
    note,
    sinceMs,
    totalBytes: progress?.totalBytes ?? 0,
    sentBytes: progress?.sentBytes ?? 0,
    entriesBehind: progress?.entriesBehind ?? 0,
    bytesPerSecond: Math.round(progress?.bytesPerSecond ?? 0),
    leftMs: progress?.leftMs ?? 0,
  };
}

/** The inputs for estimating how long moves take. */
export interface Traffic {
  readonly bytesOf: (group: GroupId) => number;
  readonly leaderOf: (group: GroupId) => NodeId;
  /**
   * A node's bandwidth limit for sending and for receiving. The coordinator assumes that all nodes have the same limit
   * as its own node.
   */
  readonly bytesPerSecond: number;
}

/**
 * Describes a plan that hasn't started: its moves, their sizes, and when each move would finish if the moves ran one
 * after another at the nodes' bandwidth limit.
 */
function describeDraft(plan: NewPlan, { bytesOf, leaderOf, bytesPerSecond }: Traffic): PlanInfo {
  const sent = new Map<NodeId, number>();
  const received = new Map<NodeId, number>();
  const moves = plan.moves.map(({ group, add, drop }): MoveInfo => {
    // A recovery transfers no data, because the shard continues from an existing replica.
    const bytes = plan.kind === 'recover' ? 0 : bytesOf(group);
    const totalBytes = add.length * bytes;
    const passed = [
      addTo(sent, leaderOf(group), totalBytes),
      ...add.map(({ node }) => addTo(received, node, bytes)),
    ];
    const leftMs = totalBytes === 0 ? 0 : Math.round((Math.max(...passed) / bytesPerSecond) * 1000);
    const move: Move = { group, add, drop, staysLearner: false, phase: 'planned', note: '', sinceMs: 0 };
    return { ...describeMove(move, null), totalBytes, leftMs };
  });
  const { kind, node, note } = plan;
  return { id: 0, kind, state: 'running', node, note, begunMs: 0, endedMs: 0, moves };
}

/** Returns the new sum. */
function addTo(sums: Map<NodeId, number>, node: NodeId, bytes: number): number {
  const sum = (sums.get(node) ?? 0) + bytes;
  sums.set(node, sum);
  return sum;
}

/**
 * Why the cluster is read-only, or '' if it isn't. If data is being copied into it, the text also has the first
 * copy's progress, or anything that is reported as missing.
 */
function readOnlyReasonOf(state: MetaState): string {
  const { readOnly } = clusterSettingsOf(state);
  const problems = state.settings.find(({ name }) => name === 'readOnly.problems')?.value ?? 'off';
  if (readOnly === null) return '';
  return readOnly.writer === 0 || problems === 'off'
    ? readOnly.reason
    : `${readOnly.reason}; incomplete: ${problems}`;
}

/**
 * Answers administrators' calls about the cluster: `cluster` describes it, `manage` changes which nodes and replicas it has. The node
 * that coordinates the cluster answers; every other node passes the call on to it.
 */
import { correlationIdOf, META_GROUP, type GroupId, type NodeId } from '../../base/index.js';
import {
  commandToAbort,
  decideSkip,
  hasRunningDrain,
  planToLeave,
  planToMigrate,
  planToRebalance,
  planToRecover,
  type PlanDecision,
  type Refusal,
} from '../../coordinator/index.js';
import type { Host } from '../../host/index.js';
import {
  encodeAdmit,
  encodePlanAction,
  encodeSkipRequest,
  membersOf,
  recoveryFrom,
  type MetaState,
} from '../../meta/index.js';
import type { ClusterResponse, ControlMethods, ManageRequest } from '../../ports/index.js';
import type { NodePorts } from '../api.js';
import type { ClusterView } from '../cluster/cluster-view.js';
import type { MemberLiveness } from '../cluster/member-liveness.js';
import type { Answered, NodeCalls } from '../cluster/node-calls.js';
import { surveyReplicas } from '../cluster/replica-survey.js';
import { describeCluster, describeDraft, describePlan } from './cluster-description.js';
import { NOT_COORDINATOR, type Coordination } from './coordination.js';

/** A plan is committed, or refused, within this time. What the plan does comes later. */
const CALL_MS = 10_000;

type ManageReply = Answered<'manage'>;

export interface AdministrationDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'snapshotTraffic'>;
  readonly view: ClusterView;
  readonly ports: Pick<NodePorts, 'clock' | 'controlClient' | 'logger'>;
  readonly calls: NodeCalls;
  readonly liveness: Pick<MemberLiveness, 'isAlive'>;
  readonly coordination: Coordination;
  readonly leaderOf: (group: GroupId) => NodeId;
  /** The memory that a shard's items take, as its leader reported it; 0 when it has not. */
  readonly bytesOf: (group: GroupId) => number;
  /** Groups that have had no leader with a majority for some seconds. */
  readonly unserved: () => readonly GroupId[];
}

export class Administration {
  constructor(private readonly deps: AdministrationDeps) {}

  cluster(request: ControlMethods['cluster']['request'], reply: Answered<'cluster'>): void {
    const state = this.deps.coordination.state();
    const here =
      state === null ? null : (done: Answered<'cluster'>): void => done(null, this.describe(state));
    const call = { group: META_GROUP, method: 'cluster', request, deadlineMs: CALL_MS, here } as const;
    this.deps.calls.askLeader(call, reply);
  }

  manage(request: ManageRequest, reply: ManageReply): void {
    const state = this.deps.coordination.state();
    const here = state === null ? null : (done: ManageReply): void => this.manageHere(state, request, done);
    const call = { group: META_GROUP, method: 'manage', request, deadlineMs: CALL_MS, here } as const;
    this.deps.calls.askLeader(call, reply);
  }

  private describe(state: MetaState): ClusterResponse {
    const { nodeId, view, ports, liveness, coordination } = this.deps;
    const unserved = new Set(this.deps.unserved());
    return describeCluster(state, {
      nodeId,
      leaderOf: (group) => (unserved.has(group) ? 0 : this.deps.leaderOf(group)),
      isAlive: (node) => liveness.isAlive(node),
      hears: (witness, node) => view.reachability.hears(witness, node),
      progressOf: (plan, move) => coordination.coordinator.driver.progressOf(plan, move),
      wallMs: ports.clock.wallMs(),
    });
  }

  private manageHere(state: MetaState, request: ManageRequest, reply: ManageReply): void {
    const { ports, coordination } = this.deps;
    const facts = coordination.coordinator.factsAt(ports.clock.monoMs());
    const { dryRun } = request;
    switch (request.action) {
      case 'admit':
      case 'undrain':
        if (dryRun) reply(null, { plan: null, problems: [] });
        // The result has the id of the node, and not of a plan.
        else coordination.propose(encodeAdmit(request.node), (refusal) => this.answer(refusal, 0, reply));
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
        else this.begin(decision, request, reply);
        return;
      }
      case 'migrate':
        this.begin(planToMigrate(state, facts, request.group, request.from, request.to), request, reply);
        return;
      case 'recover':
        this.recover(state, request, reply);
        return;
      case 'skip':
        this.skip(state, request, reply);
        return;
      case 'rebalance':
        this.begin(planToRebalance(state, facts), request, reply);
    }
  }

  /** A node has one plan to leave at most: the drain is aborted first, then the removal is planned. */
  private removeAfterDrain(node: NodeId, request: ManageRequest, reply: ManageReply): void {
    const { coordination } = this.deps;
    coordination.propose(encodeAdmit(node), (refusal) => {
      const state = coordination.state();
      if (refusal !== null) reply(refusal, null);
      else if (state !== null) this.manageHere(state, request, reply);
      else {
        const message = `the drain of node ${node} was aborted, and then another node began to coordinate`;
        reply({ code: 'OUTCOME_UNKNOWN', message }, null);
      }
    });
  }

  /** Asks all replicas of the group anew, also those on nodes that seem to be down. */
  private recover(
    state: MetaState,
    request: Extract<ManageRequest, { action: 'recover' }>,
    reply: ManageReply,
  ): void {
    const { view, ports, coordination } = this.deps;
    const { group, replica } = request;
    const running = recoveryFrom(state, group, replica);
    if (running !== null) {
      this.answer(null, running.id, reply);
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

  /** The meta group rejects the command if its state is no longer `state`, which is older than the reports. */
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
      if ('refusal' in decision) return reply(decision.refusal, null);
      const response = { plan: null, problems: [], losses: decision.losses };
      if (request.dryRun || decision.request === null) return reply(null, response);
      coordination.propose(encodeSkipRequest(state.mapVersion, decision.request), (refusal) =>
        reply(refusal, refusal === null ? response : null),
      );
    });
  }

  private begin(decision: PlanDecision, request: ManageRequest, reply: ManageReply): void {
    if ('refusal' in decision) {
      reply(decision.refusal, null);
      return;
    }
    const { host, ports, coordination } = this.deps;
    const { plan, problems = [], losses = [] } = decision;
    if (plan === null || request.dryRun) {
      const { bytesPerSecond } = host.snapshotTraffic;
      const draft = plan === null ? null : describeDraft(plan, { ...this.deps, bytesPerSecond });
      reply(null, { plan: draft, problems, ...(losses.length > 0 ? { losses } : {}) });
      return;
    }
    coordination.coordinator.begin(plan, (refusal, planId) => {
      const fields = {
        correlationId: correlationIdOf(request),
        plan: planId,
        kind: plan.kind,
        moves: plan.moves.length,
      };
      if (refusal === null) ports.logger.child({ component: 'coordinator' }).info('plan begun', fields);
      this.answer(refusal, planId, reply, problems);
    });
  }

  /** `command`: null when the plan needs none. */
  private steer(
    command: Uint8Array | null,
    { plan, dryRun }: { readonly plan: number; readonly dryRun: boolean },
    reply: ManageReply,
  ): void {
    if (dryRun) reply(null, { plan: null, problems: [] });
    else if (command === null) this.answer(null, plan, reply);
    else this.deps.coordination.propose(command, (refusal) => this.answer(refusal, plan, reply));
  }

  private answer(
    refusal: Refusal | null,
    planId: number,
    reply: ManageReply,
    problems: readonly string[] = [],
  ): void {
    if (refusal !== null) {
      reply(refusal, null);
      return;
    }
    const { coordination } = this.deps;
    const plan = coordination.state()?.plans.find(({ id }) => id === planId);
    const { driver } = coordination.coordinator;
    const progressOf = (id: number, move: number) => driver.progressOf(id, move);
    reply(null, { plan: plan === undefined ? null : describePlan(plan, progressOf), problems });
  }
}

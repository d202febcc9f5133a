/**
 * `node drain --all-except` and `node remove --all-except`, which an orchestrator runs when it scales a cluster down
 * (docs/design/cluster.md#orchestrators). Each step is derived from the cluster's current state, so the command can be
 * interrupted and repeated at any point.
 */
import { count, machineOf, QuorateError, type NodeId } from '../../foundation/base/index.js';
import { Interrupt, orFailure } from '../../operations/cluster.js';
import { isMoveFinished, isOver, planName } from '../../operations/plans.js';
import { mayRetry } from '../../operations/retries.js';
import type { ClusterResponse, NodeInfo, PlanInfo } from '../../foundation/ports/index.js';
import { splitAddress } from '../../foundation/settings/index.js';
import type { CommandRun } from './command-run.js';
import { clusterIdAtEndpoints } from './membership-probe.js';
import { SILENCE_MS_MAX } from './plans.js';

const POLL_MS = 500;
const CALL_MS = 15_000;
/** How many times a node's drain or removal is requested again after a rejection. */
const REJECTIONS_MAX = 3;
const DONE = { drain: 'drained', remove: 'removed' } as const;

export type LeaveAction = keyof typeof DONE;

export interface NodeSelection {
  readonly action: LeaveAction;
  /** The hosts whose nodes stay, in lowercase. */
  readonly hosts: readonly string[];
  /** Whether to put drained nodes on those hosts back into service. */
  readonly undrains: boolean;
  readonly dryRun: boolean;
}

interface Selected {
  readonly leaving: readonly NodeInfo[];
  readonly returning: readonly NodeInfo[];
}

export async function leaveAllExcept(run: CommandRun, selection: NodeSelection): Promise<void> {
  const { action, dryRun } = selection;
  const waiter = new Waiter(run);
  const cluster = await waiter.until(async () =>
    (await clusterIdAtEndpoints(run)) === '' ? 'none' : readCluster(run),
  );
  const { leaving, returning } =
    cluster === 'none' ? { leaving: [], returning: [] } : select(cluster, selection);
  if (!dryRun) {
    if (leaving.length > 0) await run.confirm(`${leaving.map(nameOf).join(', ')} will be ${DONE[action]}`);
    const request = { action: 'undrain', dryRun: false, forwarded: false } as const;
    for (const { id } of returning)
      await waiter.until(() => run.call('manage', { ...request, node: id }, CALL_MS));
    const plans = new NodePlans(run, action, leaving);
    if (leaving.length > 0) await waiter.until(() => plans.step());
  }
  const verb = dryRun ? 'would be' : 'is';
  const nothing = cluster === 'none' ? 'there is no cluster yet' : 'all nodes are on the listed hosts';
  run.print({ nodes: leaving.map(({ id }) => id), undrained: returning.map(({ id }) => id) }, [
    ...returning.map((node) => `${nameOf(node)} ${verb} back in service`),
    ...leaving.map((node) => `${nameOf(node)} ${verb} ${DONE[action]}`),
    ...(leaving.length === 0 ? [`nothing to ${action}: ${nothing}`] : []),
  ]);
}

function select(cluster: ClusterResponse, { hosts, undrains }: NodeSelection): Selected {
  const members = cluster.nodes.filter(({ state }) => state !== 'removed');
  const leaving = members.filter((node) => !hosts.includes(hostOf(node)));
  const staying = members.filter((node) => !leaving.includes(node));
  const returning = staying.filter(
    ({ id, state }) =>
      undrains &&
      (state === 'draining' || state === 'drained') &&
      openPlan(cluster, 'remove', id) === undefined,
  );
  if (leaving.length === 0) return { leaving, returning };
  // Reject hosts that have no node. Otherwise a typo in a host name would drain or remove a node that should stay.
  const unknown = hosts.filter((host) => !members.some((node) => hostOf(node) === host));
  if (unknown.length > 0) {
    const known = [...new Set(members.map(hostOf))].join(', ');
    throw new QuorateError(
      'REJECTED',
      `no node advertises ${unknown.join(', ')}; the nodes' hosts are ${known}`,
      {
        next: 'nothing was changed; fix the hosts in --all-except, or wait until each has a node in the cluster',
      },
    );
  }
  // A node and its replacement have the same address, and count once.
  const serving = staying.filter((node) => node.state === 'up' || returning.includes(node));
  const left = new Set(serving.map(({ labels, addresses }) => machineOf(labels, addresses.peer))).size;
  if (left < cluster.replicas) {
    const what = `only ${count(left, 'node')} would remain in service, but each shard needs ${count(cluster.replicas, 'replica')}`;
    throw new QuorateError('REJECTED', what, {
      next: 'nothing was changed; keep more nodes, or lower the replicas setting first',
    });
  }
  return { leaving, returning };
}

/** Drains or removes several nodes at the same time. */
class NodePlans {
  /** The ids of the plans that this command started or found running. */
  private readonly plans = new Set<number>();
  private readonly rejections = new Map<NodeId, number>();
  private lastNote = '';

  constructor(
    private readonly run: CommandRun,
    private readonly action: LeaveAction,
    private readonly nodes: readonly NodeInfo[],
  ) {}

  /** Starts the missing plans. Returns true once all nodes are done, and null until then. */
  async step(): Promise<true | null> {
    const { run, action } = this;
    const cluster = await readCluster(run);
    const aborted = cluster.plans.find(
      ({ id, state }) => this.plans.has(id) && (state === 'aborting' || state === 'aborted'),
    );
    if (aborted !== undefined)
      throw new QuorateError('REJECTED', `${planName(aborted)} was aborted`, { next: SEE_PLANS });
    // A node that is no longer listed is done, because the cluster drops a node only once it has no replicas.
    const pending = cluster.nodes.filter(
      (node) => this.nodes.some(({ id }) => id === node.id) && !this.isDone(cluster, node),
    );
    for (const { id } of pending) {
      const running = openPlan(cluster, 'remove', id) ?? openPlan(cluster, action, id);
      // While the node's aborted plan is being rolled back, the cluster rejects a new one.
      if (running?.state === 'aborting') continue;
      const plan = running ?? (await this.begin(id));
      if (plan !== null) this.plans.add(plan.id);
    }
    if (pending.length === 0) return true;
    this.note(cluster, pending);
    return null;
  }

  /** Requests the node's drain or removal, and returns the plan. Returns null if the request should be repeated. */
  private async begin(node: NodeId): Promise<PlanInfo | null> {
    const request = { action: this.action, node, dryRun: false, forwarded: false };
    const response = await orFailure(this.run.call('manage', request, CALL_MS));
    if (!QuorateError.is(response)) return response.plan;
    // A rejection may be temporary: the coordinator may have just started a plan of its own, or just dropped the node
    // from the member list.
    const isRejected = response.code === 'REJECTED' || response.code === 'INVALID_ARGUMENT';
    const rejections = (this.rejections.get(node) ?? 0) + 1;
    if (!isRejected || rejections > REJECTIONS_MAX) throw response;
    this.rejections.set(node, rejections);
    return null;
  }

  private isDone({ plans }: ClusterResponse, { id, state }: NodeInfo): boolean {
    if (state === 'removed' || this.action === 'remove') return state === 'removed';
    // A move that was planned before this node's drain began may still bring it a replica.
    const isTarget = plans.some(({ moves }) =>
      moves.some(({ phase, add }) => !isMoveFinished(phase) && add.some(({ node }) => node === id)),
    );
    return state === 'drained' && !isTarget;
  }

  private note({ nodes }: ClusterResponse, pending: readonly NodeInfo[]): void {
    const down = nodes.filter(({ state, isAlive }) => state !== 'removed' && !isAlive);
    const note = [
      ...pending.map(({ id, replicas }) => `node ${id} has ${count(replicas, 'replica')} left`),
      ...down.map(({ id }) => `node ${id} is down`),
    ].join(', ');
    if (note !== this.lastNote) this.run.printNote(note);
    this.lastNote = note;
  }
}

const SEE_PLANS = '`quorate plan list` shows the plans; run this command again to continue';

/** Repeats steps through elections and restarts, within the command's `--timeout`. */
class Waiter {
  private readonly beganMs: number;
  /** When the cluster last responded. */
  private respondedMs = -Infinity;

  constructor(private readonly run: CommandRun) {
    this.beganMs = run.deps.tty.monoMs();
  }

  /** Repeats `step` until it returns a value other than null. */
  async until<T>(step: () => Promise<T | null>): Promise<T> {
    const { tty } = this.run.deps;
    const { timeout } = this.run.options;
    const interrupt = new Interrupt(tty);
    try {
      for (;;) {
        const result = await orFailure(step());
        const nowMs = tty.monoMs();
        const isLate = timeout !== undefined && nowMs - this.beganMs > timeout;
        if (QuorateError.is(result)) {
          const isSilent = timeout === undefined && nowMs - this.respondedMs > SILENCE_MS_MAX;
          // A server that is joining the cluster reports that it isn't initialized.
          if (!mayRetry(result) || isLate || isSilent) throw result;
        } else {
          this.respondedMs = nowMs;
          if (result !== null) return result;
          if (isLate) throw stoppedWaiting(`not finished within ${timeout / 1000} s`);
        }
        await Promise.race([tty.sleep(POLL_MS), interrupt.fired]);
        if (interrupt.hasFired) throw stoppedWaiting('interrupted');
      }
    } finally {
      interrupt.dispose();
    }
  }
}

function stoppedWaiting(why: string): QuorateError {
  const what = `${why}: any plans that were started continue in the background`;
  return new QuorateError('OUTCOME_UNKNOWN', what, { next: SEE_PLANS });
}

function readCluster(run: CommandRun): Promise<ClusterResponse> {
  return run.describe({ forwarded: false }, CALL_MS);
}

function openPlan({ plans }: ClusterResponse, kind: LeaveAction, node: NodeId): PlanInfo | undefined {
  return plans.find((plan) => plan.kind === kind && plan.node === node && !isOver(plan));
}

function hostOf({ addresses }: NodeInfo): string {
  return splitAddress(addresses.grpc).host.toLowerCase();
}

function nameOf({ id, addresses }: NodeInfo): string {
  return `node ${id} (${addresses.grpc})`;
}

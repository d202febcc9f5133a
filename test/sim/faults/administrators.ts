/**
 * Simulated operators who work on the cluster during faults. They drain and undrain nodes, move shards manually, pause,
 * resume and abort plans, and request rebalancing. Many requests are rejected, which is expected. At the end they leave
 * no node draining and no plan paused, so that the cluster can settle.
 */
import type { NodeId, Prng } from '../../../src/foundation/base/index.js';
import type { AdminRequest, ManageRequest } from '../../../src/foundation/ports/index.js';
import type { FaultWorld } from './fault-world.js';
import type { Machine } from '../world/cluster.js';
import { WORLD } from '../world/loop.js';

const AGAIN_MS = 300;
/** Plans are numbered from 1, so a low number is likely to be a current or recent plan. */
const PLANS = 12;

type AdminAction = Omit<ManageRequest, 'dryRun' | 'forwarded'>;

export class Administrators {
  private readonly drained = new Set<NodeId>();
  private readonly paused = new Set<number>();
  private isResting = false;

  constructor(private readonly world: FaultWorld) {}

  act(prng: Prng): void {
    const { cluster } = this.world;
    const machine = this.anyone(prng);
    if (machine === null) return;
    const nodes = cluster.machines.map(({ nodeId }) => nodeId).filter((id) => id > 0);
    const node = prng.pick(nodes);
    const plan = prng.between(1, PLANS);
    const adminActions: AdminAction[] = [
      { action: 'drain', node },
      { action: 'undrain', node },
      { action: 'rebalance' },
      { action: 'pause', plan },
      { action: 'resume', plan },
      { action: 'abort', plan },
    ] as AdminAction[];
    const adminAction = (prng.chance(0.5) ? this.move(prng, nodes) : null) ?? prng.pick(adminActions);
    this.begin(machine, adminAction);
  }

  /** Sends the request to a random node, and ignores the outcome. */
  request(prng: Prng, adminAction: AdminRequest): void {
    const machine = this.anyone(prng);
    if (machine === null) this.remember(adminAction);
    else this.begin(machine, adminAction);
  }

  /** A request that is still waiting for a coordinator can overtake the one that undoes it, so it is undone again. */
  private begin(machine: Machine, adminAction: AdminAction): void {
    this.remember(adminAction);
    this.ask(machine, adminAction, () => {
      if (!this.isResting) return;
      this.remember(adminAction);
      this.rest();
    });
  }

  private remember(adminAction: AdminAction): void {
    const request = adminAction as AdminRequest;
    if (request.action === 'drain') this.drained.add(request.node);
    if (request.action === 'pause') this.paused.add(request.plan);
  }

  /**
   * Picks a move of an existing replica to a node that has no replica of that shard. Returns null if there is no such
   * move.
   */
  private move(prng: Prng, nodes: readonly NodeId[]): AdminAction | null {
    const { cluster } = this.world;
    const group = prng.pick(cluster.shardIds);
    const replicas = cluster.machines.flatMap((machine) => cluster.status(machine)?.replicas ?? []);
    const homes = replicas.find((replica) => replica.group === group && replica.role === 'leader')
      ?.configuration.homes;
    const holders = homes?.map(({ node }) => node) ?? [];
    const others = nodes.filter((id) => !holders.includes(id));
    if (holders.length === 0 || others.length === 0) return null;
    return { action: 'migrate', group, from: prng.pick(holders), to: prng.pick(others) } as AdminAction;
  }

  /** Removes a node permanently. Calls `rejected` if the request is rejected or its outcome is unknown. */
  remove(prng: Prng, node: NodeId, rejected: () => void): void {
    const machine = this.anyone(prng);
    if (machine === null) rejected();
    else
      this.ask(machine, { action: 'remove', node } as AdminAction, (code) =>
        code === null ? undefined : rejected(),
      );
  }

  /** Retries until every drained node is back in service and every paused plan has resumed. */
  rest(): void {
    this.isResting = true;
    for (const node of this.drained) this.retryUntilDone({ action: 'undrain', node } as AdminAction);
    for (const plan of this.paused) this.retryUntilDone({ action: 'resume', plan } as AdminAction);
    this.drained.clear();
    this.paused.clear();
  }

  private retryUntilDone(adminAction: AdminAction): void {
    const { cluster, loop } = this.world;
    const machine = cluster.machines.find(({ life }) => life !== null);
    const again = (): void => void loop.schedule(WORLD, AGAIN_MS, () => this.retryUntilDone(adminAction));
    if (machine === undefined) again();
    else
      this.ask(machine, adminAction, (code) => {
        // Requests for a finished or unknown plan are always rejected.
        if (code !== null && code !== 'REJECTED' && code !== 'INVALID_ARGUMENT') again();
      });
  }

  private ask(machine: Machine, adminAction: AdminAction, done: (code: string | null) => void): void {
    const request = { ...adminAction, dryRun: false, forwarded: false } as ManageRequest;
    this.world.cluster.call(machine, 'manage', request, (failure) => done(failure?.code ?? null));
  }

  private anyone(prng: Prng): Machine | null {
    const up = this.world.cluster.machines.filter(({ life }) => life !== null);
    return up.length === 0 ? null : prng.pick(up);
  }
}

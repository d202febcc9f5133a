/**
 * People at work on the cluster while everything else goes wrong: they drain nodes and change their minds, move shards by
 * hand, pause, resume and abort plans, ask for even nodes. Many a wish is refused, as things stand: that is an answer.
 * At the end they leave the cluster as one that may come to rest: no node drains, no plan is paused.
 */
import type { NodeId, Prng } from '../../../src/base/index.js';
import type { AdminRequest, ManageRequest } from '../../../src/ports/index.js';
import type { FaultWorld } from './fault-world.js';
import type { Machine } from '../world/cluster.js';
import { WORLD } from '../world/loop.js';

const AGAIN_MS = 300;
/** Plans are numbered from 1: one of the first is what is under way, or was lately. */
const PLANS = 12;

type Wish = Omit<ManageRequest, 'dryRun' | 'forwarded'>;

export class Administrators {
  private readonly drained = new Set<NodeId>();
  private readonly paused = new Set<number>();

  constructor(private readonly world: FaultWorld) {}

  act(prng: Prng): void {
    const { cluster } = this.world;
    const machine = this.anyone(prng);
    if (machine === null) return;
    const nodes = cluster.machines.map(({ nodeId }) => nodeId).filter((id) => id > 0);
    const node = prng.pick(nodes);
    const plan = prng.between(1, PLANS);
    const wishes: Wish[] = [
      { action: 'drain', node },
      { action: 'undrain', node },
      { action: 'rebalance' },
      { action: 'pause', plan },
      { action: 'resume', plan },
      { action: 'abort', plan },
    ] as Wish[];
    const wish = (prng.chance(0.5) ? this.move(prng, nodes) : null) ?? prng.pick(wishes);
    if (wish.action === 'drain') this.drained.add(node);
    if (wish.action === 'pause') this.paused.add(plan);
    this.ask(machine, wish, () => undefined);
  }

  /** Asks any node, whatever comes of it. */
  request(prng: Prng, wish: AdminRequest): void {
    const machine = this.anyone(prng);
    if (wish.action === 'pause') this.paused.add(wish.plan);
    if (machine !== null) this.ask(machine, wish, () => undefined);
  }

  /** Of a replica that there is to a node that has none, as things are just now; null when there is no such. */
  private move(prng: Prng, nodes: readonly NodeId[]): Wish | null {
    const { cluster } = this.world;
    const group = prng.pick(cluster.shardIds);
    const replicas = cluster.machines.flatMap((machine) => cluster.status(machine)?.replicas ?? []);
    const homes = replicas.find((replica) => replica.group === group && replica.role === 'leader')
      ?.configuration.homes;
    const holders = homes?.map(({ node }) => node) ?? [];
    const others = nodes.filter((id) => !holders.includes(id));
    if (holders.length === 0 || others.length === 0) return null;
    return { action: 'migrate', group, from: prng.pick(holders), to: prng.pick(others) } as Wish;
  }

  /** A node is to go for good; `refused` when it isn't to be, or nobody knows. */
  remove(prng: Prng, node: NodeId, refused: () => void): void {
    const machine = this.anyone(prng);
    if (machine === null) refused();
    else
      this.ask(machine, { action: 'remove', node } as Wish, (code) =>
        code === null ? undefined : refused(),
      );
  }

  /** Until each node that was drained is let in again, and each plan that was paused goes on. */
  rest(): void {
    for (const node of this.drained) this.insist({ action: 'undrain', node } as Wish);
    for (const plan of this.paused) this.insist({ action: 'resume', plan } as Wish);
    this.drained.clear();
    this.paused.clear();
  }

  private insist(wish: Wish): void {
    const { cluster, loop } = this.world;
    const machine = cluster.machines.find(({ life }) => life !== null);
    const again = (): void => void loop.schedule(WORLD, AGAIN_MS, () => this.insist(wish));
    if (machine === undefined) again();
    else
      this.ask(machine, wish, (code) => {
        // A plan that is over, or never was, is refused for good.
        if (code !== null && code !== 'REFUSED' && code !== 'INVALID_ARGUMENT') again();
      });
  }

  private ask(machine: Machine, wish: Wish, done: (code: string | null) => void): void {
    const request = { ...wish, dryRun: false, forwarded: false } as ManageRequest;
    this.world.cluster.call(machine, 'manage', request, (failure) => done(failure?.code ?? null));
  }

  private anyone(prng: Prng): Machine | null {
    const up = this.world.cluster.machines.filter(({ life }) => life !== null);
    return up.length === 0 ? null : prng.pick(up);
  }
}

/**
 * No orphan lives past the janitor's period (docs/decisions/0016-coordinator.md):
 *
 *  - a replica, or a checkpoint file, on a node that has no place in its group by group 0's word: the node asks about it every
 *    second, and deletes it
 *  - a learner that no unfinished move and no suspect replica beside it explains: whoever coordinates looks for such from 3 s
 *    after its begin on, waits 5 s, and tries every 5 s
 *
 * Time counts only as long as they can do so without a break: the node, the leader of the group and whoever coordinates run,
 * hear each other, and stay the same. Looked at a few times a second of virtual time.
 */
import type { GroupId, NodeId } from '../../../src/base/index.js';
import { isMoveOver, isPlanOver, membersOf, type MetaState, type Move } from '../../../src/meta/index.js';
import type { NodeStatus } from '../../../src/node/api.js';
import { SafetyViolation } from './checkers.js';
import type { ClusterTruth } from './cluster-truth.js';
import type { Machine, SimCluster } from '../world/cluster.js';
import type { SimLoop } from '../world/loop.js';
import type { SimNetwork } from '../world/network.js';

/** To hear of the group's new members, to ask, and to delete. */
export const REPLICA_MS_MAX = 5_000;
export const LEARNER_MS_MAX = 15_000;
const LOOK_MS = 250;

export interface OrphanWorld {
  readonly loop: Pick<SimLoop, 'now' | 'isPaused'>;
  readonly network: Pick<SimNetwork, 'isCut'>;
  readonly cluster: Pick<SimCluster, 'machines' | 'status' | 'highestGroup'>;
  readonly truth: Pick<ClusterTruth, 'state'>;
}

interface Running {
  readonly machine: Machine;
  readonly status: NodeStatus;
}

interface Orphan {
  /** With all that must stay the same. */
  readonly key: string;
  readonly what: string;
  readonly msMax: number;
}

export class Orphans {
  /** Since when each is there, by key. */
  private since = new Map<string, number>();
  private nextLookMs = 0;

  constructor(private readonly world: OrphanWorld) {}

  /** Throws when one is there for too long; to be called as often as one likes. */
  check(): void {
    if (this.world.loop.now() >= this.nextLookMs) this.look();
  }

  /** One that is there now, in words; null when there is none. */
  missing(): string | null {
    return this.look()[0]?.what ?? null;
  }

  private look(): Orphan[] {
    const nowMs = this.world.loop.now();
    this.nextLookMs = nowMs + LOOK_MS;
    const found = this.find();
    const since = new Map(found.map(({ key }) => [key, this.since.get(key) ?? nowMs]));
    this.since = since;
    for (const { key, what, msMax } of found) {
      if (nowMs - (since.get(key) ?? nowMs) > msMax)
        throw new SafetyViolation(`S8: ${what}, for more than ${msMax} ms (at ${nowMs.toFixed(3)} ms)`);
    }
    return found;
  }

  private find(): Orphan[] {
    const { state } = this.world.truth;
    const running = this.running();
    const coordinators = running.filter(({ status }) => leads(status, 0));
    const [coordinator] = coordinators;
    if (state === null || coordinator === undefined || coordinators.length > 1) return [];
    const near = running.filter((one) => this.hear(one.machine, coordinator.machine));
    const orphans: Orphan[] = [];
    for (let group = 0; group <= this.world.cluster.highestGroup; group++) {
      const leader = near.find(({ status }) => leads(status, group));
      if (leader === undefined) continue;
      const lives = [coordinator, leader].map(({ machine }) => `${machine.name}/${machine.lives}`).join(' ');
      const others = near.filter(({ machine }) => this.hear(machine, leader.machine));
      for (const orphan of [
        ...others.flatMap((one) => whatIsHomeless(state, one, group)),
        ...whatIsUnexplained(state, group),
      ])
        orphans.push({ ...orphan, key: `${lives} ${orphan.key}` });
    }
    return orphans;
  }

  /** Nodes that are at work, and know of a leader for every group. */
  private running(): Running[] {
    const { cluster, loop } = this.world;
    return cluster.machines.flatMap((machine) => {
      if (machine.life === null || loop.isPaused(machine.life.owner)) return [];
      const status = cluster.status(machine);
      return status?.ready === true ? [{ machine, status }] : [];
    });
  }

  private hear(a: Machine, b: Machine): boolean {
    const { network } = this.world;
    return !network.isCut(a.nodeId, b.nodeId) && !network.isCut(b.nodeId, a.nodeId);
  }
}

function leads({ replicas }: NodeStatus, group: GroupId): boolean {
  return replicas.some((replica) => replica.group === group && replica.role === 'leader');
}

/** What the node has of the group, and should not have. */
function whatIsHomeless(state: MetaState, { machine, status }: Running, group: GroupId): Orphan[] {
  const node = machine.nodeId;
  const seats = [...(membersOf(state, group)?.replicas ?? []), ...(openMove(state, group)?.add ?? [])];
  const here = seats.filter((seat) => seat.node === node);
  const replica = status.replicas.find((one) => one.group === group);
  const key = `${node}/${machine.lives}/${group}`;
  if (replica === undefined) {
    if (here.length > 0 || machine.disk.names(`/data/checkpoints/g${group}`).length === 0) return [];
    return [orphan(`${key} files`, `${machine.name} keeps checkpoints of group ${group}`, REPLICA_MS_MAX)];
  }
  if (here.some((seat) => seat.replica === replica.replica)) return [];
  const what = `${machine.name} has replica ${replica.replica} of group ${group}, which is no member`;
  return [orphan(`${key}/${replica.replica}`, what, REPLICA_MS_MAX)];
}

/** Learners of a shard that nobody needs. Group 0's own are the planner's affair: with two nodes one stays. */
function whatIsUnexplained(state: MetaState, group: GroupId): Orphan[] {
  const shard = state.shards.find(({ id }) => id === group);
  if (shard === undefined || openMove(state, group) !== null) return [];
  const { replicas, configurationVersion } = shard;
  return replicas
    .filter(({ isLearner, node }) => isLearner && !isShared(node, replicas))
    .map(({ replica, node }) => {
      const what = `replica ${replica} of group ${group} on node ${node} is a learner of no plan`;
      return orphan(`${group}/${configurationVersion}/${replica}`, what, LEARNER_MS_MAX);
    });
}

/** A suspect replica and its successor stand on one node for a while. */
function isShared(node: NodeId, replicas: readonly { readonly node: NodeId }[]): boolean {
  return replicas.filter((replica) => replica.node === node).length > 1;
}

function openMove(state: MetaState, group: GroupId): Move | null {
  const moves = state.plans.filter((plan) => !isPlanOver(plan)).flatMap((plan) => plan.moves);
  return moves.find((move) => move.group === group && !isMoveOver(move)) ?? null;
}

function orphan(key: string, what: string, msMax: number): Orphan {
  return { key, what, msMax };
}

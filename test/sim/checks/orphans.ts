/**
 * Checks that no orphan outlives the janitor's period (docs/design/cluster.md#moves). There are two kinds:
 *
 * - A replica or checkpoint file on a node that the meta group doesn't list for its group. The node checks for these
 *   every second and deletes them.
 * - A learner that belongs to no unfinished move and replaces no suspect replica. The coordinator starts looking for
 *   these 3 s after it takes over, waits 5 s, and retries every 5 s.
 *
 * Time counts only while cleanup can proceed uninterrupted: the node, the group's leader and the coordinator are
 * running, connected and unchanged. The check runs a few times per simulated second.
 */
import type { GroupId, NodeId } from '../../../src/foundation/base/index.js';
import {
  isMoveFinished,
  isPlanFinished,
  membersOf,
  type MetaState,
  type Move,
} from '../../../src/cluster/meta/index.js';
import type { NodeStatus } from '../../../src/cluster/membership/node-status.js';
import { SafetyViolation } from './checkers.js';
import type { ClusterTruth } from './cluster-truth.js';
import type { Machine, SimCluster } from '../world/cluster.js';
import type { SimLoop } from '../world/loop.js';
import type { SimNetwork } from '../world/network.js';

/** Time to learn the group's new members, confirm them, and delete the replica. */
export const REPLICA_MS_MAX = 5_000;
export const LEARNER_MS_MAX = 15_000;
const CHECK_INTERVAL_MS = 250;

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
  /** Identifies the orphan and the conditions for its cleanup. If the key changes, the orphan's timer restarts. */
  readonly key: string;
  readonly what: string;
  readonly msMax: number;
}

export class Orphans {
  /** When each orphan was first seen, by key. */
  private since = new Map<string, number>();
  private nextCheckMs = 0;

  constructor(private readonly world: OrphanWorld) {}

  /** Throws if an orphan has existed for too long. Can be called at any rate. */
  check(): void {
    if (this.world.loop.now() >= this.nextCheckMs) this.look();
  }

  /** Describes a current orphan, or returns null if there is none. */
  missing(): string | null {
    return this.look()[0]?.what ?? null;
  }

  private look(): Orphan[] {
    const nowMs = this.world.loop.now();
    this.nextCheckMs = nowMs + CHECK_INTERVAL_MS;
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
    const near = running.filter((one) => this.areConnected(one.machine, coordinator.machine));
    const orphans: Orphan[] = [];
    for (let group = 0; group <= this.world.cluster.highestGroup; group++) {
      const leader = near.find(({ status }) => leads(status, group));
      if (leader === undefined) continue;
      const lives = [coordinator, leader].map(({ machine }) => `${machine.name}/${machine.lives}`).join(' ');
      const others = near.filter(({ machine }) => this.areConnected(machine, leader.machine));
      for (const orphan of [
        ...others.flatMap((one) => orphanReplicas(state, one, group)),
        ...orphanLearners(state, group),
      ])
        orphans.push({ ...orphan, key: `${lives} ${orphan.key}` });
    }
    return orphans;
  }

  /** Running nodes that have a leader for every group. */
  private running(): Running[] {
    const { cluster, loop } = this.world;
    return cluster.machines.flatMap((machine) => {
      if (machine.life === null || loop.isPaused(machine.life.owner)) return [];
      const status = cluster.status(machine);
      return status?.ready === true ? [{ machine, status }] : [];
    });
  }

  private areConnected(a: Machine, b: Machine): boolean {
    const { network } = this.world;
    return !network.isCut(a.nodeId, b.nodeId) && !network.isCut(b.nodeId, a.nodeId);
  }
}

function leads({ replicas }: NodeStatus, group: GroupId): boolean {
  return replicas.some((replica) => replica.group === group && replica.role === 'leader');
}

/** The group's replicas and files that shouldn't be on this node. */
function orphanReplicas(state: MetaState, { machine, status }: Running, group: GroupId): Orphan[] {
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

/** A shard's unneeded learners. The planner manages the meta group's learners, and keeps one in a two-node cluster. */
function orphanLearners(state: MetaState, group: GroupId): Orphan[] {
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

/** A suspect replica and its replacement share a node for a while. */
function isShared(node: NodeId, replicas: readonly { readonly node: NodeId }[]): boolean {
  return replicas.filter((replica) => replica.node === node).length > 1;
}

function openMove(state: MetaState, group: GroupId): Move | null {
  const moves = state.plans.filter((plan) => !isPlanFinished(plan)).flatMap((plan) => plan.moves);
  return moves.find((move) => move.group === group && !isMoveFinished(move)) ?? null;
}

function orphan(key: string, what: string, msMax: number): Orphan {
  return { key, what, msMax };
}

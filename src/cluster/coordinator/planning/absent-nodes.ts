/** Tracks absent nodes: dead nodes, flapping nodes, and nodes that can be forgotten (dropped from the member list). */
import type { MonoMs, NodeId, WallMs } from '../../../foundation/base/index.js';
import {
  encodeBeginPlan,
  encodeForget,
  groupOn,
  hasEnded,
  isPlanFinished,
  isReplaced,
  rejectionToForget,
  rejectionToLeave,
  replacementsOf,
  type MetaNode,
  type MetaState,
  type Plan,
} from '../../meta/index.js';
import type { CoordinatorPorts } from '../ports.js';

/**
 * Finds nodes that have been down for so long that their replicas must be rebuilt elsewhere. If only the coordinator
 * can't reach a node, the coordinator itself may be partitioned, so a node counts as dead only when most other nodes
 * can't reach it either.
 */
export class DeadNodes {
  /** Nodes that this coordinator can't reach, and since when. */
  private readonly absent = new Map<NodeId, MonoMs>();
  private present: NodeId[] = [];
  /** The absent nodes that can never come back or were replaced, so there is no point in waiting for them. */
  private ended: NodeId[] = [];

  constructor(private readonly ports: Pick<CoordinatorPorts, 'isAlive' | 'canReach' | 'settings'>) {}

  forget(): void {
    this.absent.clear();
  }

  poll(state: MetaState, nowMs: MonoMs): void {
    this.present = [];
    for (const { id, state: nodeState } of state.nodes) {
      if (nodeState === 'removed') this.absent.delete(id);
      else if (this.ports.isAlive(id)) {
        this.absent.delete(id);
        this.present.push(id);
      } else if (!this.absent.has(id)) this.absent.set(id, nowMs);
    }
    const isServing = (node: MetaNode): boolean => node.state === 'up' && this.present.includes(node.id);
    this.ended = [...this.absent.keys()].filter(
      (node) => hasEnded(state, node) || replacementsOf(state, node).some(isServing),
    );
  }

  isGivenUp(node: NodeId, nowMs: MonoMs): boolean {
    const { repairAfterMs } = this.ports.settings();
    const sinceMs = this.absent.get(node);
    const waitMs = this.ended.includes(node) && repairAfterMs < Infinity ? 0 : repairAfterMs;
    return sinceMs !== undefined && nowMs - sinceMs >= waitMs && this.isUnreachableFromMajority(node);
  }

  /** How long this coordinator has been unable to reach the node. 0 while most other nodes can reach it. */
  absentForMs(node: NodeId, nowMs: MonoMs): number {
    const sinceMs = this.absent.get(node);
    return sinceMs !== undefined && this.isUnreachableFromMajority(node) ? nowMs - sinceMs : 0;
  }

  private isUnreachableFromMajority(node: NodeId): boolean {
    const cannotReach = this.present.filter((witness) => !this.ports.canReach(witness, node)).length;
    return 2 * cannotReach > this.present.length;
  }

  /** A fingerprint of the dead nodes. When it changes, the coordinator must plan again. */
  describe(nowMs: MonoMs): string {
    return [...this.absent.keys()].filter((node) => this.isGivenUp(node, nowMs)).join();
  }
}

// ---- flapping nodes ---------------------------------------------------------------------------------------------
//
// Finds nodes that repeatedly fail and come back. After each failure, such a node's replicas are rebuilt elsewhere (a
// repair), and after each return, a rebalance gives it new ones. To break that cycle, rebalances give a flapping node
// no replicas, which limits its cost to two repairs and two rebalances per hour.

const REPAIRS_MAX = 2;
const WITHIN_MS = 3_600_000;

/**
 * Returns the flapping nodes, based on the repair plans that the meta group still has. `endedMs` is 0 for unfinished
 * plans.
 */
export function flappingNodes(
  plans: readonly Pick<Plan, 'kind' | 'node' | 'endedMs'>[],
  nowMs: WallMs,
): NodeId[] {
  const times = new Map<NodeId, number>();
  for (const { kind, node, endedMs } of plans) {
    const isRecent = endedMs === 0 || nowMs - endedMs < WITHIN_MS;
    if (kind === 'repair' && isRecent) times.set(node, (times.get(node) ?? 0) + 1);
  }
  return [...times].filter(([, repairs]) => repairs >= REPAIRS_MAX).map(([node]) => node);
}

/**
 * How long to wait before forgetting an absent node whose address now belongs to a newer member. This applies, for
 * example, if that member moved to the address with its data. There is no wait if it started there with an empty data
 * directory.
 */
const REPLACED_MS = 300_000;
/**
 * How long until any other absent node is forgotten. The wait is long so that the node still has its id if it comes
 * back after its machine is fixed.
 */
const AWAY_MS = 24 * 3_600_000;
const RETRY_MS = 1_000;

/**
 * Makes the cluster forget members that are gone and hold no data (docs/design/cluster.md#forgotten-nodes). A
 * container without a volume joins as a new node every time it starts. Without this, the cluster would remember all of
 * those nodes, and every node would keep trying to connect to them.
 */
export class NodeForgetter {
  private isAsking = false;
  private notBeforeMs: MonoMs = 0;

  constructor(
    private readonly ports: Pick<CoordinatorPorts, 'propose' | 'logger'>,
    private readonly deadNodes: Pick<DeadNodes, 'absentForMs'>,
  ) {}

  /** Forgets one node at a time, because each one changes the map, which is sent to all nodes. */
  poll(state: MetaState, nowMs: MonoMs): void {
    if (this.isAsking || nowMs < this.notBeforeMs) return;
    this.notBeforeMs = nowMs + RETRY_MS;
    const node = state.nodes.find((known) => this.isDue(state, known, nowMs));
    const profile = state.profiles.find((known) => known.node === node?.id);
    if (node === undefined || profile === undefined) return this.removeEnded(state, nowMs);
    this.isAsking = true;
    this.ports.propose(encodeForget(profile), (rejection) => {
      this.isAsking = false;
      const { id, addresses } = node;
      if (rejection === null)
        this.ports.logger.info('forgot a node that is gone and holds no data', {
          node: id,
          address: addresses.grpc,
        });
    });
  }

  /**
   * The cluster's first node and draining nodes can't be forgotten. If such a node is gone and holds no data, this
   * starts a `remove` plan for it instead. Unlike a forgotten node, a removed node is remembered, and is rejected if it
   * returns.
   */
  private removeEnded(state: MetaState, nowMs: MonoMs): void {
    const gone = state.nodes.find(
      ({ id, state: nodeState }, index) =>
        (index === 0 || nodeState === 'draining') &&
        this.isGone(state, id, nowMs) &&
        groupOn(state, id) === null &&
        rejectionToLeave(state, id) === null &&
        !state.plans.some((plan) => plan.node === id && !isPlanFinished(plan)),
    );
    if (gone === undefined) return;
    this.isAsking = true;
    const note = `node ${gone.id} was replaced by a new node at its address`;
    this.ports.propose(encodeBeginPlan({ id: 0, kind: 'remove', node: gone.id, note, moves: [] }), () => {
      this.isAsking = false;
    });
  }

  /** Whether the node is absent, and a node with an empty data directory has taken its address. */
  private isGone(state: MetaState, id: NodeId, nowMs: MonoMs): boolean {
    return this.deadNodes.absentForMs(id, nowMs) > 0 && isReplaced(state, id);
  }

  private isDue(state: MetaState, node: MetaNode, nowMs: MonoMs): boolean {
    if (this.isGone(state, node.id, nowMs)) return rejectionToForget(state, node.id) === null;
    const absentMs = this.deadNodes.absentForMs(node.id, nowMs);
    if (absentMs < REPLACED_MS) return false;
    const isAddressTaken = state.nodes.some(
      (other) => other.id > node.id && other.addresses.peer === node.addresses.peer,
    );
    return (isAddressTaken || absentMs >= AWAY_MS) && rejectionToForget(state, node.id) === null;
  }
}

/**
 * Makes the cluster forget members that are gone and hold nothing (docs/decisions/0037-voters-and-members.md). A container
 * without a volume joins as a new node at each of its starts. Without this, the cluster would remember all of them, and every
 * node would go on connecting to them.
 */
import { type MonoMs } from '../../base/index.js';
import {
  encodeBeginPlan,
  encodeForget,
  groupOn,
  hasEnded,
  refusalToForget,
  refusalToLeave,
  type MetaNode,
  type MetaState,
} from '../../meta/index.js';
import type { DeadNodes } from './dead-nodes.js';
import type { CoordinatorPorts } from '../ports.js';

/** The time limit when a later node has the same address: then the earlier one has ended for good. */
const REPLACED_MS = 300_000;
/** The time limit otherwise. The node may come back after a repair, and keeps its id until then. */
const AWAY_MS = 24 * 3_600_000;
const RETRY_MS = 1_000;

export class Forgetting {
  private isAsking = false;
  private notBeforeMs: MonoMs = 0;

  constructor(
    private readonly ports: Pick<CoordinatorPorts, 'propose' | 'logger'>,
    private readonly deadNodes: Pick<DeadNodes, 'absentForMs'>,
  ) {}

  /** Forgets one node at a time: each changes the map, which all nodes get. */
  poll(state: MetaState, nowMs: MonoMs): void {
    if (this.isAsking || nowMs < this.notBeforeMs) return;
    this.notBeforeMs = nowMs + RETRY_MS;
    const node = state.nodes.find((known) => this.isDue(state, known, nowMs));
    const profile = state.profiles.find((known) => known.node === node?.id);
    if (node === undefined || profile === undefined) return this.removeEnded(state);
    this.isAsking = true;
    this.ports.propose(encodeForget(profile), (refusal) => {
      this.isAsking = false;
      const { id, addresses } = node;
      if (refusal === null)
        this.ports.logger.info('a node that is gone and holds nothing was forgotten', {
          node: id,
          address: addresses.grpc,
        });
    });
  }

  /** The first node can't be forgotten. If it was in memory and has ended, it is removed instead. */
  private removeEnded(state: MetaState): void {
    const [first] = state.nodes;
    if (first?.state !== 'up' || !hasEnded(state, first.id)) return;
    if (groupOn(state, first.id) !== null || refusalToLeave(state, first.id) !== null) return;
    this.isAsking = true;
    const note = `node ${first.id} was in memory, and has ended`;
    this.ports.propose(encodeBeginPlan({ id: 0, kind: 'remove', node: first.id, note, moves: [] }), () => {
      this.isAsking = false;
    });
  }

  private isDue(state: MetaState, node: MetaNode, nowMs: MonoMs): boolean {
    const absentMs = this.deadNodes.absentForMs(node.id, nowMs);
    if (absentMs < (absentMs > 0 && hasEnded(state, node.id) ? 0 : REPLACED_MS)) return false;
    const isReplaced = state.nodes.some(
      (other) => other.id > node.id && other.addresses.peer === node.addresses.peer,
    );
    return (isReplaced || absentMs >= AWAY_MS) && refusalToForget(state, node.id) === null;
  }
}

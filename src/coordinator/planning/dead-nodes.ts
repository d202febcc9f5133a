/**
 * Finds nodes that have been gone for so long that their replicas have to be rebuilt elsewhere. If only this coordinator does
 * not hear a node, the coordinator itself may be cut off. So a node counts as dead only when most of the other nodes don't hear
 * it either.
 */
import type { MonoMs, NodeId } from '../../base/index.js';
import { hasEnded, type MetaState } from '../../meta/index.js';
import type { CoordinatorPorts } from '../ports.js';

export class DeadNodes {
  /** Nodes that this coordinator does not hear, and since when. */
  private readonly absent = new Map<NodeId, MonoMs>();
  private present: NodeId[] = [];
  /** Those of them that can't come back, and are not waited for. */
  private ended: NodeId[] = [];

  constructor(private readonly ports: Pick<CoordinatorPorts, 'isAlive' | 'hears' | 'settings'>) {}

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
    this.ended = [...this.absent.keys()].filter((node) => hasEnded(state, node));
  }

  isGivenUp(node: NodeId, nowMs: MonoMs): boolean {
    const { repairAfterMs } = this.ports.settings();
    const sinceMs = this.absent.get(node);
    const waitMs = this.ended.includes(node) && repairAfterMs < Infinity ? 0 : repairAfterMs;
    return sinceMs !== undefined && nowMs - sinceMs >= waitMs && this.isUnheardByMost(node);
  }

  /** How long this coordinator has not heard the node; 0 while most other nodes hear it. */
  absentForMs(node: NodeId, nowMs: MonoMs): number {
    const sinceMs = this.absent.get(node);
    return sinceMs !== undefined && this.isUnheardByMost(node) ? nowMs - sinceMs : 0;
  }

  private isUnheardByMost(node: NodeId): boolean {
    const deaf = this.present.filter((witness) => !this.ports.hears(witness, node)).length;
    return 2 * deaf > this.present.length;
  }

  /** All dead nodes, as a text. When it changes, the coordinator has to plan anew. */
  describe(nowMs: MonoMs): string {
    return [...this.absent.keys()].filter((node) => this.isGivenUp(node, nowMs)).join();
  }
}

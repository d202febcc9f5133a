/** What the doctor's findings read from the statuses of nodes. Older builds leave some of it out. */
import type { NodeId } from '../../base/index.js';
import { parseStatus } from '../node-status.js';
import type { NodeFacts } from './facts.js';

export interface ReportedReplica {
  readonly group: number;
  readonly replica: number;
  readonly lastIndex: number;
  readonly applied: number;
  readonly suspect: string | null;
  readonly halt?: { readonly index: number; readonly position: number };
  readonly configuration: {
    readonly voters: readonly number[];
    readonly homes: readonly { readonly replica: number; readonly node: number }[];
  };
}

export function replicasOn({ status }: NodeFacts): readonly ReportedReplica[] {
  if (status === null) return [];
  return (parseStatus(status) as { replicas?: ReportedReplica[] }).replicas ?? [];
}

/** Groups that the node can't serve; null: unknown. */
export function unservedBy({ status }: NodeFacts): readonly number[] | null {
  if (status === null) return null;
  return (parseStatus(status) as { unserved?: number[] }).unserved ?? null;
}

/** Whether the answer came from the node itself, and not from another node at its address. */
export function isItself({ id, status }: NodeFacts, clusterId: string): boolean {
  return status !== null && status.clusterId === clusterId && status.nodeId === id;
}

/** `node 2, 3` */
export function nodesText(ids: readonly NodeId[]): string {
  return `node ${[...ids].sort((a, b) => a - b).join(', ')}`;
}

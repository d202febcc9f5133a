/** Asks nodes for the state of their replicas of one group, to decide whether the group needs a recovery. */
import type { GroupId, NodeId, ReplicaId } from '../../base/index.js';
import type { ReplicaReport, ReportOf } from '../../coordinator/index.js';
import type { MetaNode } from '../../meta/index.js';
import type { ControlClient } from '../../ports/index.js';
import type { NodeStatus } from '../api.js';
import { callNode } from './node-calls.js';

/** A node that runs answers far sooner. One that seems dead gets this much time. */
const CALL_MS = 3_000;

export interface FoundReplica {
  readonly node: NodeId;
  readonly replica: ReplicaId;
  readonly report: ReplicaReport;
}

export function surveyReplicas(
  client: ControlClient,
  group: GroupId,
  nodes: readonly MetaNode[],
  done: (reportOf: ReportOf, found: readonly FoundReplica[]) => void,
): void {
  const found: FoundReplica[] = [];
  let waiting = nodes.length;
  const finish = (): void =>
    done(
      (node, replica) =>
        found.find((other) => other.node === node && other.replica === replica)?.report ?? null,
      found,
    );
  if (waiting === 0) finish();
  for (const member of nodes) {
    const node = member.id;
    callNode(client, member, 'status', {}, CALL_MS, (_, response) => {
      // Another node may have the address now.
      if (response !== null && response.nodeId === node) {
        const { replicas } = JSON.parse(response.json) as NodeStatus;
        const own = replicas.find((replica) => replica.group === group);
        if (own !== undefined) found.push({ node, replica: own.replica, report: reportOf(own) });
      }
      if (--waiting === 0) finish();
    });
  }
}

function reportOf(replica: NodeStatus['replicas'][number]): ReplicaReport {
  const { role, applied, commit, lastIndex, suspect, configuration } = replica;
  const { version, voters, outgoing } = configuration;
  return { isLeading: role === 'leader', applied, commit, lastIndex, suspect, version, voters, outgoing };
}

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
  askStatuses(client, nodes, (statuses) => {
    const found = statuses.flatMap(({ nodeId: node, replicas }) =>
      replicas
        .filter((replica) => replica.group === group)
        .map((own) => ({ node, replica: own.replica, report: reportOf(own) })),
    );
    done(
      (node, replica) =>
        found.find((other) => other.node === node && other.replica === replica)?.report ?? null,
      found,
    );
  });
}

/** `done` gets the statuses of the nodes that answered. */
export function askStatuses(
  client: ControlClient,
  nodes: readonly MetaNode[],
  done: (statuses: readonly NodeStatus[]) => void,
): void {
  const statuses: NodeStatus[] = [];
  let waiting = nodes.length;
  if (waiting === 0) done(statuses);
  for (const member of nodes) {
    callNode(client, member, 'status', {}, CALL_MS, (_, response) => {
      // Another node may have the address now.
      if (response?.nodeId === member.id) statuses.push(JSON.parse(response.json) as NodeStatus);
      if (--waiting === 0) done(statuses);
    });
  }
}

function reportOf(replica: NodeStatus['replicas'][number]): ReplicaReport {
  const { role, applied, commit, lastIndex, suspect, halt, configuration } = replica;
  const { version, voters, outgoing } = configuration;
  return {
    isLeading: role === 'leader',
    applied,
    commit,
    lastIndex,
    suspect,
    halt,
    version,
    voters,
    outgoing,
  };
}

/** What is wrong with single members of the cluster: down, cut off, replaced by another node, or not in use. */
import type { ClusterResponse, NodeInfo } from '../../ports/index.js';
import { count } from '../text.js';
import { findWeakShards, namesOf } from '../problems.js';
import type { Facts, NodeFacts } from './facts.js';
import { notice, wrong, type Finding } from './finding.js';
import { isItself, nodesText } from './node-reports.js';

export function findInMembers(cluster: ClusterResponse, { nodes, clusterId }: Facts): Finding[] {
  return cluster.nodes
    .filter(({ state }) => state !== 'removed')
    .flatMap((member) => {
      const facts = nodes.find(({ id }) => id === member.id);
      const isRunning = facts !== undefined && isItself(facts, clusterId);
      return judgeReachability(member, cluster, isRunning, facts ?? null) ?? judgeState(member);
    });
}

/** Returns the finding for a member that other nodes can't reach; null when they reach it. */
function judgeReachability(
  member: NodeInfo,
  cluster: ClusterResponse,
  isRunning: boolean,
  facts: NodeFacts | null,
): Finding[] | null {
  const { id, isAlive, unheardBy, addresses } = member;
  const deafNodes = isAlive ? unheardBy : [...new Set([cluster.coordinator, ...unheardBy])];
  if (deafNodes.length > 0 && isRunning) {
    return [
      wrong(
        'connection_broken',
        `node ${id} runs, and ${nodesText(deafNodes)} hears nothing of it`,
        `let ${addresses.peer} be reached from there, and theirs from it: look for a broken route or a firewall`,
      ),
    ];
  }
  if (isAlive) return null;
  const status = facts?.status ?? null;
  if (status === null) return [deadNode(member, cluster)];
  return [addressTaken(member, cluster, status.clusterId, status.nodeId)];
}

function deadNode(member: NodeInfo, cluster: ClusterResponse): Finding {
  const { id, addresses, replicas } = member;
  const what = `node ${id} (${addresses.grpc}) does not answer; it has ${count(replicas, 'replica')}`;
  const again = 'start it again on its data directory';
  const needing = shardsThatNeed(member, cluster);
  if (needing !== null) return wrong('node_away', what, `${again}: ${needing} can't go on without it`);
  return wrong(
    'node_away',
    what,
    `${again}; if it is gone for good${replacementFirst(member, cluster)}`,
    removal(member),
  );
}

/**
 * Another node answers at the address of a member that is down. Most often the member's data directory was
 * lost.
 */
export function addressTaken(
  member: NodeInfo,
  cluster: ClusterResponse,
  otherCluster: string,
  otherNode: number,
): Finding {
  const { id, addresses } = member;
  const owner = otherCluster === '' ? 'no cluster' : `cluster ${otherCluster}`;
  const what =
    otherCluster === cluster.clusterId
      ? `node ${otherNode} runs where node ${id} was`
      : `at ${addresses.grpc}, where node ${id} should be, is a node of ${owner}`;
  const again = `if node ${id} still has its data directory, start it on that`;
  const needing = shardsThatNeed(member, cluster);
  if (needing !== null) return wrong('address_taken', what, `${again}: ${needing} can't go on without it`);
  return wrong(
    'address_taken',
    what,
    `${again}; if not${replacementFirst(member, cluster)}`,
    removal(member),
  );
}

/**
 * Shards without a majority that have a replica on the node. Its copy may be the only one, so it must not be
 * removed.
 */
function shardsThatNeed({ id }: NodeInfo, cluster: ClusterResponse): string | null {
  return namesOf(
    findWeakShards(cluster).lost.filter(({ replicas }) => replicas.some(({ node }) => node === id)),
  );
}

/** `node remove` is refused when too few nodes would be left. */
function replacementFirst({ id }: NodeInfo, { nodes, replicas }: ClusterResponse): string {
  const others = nodes.filter((other) => other.state === 'up' && other.id !== id).length;
  return others < replicas ? ', start another one with --join, and then' : '';
}

function removal({ id }: NodeInfo): string {
  return `quorate node remove ${id}`;
}

function judgeState({ id, state, isUnsteady }: NodeInfo): Finding[] {
  if (state === 'joining')
    return [
      wrong(
        'node_joining',
        `node ${id} waits to be admitted`,
        'if it belongs here',
        `quorate node add ${id}`,
      ),
    ];
  if (isUnsteady) {
    const what = `node ${id} was down so often that for an hour it gets no replicas that only even out the nodes`;
    return [notice('node_unsteady', what, 'once it is stable again', 'quorate rebalance')];
  }
  if (state !== 'drained') return [];
  const next = 'take it back, or end its membership';
  const commands = [`quorate node undrain ${id}`, `quorate node remove ${id}`];
  return [notice('node_drained', `node ${id} is drained`, next, ...commands)];
}

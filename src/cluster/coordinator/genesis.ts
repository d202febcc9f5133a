/** Creates a cluster's initial state: node ids, shards, replicas, and the meta group's members. Pure. */
import { assert, machineOf, knowsVersion, DEFAULT_WEIGHT } from '../../foundation/base/index.js';
import {
  firstMembers,
  NO_COORDINATION,
  withStartRecorded,
  type MetaNode,
  type MetaShard,
  type MetaState,
  type NodeProfile,
} from '../meta/index.js';
import type { Instance } from '../../foundation/ports/index.js';
import { nodesOutsideLeaderZones } from '../../foundation/settings/index.js';
import { planFirstPlacement, slotRanges, type PlacementNode } from '../../foundation/topology/index.js';
import { planMetaVoters, votersAfter } from './planning/placement-view.js';

/** A new cluster's meta group has this many voters if there are enough machines. Otherwise, it has one voter. */
const META_VOTERS = 3;

export interface GenesisOptions {
  readonly clusterId: string;
  readonly instances: readonly Instance[];
  readonly shards: number;
  readonly replicas: number;
  /** The cluster settings to start with, in ascending order of their names. */
  readonly settings?: MetaState['settings'];
}

/** Node ids are 1, 2, 3… in address order, so that the same servers always get the same ids. */
export function planGenesis(options: GenesisOptions): MetaState {
  const instances = [...options.instances].sort((a, b) =>
    compareAddresses(a.addresses.grpc, b.addresses.grpc),
  );
  assert(instances.length > 0, 'a new cluster needs at least one node');
  const clusterVersion = initialVersion(instances);
  assert(clusterVersion > 0, 'the initial nodes have no cluster version in common');
  const nodes = instances.map((instance, i): MetaNode => ({
    id: i + 1,
    instanceId: instance.instanceId,
    addresses: instance.addresses,
    state: 'up',
    versions: instance.versions,
  }));
  const profiles = instances.map(({ profile }, i): NodeProfile => ({ node: i + 1, ...profile }));
  const machines = profiles.map(({ node, labels }) => machineOf(labels, node));
  const firstOfEachMachine = nodes.filter((_, i) => machines.indexOf(machines[i] ?? 0) === i);
  const replicas = Math.min(options.replicas, firstOfEachMachine.length);
  const ranges = slotRanges(options.shards);
  const settings = options.settings ?? [];
  const outside = nodesOutsideLeaderZones({ settings, nodes, profiles });
  const placed = profiles.map(({ node, weight, labels }) => ({
    id: node,
    weight: weight / DEFAULT_WEIGHT,
    labels,
    isOutside: outside.has(node),
  }));
  const placement = planFirstPlacement(placed, ranges.length, replicas);
  const shards = ranges.map((range, i): MetaShard => {
    const id = i + 1;
    const members = placement[i];
    assert(members !== undefined && members.length === replicas, `shard ${id} was not placed`);
    return {
      id,
      firstSlot: range.firstSlot,
      lastSlot: range.lastSlot,
      initialClusterVersion: clusterVersion,
      ...firstMembers(members.map((node, r) => ({ replica: r + 1, node }))),
    };
  });
  const metaCount = firstOfEachMachine.length >= META_VOTERS ? META_VOTERS : 1;
  const takers = placed.map((node): PlacementNode => ({ ...node, role: 'takes' }));
  const first = firstOfEachMachine.slice(0, metaCount).map(({ id }) => id);
  const metaNodes = votersAfter(first, planMetaVoters(takers, first, metaCount));
  metaNodes.sort((a, b) => Number(outside.has(a)) - Number(outside.has(b)));
  const state: MetaState = {
    clusterId: options.clusterId,
    clusterVersion,
    mapVersion: 1,
    nextNodeId: nodes.length + 1,
    replicas: options.replicas,
    nodes,
    shards,
    metaGroup: firstMembers(metaNodes.map((node, r) => ({ replica: r + 1, node }))),
    settings,
    shares: [],
    ...NO_COORDINATION,
    profiles,
  };
  return withStartRecorded(state, firstOfEachMachine.length);
}

/** The newest cluster version that all servers support, or 0 if there is none. */
export function initialVersion(instances: readonly Instance[]): number {
  const newest = Math.min(...instances.map(({ versions }) => versions.max));
  return instances.every(({ versions }) => knowsVersion(versions, newest)) ? newest : 0;
}

/** Compares the hosts as text, then the ports as numbers. */
export function compareAddresses(a: string, b: string): number {
  const [hostA, portA] = split(a);
  const [hostB, portB] = split(b);
  if (hostA !== hostB) return hostA < hostB ? -1 : 1;
  return portA - portB;
}

function split(address: string): [string, number] {
  const at = address.lastIndexOf(':');
  return [address.slice(0, at), Number(address.slice(at + 1))];
}

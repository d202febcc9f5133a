/** The coordinator plans the meta group's voters so that a majority survives the loss of one node. */
import { describe, expect, it } from 'vitest';
import { must, type NodeId } from '../../../../../src/foundation/base/index.js';
import { neededPlans } from '../../../../../src/cluster/coordinator/planning/planner.js';
import {
  REPLACED_NODES_ENTRY,
  type GroupMembers,
  type MetaNode,
  type MetaState,
} from '../../../../../src/cluster/meta/index.js';
import { makeState } from '../../../../support/loop/meta.js';

interface Cluster {
  readonly nodes: readonly MetaNode['state'][];
  readonly voters: readonly number[];
  readonly copies?: readonly number[];
  readonly down?: readonly number[];
  /** The nodes whose address the last node has taken. */
  readonly replaced?: readonly number[];
  /** The zone of each node, as one letter. */
  readonly zones?: string;
}

/** The nodes that gain or lose a meta group replica, as in `+2 +3 -1`. Empty if nothing changes. */
function wanted({ nodes, voters, copies = [], down = [], replaced = [], zones = '' }: Cluster): string {
  const state = makeState(nodes.length, 1, 1);
  const seatOf = (isLearner: boolean) => (node: number) => ({ node, replica: node, isLearner });
  const changed: MetaState = {
    ...state,
    nodes: state.nodes.map((node, i) => ({
      ...node,
      state: nodes[i] ?? 'up',
      addresses: replaced.includes(node.id) ? must(state.nodes.at(-1), 'a node').addresses : node.addresses,
    })),
    settings: [{ name: REPLACED_NODES_ENTRY, value: replaced.join() }],
    profiles: [...zones].map((zone, i) => ({
      ...{ node: i + 1, weight: 100, bootNumber: 1, nonce: '' },
      labels: [`zone=${zone}`],
    })),
    metaGroup: {
      ...state.metaGroup,
      replicas: [...voters.map(seatOf(false)), ...copies.map(seatOf(true))],
    },
  };
  const isAlive = (node: NodeId): boolean => !down.includes(node);
  const facts = {
    isAlive,
    isGivenUp: () => false,
    isAvoided: () => false,
    isRebalancing: false,
    areNodesStable: true,
    nowMs: 0,
  };
  const moves = neededPlans(changed, facts).flatMap((plan) => plan.moves.filter(({ group }) => group === 0));
  return moves
    .flatMap(({ add, drop, staysLearner }) => [
      ...add.map(({ node }) => `+${node}${staysLearner ? ' copy' : ''}`),
      ...drop.map(({ node }) => `-${node}`),
    ])
    .join(' ');
}

it('a suspect replica and its successor count as one, so that no healthy replica is removed', () => {
  const state = makeState(5, 8);
  const inExchange = <T extends GroupMembers>(members: T, placement: number): T => {
    const successor = { ...must(members.replicas[placement], 'a replica'), replica: members.highestId + 1 };
    return { ...members, highestId: successor.replica, replicas: [successor, ...members.replicas] };
  };
  const facts = {
    isAlive: () => true,
    isGivenUp: () => false,
    isAvoided: () => false,
    isRebalancing: false,
    areNodesStable: true,
    nowMs: 0,
  };
  const before = neededPlans(state, facts);
  for (const placement of [0, 1, 2]) {
    const shards = state.shards.map((shard) => inExchange(shard, placement));
    const metaGroup = inExchange(state.metaGroup, placement);
    expect(neededPlans({ ...state, shards, metaGroup }, facts)).toEqual(before);
  }
});

describe('the meta group', () => {
  it('grows to three and five voters with the nodes', () => {
    expect(wanted({ nodes: ['up', 'up'], voters: [1] })).toBe('+2 copy');
    expect(wanted({ nodes: ['up', 'up'], voters: [1], copies: [2] })).toBe('');
    expect(wanted({ nodes: ['up', 'up', 'up'], voters: [1], copies: [2] })).toBe('-2');
    expect(wanted({ nodes: ['up', 'up', 'up'], voters: [1] })).toMatch(/^\+[23] \+[23]$/);
    expect(wanted({ nodes: ['up', 'up', 'up', 'up'], voters: [1, 2, 3] })).toBe('');
    expect(wanted({ nodes: ['up', 'up', 'up', 'up', 'up'], voters: [1, 2, 3] })).toMatch(/^\+[45] \+[45]$/);
  });

  it('does not grow onto a replaced node that still counts as alive', () => {
    expect(wanted({ nodes: ['up', 'up', 'up', 'up', 'up'], voters: [1, 2, 3], replaced: [3, 4] })).toBe('');
  });

  it('does not count nodes that wait for admission', () => {
    expect(wanted({ nodes: ['up', 'up', 'joining'], voters: [1] })).toBe('+2 copy');
    expect(wanted({ nodes: ['up', 'up', 'joining'], voters: [1], copies: [2] })).toBe('');
    expect(wanted({ nodes: ['up', 'up', 'joining'], voters: [1, 2] })).toBe('-2');
  });

  it('does not grow by one voter because another node is down', () => {
    expect(wanted({ nodes: ['up', 'up', 'up'], voters: [1], copies: [2], down: [3] })).toBe('');
    expect(wanted({ nodes: ['up', 'up', 'up', 'up', 'up'], voters: [1, 2, 3], down: [5] })).toBe('');
  });

  it('stays as it is while one of its own nodes is down', () => {
    expect(wanted({ nodes: ['up', 'up', 'up'], voters: [1, 2, 3], down: [3] })).toBe('');
    expect(wanted({ nodes: ['up', 'up'], voters: [1], copies: [2], down: [2] })).toBe('');
  });

  it('has enough voters to survive the loss of a zone, and one in each zone if there are three', () => {
    const five = ['up', 'up', 'up', 'up', 'up'] as const;
    expect(wanted({ nodes: five, zones: 'aaabc', voters: [1, 2, 3] })).toMatch(/^\+4 \+5 -[123] -[123]$/);
    expect(wanted({ nodes: five, zones: 'aaabc', voters: [1, 2, 3, 4, 5] })).toMatch(/^-[123] -[123]$/);
    expect(wanted({ nodes: five, zones: 'aaabc', voters: [1, 4, 5] })).toBe('');
    expect(wanted({ nodes: five, zones: 'aaabc', voters: [1, 4, 5], down: [4] })).toBe('');
    expect(wanted({ nodes: five, zones: 'aabbc', voters: [1, 3, 5] })).toMatch(/^\+[24] \+[24]$/);
    expect(wanted({ nodes: five, zones: 'aaabb', voters: [1, 2, 4] })).toMatch(/^\+[35] \+[35]$/);
    expect(wanted({ nodes: ['up', 'up', 'up', 'up'], zones: 'aabc', voters: [1, 2, 3] })).toMatch(
      /^\+4 -[12]$/,
    );
  });

  it('gets another voter when one leaves, even on the node that has the learner', () => {
    const cluster = { nodes: ['draining', 'up', 'up'], voters: [1] } as const;
    expect(wanted(cluster)).toBe('+3 -1');
    expect(wanted({ ...cluster, copies: [2] })).toBe('+3 -1');
    expect(wanted({ ...cluster, copies: [3] })).toBe('-3');
  });

  it('keeps the voter of a node that leaves until another node can replace it', () => {
    const cluster = { nodes: ['up', 'up', 'draining', 'up'], voters: [1, 2, 3] } as const;
    expect(wanted({ ...cluster, down: [4] })).toBe('');
    expect(wanted(cluster)).toBe('+4 -3');
  });
});

/**
 * Which leader a node reports. Local replicas take precedence over hints, and the node names itself only once it
 * serves.
 */
import { beforeEach, expect, test } from 'vitest';
import { Directory, type DirectoryDeps } from '../../../../src/cluster/membership/directory.js';
import { ClusterView } from '../../../../src/cluster/membership/cluster-view.js';
import { makeState } from '../../../support/loop/meta.js';
import { ManualTime } from '../../server/api/resp/resp-harness.js';
import { nodeSettingsSchema } from '../../../../src/foundation/settings/index.js';

/** The parts of a replica that the directory uses. */
interface FakeReplica {
  group: number;
  serves: boolean;
  leaderNode: number;
  raft: { term: number; role: string };
}

let time: ManualTime;
let view: ClusterView;
let replicas: Map<number, FakeReplica>;
let directory: Directory;

beforeEach(() => {
  time = new ManualTime();
  view = new ClusterView(makeState(3), () => undefined);
  replicas = new Map();
  const host = {
    replica: (group: number) => replicas.get(group) ?? null,
    all: () => replicas.values(),
  } as unknown as DirectoryDeps['host'];
  directory = new Directory({ nodeId: 1, host, view, timers: time, settings: nodeSettingsSchema.parse({}) });
});

function replica(leaderNode: number, term: number, serves = false): FakeReplica {
  const made = {
    group: 1,
    serves,
    leaderNode,
    raft: { term, role: leaderNode === 1 ? 'leader' : 'follower' },
  };
  replicas.set(1, made);
  return made;
}

test('takes the map and the cluster id from the cluster view', () => {
  expect(directory.nodeId).toBe(1);
  expect(directory.clusterId()).toBe('cluster-a');
  expect(directory.map()).toBe(view.map);
});

test('without a local replica the leader hint is used, unless it names this node', () => {
  expect(directory.leaderOf(1)).toBe(0);
  expect(directory.leaderTermOf(1)).toBe(0);
  view.hints.update(1, 5, 1, 3);
  expect(directory.leaderOf(1)).toBe(3);
  expect(directory.leaderTermOf(1)).toBe(5);
  view.hints.update(1, 6, 1, 1);
  expect(directory.leaderOf(1)).toBe(0);
  expect(directory.leaderTermOf(1)).toBe(0);
});

test('a local leadership counts once the replica serves', () => {
  const own = replica(1, 7);
  view.hints.update(1, 7, 1, 1);
  expect(directory.leaderOf(1)).toBe(0);
  own.serves = true;
  expect(directory.leaderOf(1)).toBe(1);
  expect(directory.leaderTermOf(1)).toBe(7);
});

test('a local replica’s leader takes precedence over a hint, and a hint from an earlier term is ignored', () => {
  const own = replica(2, 7);
  view.hints.update(1, 6, 1, 3);
  expect(directory.leaderOf(1)).toBe(2);
  expect(directory.leaderTermOf(1)).toBe(7);
  own.leaderNode = 0; // the election for term 7 is in progress
  expect(directory.leaderOf(1)).toBe(0);
  view.hints.update(1, 7, 1, 3);
  expect(directory.leaderOf(1)).toBe(3);
  expect(directory.leaderTermOf(1)).toBe(7);
});

test('changes in one turn of the event loop cause one call, in the next turn', () => {
  let told = 0;
  directory.onChange(() => told++);
  directory.changed();
  directory.changed();
  expect(told).toBe(0);
  time.runTurn();
  expect(told).toBe(1);
  directory.changed();
  time.runTurn();
  expect(told).toBe(2);
});

test('listeners are called again when a new local leader begins to serve', () => {
  let told = 0;
  directory.onChange(() => told++);
  const own = replica(1, 7);
  directory.changed();
  time.runTurn();
  expect(told).toBe(1);
  for (let i = 0; i < 5; i++) time.advance(10);
  time.runTurn();
  expect(told).toBe(1);
  own.serves = true;
  time.advance(10);
  time.runTurn();
  expect(told).toBe(2);
});

test('after the stop no listener is called', () => {
  let told = 0;
  directory.onChange(() => told++);
  replica(1, 7);
  directory.changed();
  directory.stop();
  time.runTurn();
  time.advance(10);
  directory.changed();
  time.runTurn();
  expect(told).toBe(0);
});

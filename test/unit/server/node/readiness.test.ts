/** The readiness check is strict while a node starts, and afterward tolerates a few unavailable shards. */
import { beforeEach, expect, it } from 'vitest';
import { META_GROUP, MetricsRegistry } from '../../../../src/foundation/base/index.js';
import { Readiness } from '../../../../src/server/node/readiness.js';
import { nameGroups } from '../../../../src/cluster/membership/group-names.js';
import { makeState } from '../../../support/loop/meta.js';

const SURE_MS = 10_000;

let nowMs: number;
let leaderless: number[];
let unserved: number[];
/** Groups that have lost their majority. */
let lost: number[];
let behind: number[];
let isServerStarting: boolean;
let facts: {
  isLoading: boolean;
  mayBeRemoved: boolean;
  shutdown: { isInProgress: boolean };
  host: { logWriteMs: number; loading: { progress(): null } };
};
let metrics: MetricsRegistry;
let readiness: Readiness;

beforeEach(() => {
  nowMs = 0;
  leaderless = unserved = lost = behind = [];
  isServerStarting = false;
  facts = {
    isLoading: false,
    mayBeRemoved: false,
    shutdown: { isInProgress: false },
    host: { logWriteMs: 0, loading: { progress: () => null } },
  };
  metrics = new MetricsRegistry();
  const served = {
    leaderless: () => leaderless,
    unserved: () => unserved,
    hasMajority: (group: number) => !lost.includes(group),
    isBlocked: () => false,
  };
  const catchUp = {
    behind: () => behind,
    predecessors: () => [],
    isDamaged: () => false,
    stop: () => undefined,
  };
  readiness = new Readiness(
    Object.assign(facts, {
      served,
      catchUp,
      loadingNodes: { waitingShards: () => null },
      view: { state: makeState(3, 8) },
    }),
    { clock: { monoMs: () => nowMs }, isServerStarting: () => isServerStarting },
    metrics,
  );
});

it('a starting node waits for every group, at first even for groups that seem to have lost their majority', () => {
  facts.isLoading = true;
  expect(readiness.missing()).toEqual(['this node is loading its data']);
  facts.isLoading = false;
  leaderless = [META_GROUP, 3];
  lost = [3];
  expect(readiness.missing()).toEqual(['no leader for the meta group, shard 3']);
  leaderless = [3];
  expect(readiness.missing()).toEqual(['no leader for shard 3']);
  nowMs = SURE_MS;
  expect(readiness.missing()).toEqual([]);
});

it('a starting node without replicas waits for the meta group to confirm that it is still a member', () => {
  facts.mayBeRemoved = true;
  expect(readiness.missing()).toEqual(["the cluster hasn't confirmed this node's membership yet"]);
  facts.mayBeRemoved = false;
  expect(readiness.missing()).toEqual([]);
});

it("a starting node doesn't wait for that confirmation forever", () => {
  facts.mayBeRemoved = true;
  leaderless = lost = [META_GROUP];
  nowMs = SURE_MS;
  expect(readiness.missing()).toEqual([]);
});

it('a node that starts waits for its replicas in groups that have a leader, and then for the other processes', () => {
  nowMs = SURE_MS;
  behind = [2, 3];
  leaderless = lost = [3];
  isServerStarting = true;
  expect(readiness.missing()).toEqual(['replicas of shard 2 are catching up']);
  behind = [3];
  expect(readiness.missing()).toEqual(['other processes of this server are still starting']);
  isServerStarting = false;
  expect(readiness.missing()).toEqual([]);
});

it('a ready node stays ready without the meta group or a few shards, but not without half of the shards', () => {
  expect(readiness.missing()).toEqual([]);
  leaderless = unserved = [META_GROUP, 1, 2, 3];
  expect(readiness.missing()).toEqual([]);
  leaderless = unserved = [META_GROUP, 1, 2, 3, 4];
  expect(readiness.missing()).toEqual(['no leader for the meta group, shard 1, shard 2, shard 3, shard 4']);
  leaderless = unserved = [];
  expect(readiness.missing()).toEqual([]);
  facts.shutdown.isInProgress = true;
  expect(readiness.missing()).toEqual(['the node is shutting down']);
});

it('the metric names each shard that is not served', () => {
  unserved = [META_GROUP, 5];
  const gauge = metrics.list().find(({ name }) => name === 'shard_unserved');
  expect(gauge?.read?.()).toEqual(['0', '5'].map((shard) => ({ labels: { shard }, value: 1 })));
});

it('a page names a limited number of groups', () => {
  const groups = Array.from({ length: 20 }, (_, i) => i);
  expect(nameGroups(groups)).toHaveLength(17);
  expect(nameGroups(groups).at(-1)).toBe('4 more');
});

it('a node fails the liveness check when its log is stalled, but not when it lacks a majority', () => {
  leaderless = unserved = lost = [META_GROUP, 1, 2, 3, 4, 5, 6, 7, 8];
  facts.host.logWriteMs = 119_999;
  expect(readiness.whyDead()).toBe('');
  leaderless = unserved = lost = [];
  facts.host.logWriteMs = 120_000;
  expect(readiness.whyDead()).toBe('a log write has been stalled for 120 s');
  expect(readiness.missing()).toEqual([readiness.whyDead()]);
});

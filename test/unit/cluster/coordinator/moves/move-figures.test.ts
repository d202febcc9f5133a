/** Metrics of a plan whose moves run sequentially. One move's lag and duration must not be attributed to another. */
import { expect, test } from 'vitest';
import type { GroupId, NodeId } from '../../../../../src/foundation/base/index.js';
import { Coordinator } from '../../../../../src/cluster/coordinator/index.js';
import type { NewPlan } from '../../../../../src/cluster/meta/index.js';
import type { OrderResponse } from '../../../../../src/foundation/ports/index.js';
import { FakedCoordinatorWorld } from '../../../../support/loop/coordinator-world.js';
import { makeState } from '../../../../support/loop/meta.js';

const POLL_MS = 50;
/** A lag that is low enough for a move to finish. */
const LAG = 40;

/** The response from a group that already has the new learner. */
function withLearner(faked: FakedCoordinatorWorld, group: GroupId, node: NodeId): OrderResponse {
  const shard = faked.state.shards.find(({ id }) => id === group);
  if (shard === undefined) throw new Error(`no shard ${group}`);
  const replica = 4;
  const members = {
    configurationVersion: 2,
    highestId: replica,
    replicas: [...shard.replicas, { replica, node, isLearner: true }],
  };
  const progress = { isReplicating: true, entriesBehind: LAG, sentBytes: 0, totalBytes: 0, rejection: '' };
  return { members, isJoint: false, leader: 0, learners: [{ replica, ...progress }], pausedMs: 0 };
}

test('a waiting move has not started, and a finished move has no lag', () => {
  const faked = new FakedCoordinatorWorld(makeState(4, 8));
  faked.settings = { ...faked.settings, movesPerNodeMax: 1 };
  const coordinator = new Coordinator(faked.world, faked.metrics);
  const shards = faked.state.shards.filter(({ replicas }) => replicas.every(({ node }) => node !== 4));
  const [first, second] = shards.map(({ id }) => id);
  const moves = [first, second].map((group = 0): NewPlan['moves'][number] => ({
    group,
    staysLearner: true,
    add: [{ node: 4, replica: 0 }],
    drop: [],
  }));
  faked.begin({ kind: 'rebalance', moves });
  let isSecondAway = true;
  faked.reply = ({ group }) =>
    group === second && isSecondAway
      ? { code: 'UNAVAILABLE', message: 'not now' }
      : withLearner(faked, group, 4);

  const begunMs = new Map<GroupId, number>();
  let tookMs = 0;
  let nowMs = 0;
  const poll = (): void => {
    const before = faked.moves(1);
    coordinator.poll(nowMs, () => nowMs);
    for (const [i, { group, phase }] of faked.moves(1).entries()) {
      if (phase === before[i]?.phase) continue;
      if (before[i]?.phase === 'planned') begunMs.set(group, nowMs);
      if (phase === 'done') tookMs += nowMs - (begunMs.get(group) ?? NaN);
    }
    nowMs += POLL_MS;
  };
  const lag = (): number | undefined =>
    faked.metrics
      .list()
      .find(({ name }) => name === 'migration_lag_entries')
      ?.read?.()[0]?.value;
  const seconds = faked.metrics.histogram('migration_duration_seconds', '');

  while (nowMs < 3_000) poll();
  expect(faked.moves(1).map(({ phase }) => phase)).toEqual(['done', 'adding']);
  expect(lag()).toBe(0);
  isSecondAway = false;
  while (nowMs < 20_000 && lag() !== undefined) poll();
  expect(seconds.count).toBe(2);
  expect(begunMs.get(second ?? 0)).toBeGreaterThan(0);
  expect(seconds.sum).toBeCloseTo(tookMs / 1000, 9);
});

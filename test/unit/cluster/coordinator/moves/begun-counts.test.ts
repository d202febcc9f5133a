/** Plans and moves count as started once the meta group has accepted them, however often it rejected them before. */
import { expect, it } from 'vitest';
import { MetricsRegistry, type Counter } from '../../../../../src/foundation/base/index.js';
import {
  Coordinator,
  type CoordinatorPorts,
  type Rejection,
} from '../../../../../src/cluster/coordinator/index.js';
import { applyMetaCommand, type NewPlan } from '../../../../../src/cluster/meta/index.js';
import { makeState } from '../../../../support/loop/meta.js';
import { quietLogger } from '../../../../support/loop/world.js';
import { AMPLE_MEMORY } from '../../../../support/loop/coordinator-world.js';

const NOT_NOW: Rejection = { code: 'OVERLOADED', message: 'not now' };

it('a plan and a move that the meta group rejected at first are counted once', () => {
  const metrics = new MetricsRegistry();
  const count = (name: string): number => {
    const family = metrics.list().find((known) => known.name === name);
    return (family?.cells[0]?.cell as Counter).value;
  };
  /** Four nodes; node 4 lacks replicas of some shards. */
  let state = makeState(4);
  let isRejecting = true;
  const world: CoordinatorPorts = {
    state: () => state,
    settings: () => ({
      movesPerNodeMax: 1,
      pauseMsMax: 200,
      isRebalancing: false,
      repairAfterMs: Infinity,
      copyBytesPerSecondMax: 1,
      retireAfterMs: 0,
    }),
    propose: (command, done) => {
      if (isRejecting) return done(NOT_NOW, 0);
      const outcome = applyMetaCommand(state, command, 0);
      ({ state } = outcome);
      done(null, outcome.planId ?? 0);
    },
    order: (_node, _order, done) => done({ code: 'UNAVAILABLE', message: 'nobody is asked here' }, null),
    isAlive: () => true,
    canReach: () => true,
    leaderOf: () => 0,
    wallMs: () => 0,
    askShard: () => undefined,
    settingsOfShard: () => ({ key: '', commands: [] }),
    copyMemory: AMPLE_MEMORY,
    monoMs: () => 0,
    after: () => undefined,
    wake: () => undefined,
    logger: quietLogger,
  };
  const coordinator = new Coordinator(world, metrics);
  const [shard] = state.shards;
  const from = shard?.replicas[0];
  const to = state.nodes.find(({ id }) => !shard?.replicas.some(({ node }) => node === id));
  if (shard === undefined || from === undefined || to === undefined) throw new Error('nothing to move');
  const move = {
    group: shard.id,
    staysLearner: false,
    add: [{ node: to.id, replica: 0 }],
    drop: [{ node: from.node, replica: from.replica }],
  };
  const plan: NewPlan = { id: 0, kind: 'rebalance', node: 0, note: '', moves: [move] };

  coordinator.begin(plan, () => undefined);
  expect(count('rebalance_total')).toBe(0);
  isRejecting = false;
  coordinator.begin(plan, () => undefined);
  expect(count('rebalance_total')).toBe(1);

  isRejecting = true;
  const poll = (nowMs: number): void => coordinator.poll(nowMs, () => nowMs);
  poll(0);
  poll(1000);
  expect(count('migration_total')).toBe(0);
  isRejecting = false;
  for (const nowMs of [2000, 2100, 2200]) poll(nowMs);
  expect(state.plans[0]?.moves[0]?.phase).toBe('adding');
  expect(count('migration_total')).toBe(1);
});

/** What the meta group allows when a shard has lost its majority. */
import { expect, test } from 'vitest';
import {
  applyMetaCommand,
  decodeMetaState,
  differencesBetween,
  encodeAdvance,
  EMPTY_META,
  encodeBeginPlan,
  encodeMetaRecovered,
  encodeMetaState,
  encodeReport,
  encodeSetting,
  encodePlanAction,
  historyOf,
  openRecovery,
  recoveryFrom,
  REPLICA_ID_GAP,
  successorId,
  VERSION_GAP,
  type MetaOutcome,
  type MetaState,
  type NewMove,
  type PlanKind,
} from '../../../../src/cluster/meta/index.js';
import { makeState } from '../../../support/loop/meta.js';

const START = makeState(4);
const SHARD = START.shards[0];
if (SHARD === undefined) throw new Error('no shard');
const [left, other] = SHARD.replicas;
if (left === undefined || other === undefined) throw new Error('no replicas');
const SUCCESSOR = SHARD.highestId + REPLICA_ID_GAP;

function begin(state: MetaState, kind: PlanKind, move: Partial<NewMove>): MetaOutcome {
  const whole: NewMove = { group: SHARD?.id ?? 0, add: [], drop: [], staysLearner: false, ...move };
  return applyMetaCommand(state, encodeBeginPlan({ id: 0, kind, node: 0, note: '', moves: [whole] }), 100);
}

function recover(state: MetaState, node: number): MetaOutcome {
  return begin(state, 'recover', { add: [{ node, replica: 0 }] });
}

function succeed(state: MetaState, plan = 1): MetaState {
  const advance = {
    plan,
    move: 0,
    from: 'planned',
    to: 'switching',
    replicas: [SUCCESSOR],
    note: '',
  } as const;
  return applyMetaCommand(state, encodeAdvance(advance), 200).state;
}

function shardOf(state: MetaState): MetaState['shards'][number] | undefined {
  return state.shards[0];
}

test('a recovery ends the shard’s other plans, and requesting it again changes nothing', () => {
  const drop = [{ node: other.node, replica: other.replica }];
  const { state: moving } = begin(START, 'replicas', { drop });
  const { state, planId } = recover(moving, left.node);
  expect([planId, state.plans[0]?.moves[0]?.phase]).toEqual([2, 'aborted']);
  expect(openRecovery(state, SHARD.id)?.moves[0]?.drop).toHaveLength(SHARD.replicas.length);
  expect(recover(state, left.node)).toMatchObject({ state, planId: 2 });
  expect(recoveryFrom(state, SHARD.id, left.replica)?.id).toBe(2);
  expect(recoveryFrom(state, SHARD.id, other.replica)).toBeNull();
  const elsewhere = recover(state, other.node);
  expect([elsewhere.state, elsewhere.rejection]).toEqual([
    state,
    `shard ${SHARD.id} is already being recovered from node ${left.node}; to cancel that, run quorate plan abort 2`,
  ]);
  expect(recover(START, 99).rejection).toBe(`node 99 has no replica of shard ${SHARD.id}`);
  expect(begin(START, 'recover', { group: 0, add: [{ node: 1, replica: 0 }] }).rejection).toMatch(
    /exactly one existing shard/,
  );
});

test('once a recovery is ordered, reports from old replicas are rejected, and the successor’s are accepted', () => {
  const state = succeed(recover(START, left.node).state);
  const version = SHARD.configurationVersion + VERSION_GAP;
  expect(shardOf(state)).toMatchObject({ configurationVersion: version, highestId: SUCCESSOR });
  expect(shardOf(state)?.replicas).toEqual(SHARD.replicas);
  const report = (configurationVersion: number, replica: number): MetaState => {
    const replicas = [{ replica, node: left.node, isLearner: false }];
    const members = { configurationVersion, highestId: SUCCESSOR, replicas };
    return applyMetaCommand(state, encodeReport(SHARD.id, members)).state;
  };
  expect(report(SHARD.configurationVersion + 9, other.replica)).toBe(state);
  expect(shardOf(report(version + 1, SUCCESSOR))?.replicas).toHaveLength(1);
});

test('a second recovery, after the first was ended, has higher versions', () => {
  const first = succeed(recover(START, left.node).state);
  const aborting = applyMetaCommand(first, encodePlanAction(1, 'abort'), 300).state;
  const steps = [
    ['switching', 'aborting'],
    ['aborting', 'aborted'],
  ] as const;
  const ended = steps.reduce(
    (state, [from, to]) =>
      applyMetaCommand(state, encodeAdvance({ plan: 1, move: 0, from, to, replicas: [], note: '' })).state,
    aborting,
  );
  const over = applyMetaCommand(ended, encodePlanAction(1, 'end')).state;
  const again = succeed(recover(over, other.node).state, 2);
  expect(shardOf(again)?.configurationVersion).toBe(SHARD.configurationVersion + 2 * VERSION_GAP);
});

test('the meta group continues from the newest state that its node had, with versions above all others', () => {
  const older = { ...START, mapVersion: START.mapVersion - 1, nextNodeId: 2 };
  for (const [state, known] of [
    [START, older],
    [older, START],
    [EMPTY_META, START],
  ] as const) {
    const after = applyMetaCommand(state, encodeMetaRecovered(known, known.metaGroup)).state;
    expect(after).toMatchObject({ clusterId: START.clusterId, nextNodeId: START.nextNodeId + 100 });
    expect(after.mapVersion).toBe(START.mapVersion + VERSION_GAP);
  }
});

test('of two meta group recoveries, one has higher versions for everything: map, members and shards', () => {
  const recoveredAs = (history: number): MetaState => {
    const replica = successorId(3, history);
    const members = {
      configurationVersion: history * VERSION_GAP + 7,
      highestId: replica,
      replicas: [{ replica, node: history, isLearner: false }],
    };
    return applyMetaCommand(EMPTY_META, encodeMetaRecovered(START, members)).state;
  };
  const [lower, higher] = [recoveredAs(1), recoveredAs(2)];
  expect([lower, higher].map(({ metaGroup }) => historyOf(metaGroup))).toEqual([1, 2]);
  expect(higher.mapVersion - lower.mapVersion).toBe(VERSION_GAP);
  const versions = [lower, higher].map((state) => {
    const after = succeed(recover(state, left.node).state, state.nextPlanId);
    return after.shards[0]?.configurationVersion ?? 0;
  });
  expect((versions[1] ?? 0) - (versions[0] ?? 0)).toBe(VERSION_GAP);
  const changed = applyMetaCommand(lower, encodeSetting('rebalance', 'manual')).state;
  expect(differencesBetween(changed, higher)).toEqual(['rebalance was manual and is now its default']);
});

test('the state loads after the recovery of a shard that was replacing all of its nine replicas', () => {
  const replicas = Array.from({ length: 18 }, (_, i) => ({
    replica: 101 + i,
    node: 1 + i,
    isLearner: i >= 9,
  }));
  const report = encodeReport(SHARD.id, { configurationVersion: 20, highestId: 118, replicas });
  const { state } = recover(applyMetaCommand(makeState(18), report).state, 1);
  expect(state.plans[0]?.moves[0]?.drop).toHaveLength(18);
  expect(decodeMetaState(encodeMetaState(state)).plans).toEqual(state.plans);
});

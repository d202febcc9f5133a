import { describe, expect, it } from 'vitest';
import {
  beginning,
  nextStep,
  type MoveFacts,
} from '../../../../../src/cluster/coordinator/moves/move-steps.js';
import type { Move, MovePhase } from '../../../../../src/cluster/meta/index.js';
import type { CatchUp, OrderResponse } from '../../../../../src/foundation/ports/index.js';

type Member = readonly [replica: number, node: number, role?: 'learner'];

const VOTERS: readonly Member[] = [
  [1, 1],
  [2, 2],
  [3, 3],
];

/** Replica 1 on node 1 is to be replaced by replica 4 on node 4. */
function move(phase: MovePhase, change: Partial<Move> = {}): Move {
  const add = [{ node: 4, replica: 4 }];
  const drop = [{ node: 1, replica: 1 }];
  return { group: 7, add, drop, staysLearner: false, phase, sinceMs: 0, note: '', ...change };
}

function seen(members: readonly Member[], change: Partial<OrderResponse> = {}): OrderResponse {
  const replicas = members.map(([replica, node, role]) => ({ replica, node, isLearner: role === 'learner' }));
  const highestId = Math.max(...members.map(([replica]) => replica));
  return {
    members: { configurationVersion: 5, highestId, replicas },
    isJoint: false,
    leader: 2,
    learners: replicas
      .filter(({ isLearner }) => isLearner)
      .map(({ replica }) => ({
        replica,
        isReplicating: true,
        entriesBehind: 3,
        sentBytes: 0,
        totalBytes: 0,
        rejection: '',
      })),
    pausedMs: 0,
    ...change,
  };
}

/** The catch-up progress of replica 4. */
function catchingUp(change: Partial<CatchUp>): CatchUp {
  const none = { entriesBehind: 0, sentBytes: 0, totalBytes: 0, rejection: '' };
  return { replica: 4, isReplicating: true, ...none, ...change };
}

function facts(response: OrderResponse | null, change: Partial<MoveFacts> = {}): MoveFacts {
  const isAlive = (): boolean => true;
  const reportedVersion = response?.members.configurationVersion ?? 0;
  const none = { gone: new Set<number>(), isAborting: false, isOverdue: false };
  return { seen: response, reportedVersion, isAlive, ...none, ...change };
}

const withLearner: readonly Member[] = [...VOTERS, [4, 4, 'learner']];
const isDown4 = { isAlive: (node: number): boolean => node !== 4, isOverdue: true };

describe('a move', () => {
  it('begins with ids that the group never had, or with the change when it adds nothing', () => {
    const members = { configurationVersion: 5, highestId: 9, replicas: [] };
    expect(beginning(move('planned'), members)).toMatchObject({ to: 'adding', replicas: [10] });
    expect(beginning(move('planned', { add: [] }), members)).toMatchObject({ to: 'switching', replicas: [] });
  });

  it('queries the group before it decides anything', () => {
    for (const phase of ['adding', 'catching_up', 'switching', 'aborting'] as const)
      expect(nextStep(move(phase), facts(null))).toMatchObject({ kind: 'order', action: 'observe' });
    for (const phase of ['planned', 'done', 'aborted'] as const)
      expect(nextStep(move(phase), facts(seen(VOTERS)))).toBeNull();
  });

  it('continues with the successor of a learner that was suspect', () => {
    const replaced = seen([...VOTERS, [5, 4, 'learner']]);
    expect(nextStep(move('catching_up'), facts(replaced))).toMatchObject({ to: 'adding', replicas: [5] });
  });

  it('adds its learner once, and under another id when the first one is taken', () => {
    expect(nextStep(move('adding'), facts(seen(VOTERS)))).toMatchObject({
      action: 'add',
      add: [{ node: 4, replica: 4 }],
    });
    expect(nextStep(move('adding'), facts(seen(withLearner)))).toMatchObject({ to: 'catching_up' });
    const taken = seen([
      [1, 1],
      [2, 2],
      [5, 3],
    ]);
    expect(nextStep(move('adding'), facts(taken))).toMatchObject({ to: 'adding', replicas: [6] });
    expect(nextStep(move('catching_up'), facts(taken))).toMatchObject({ to: 'adding', replicas: [6] });
  });

  it('does not mistake a replica on another node with the same id for its own', () => {
    const elsewhere: readonly Member[] = [...VOTERS, [4, 3]];
    for (const phase of ['adding', 'catching_up', 'switching'] as const)
      expect(nextStep(move(phase), facts(seen(elsewhere))), phase).toMatchObject({
        to: 'adding',
        replicas: [5],
      });
    expect(nextStep(move('aborting'), facts(seen([...VOTERS, [4, 3, 'learner']])))).toMatchObject({
      to: 'aborted',
    });
  });

  it('waits until the learner has nearly caught up', () => {
    const far = seen(withLearner, {
      learners: [catchingUp({ entriesBehind: 65 })],
    });
    expect(nextStep(move('catching_up'), facts(far))).toMatchObject({ action: 'observe' });
    const streaming = seen(withLearner, {
      learners: [catchingUp({ isReplicating: false, sentBytes: 1, totalBytes: 2 })],
    });
    expect(nextStep(move('catching_up'), facts(streaming))).toMatchObject({ action: 'observe' });
    expect(nextStep(move('catching_up'), facts(seen(withLearner)))).toMatchObject({ to: 'switching' });
    const isVoter = seen([...VOTERS, [4, 4]]);
    expect(nextStep(move('catching_up'), facts(isVoter))).toMatchObject({ to: 'switching' });
    const stays = move('catching_up', { staysLearner: true, drop: [] });
    expect(nextStep(stays, facts(seen(withLearner)))).toMatchObject({ to: 'done' });
  });

  it('changes voters in one step, after transferring leadership away from a replica that will be removed', () => {
    const change = { action: 'change', promote: [4], remove: [1] };
    expect(nextStep(move('switching'), facts(seen(withLearner)))).toMatchObject(change);
    expect(nextStep(move('switching'), facts(seen(withLearner, { leader: 1 })))).toMatchObject({
      action: 'transfer_leader',
      remove: [1],
    });
    expect(nextStep(move('switching'), facts(seen(withLearner, { isJoint: true })))).toMatchObject({
      action: 'observe',
    });
    // The only voter can't transfer its leadership. The membership change moves the leadership instead.
    const single = seen(
      [
        [1, 1],
        [4, 4, 'learner'],
      ],
      { leader: 1 },
    );
    expect(nextStep(move('switching'), facts(single))).toMatchObject(change);
  });

  it('is not finished until the meta group knows about the change', () => {
    const after = seen([
      [2, 2],
      [3, 3],
      [4, 4],
    ]);
    expect(nextStep(move('switching'), facts(after, { reportedVersion: 4 }))).toBeNull();
    expect(nextStep(move('switching'), facts(after, { reportedVersion: 5 }))).toMatchObject({
      to: 'cleaning',
    });
  });

  it('is cleaned up once the old replicas are removed from the group', () => {
    const after: readonly Member[] = [
      [2, 2],
      [3, 3],
      [4, 4],
    ];
    expect(nextStep(move('switching'), facts(seen(after)))).toMatchObject({ to: 'cleaning' });
    expect(nextStep(move('cleaning'), facts(null))).toEqual({
      kind: 'ask_gone',
      placement: { node: 1, replica: 1 },
    });
    expect(nextStep(move('cleaning'), facts(null, { gone: new Set([1]) }))).toMatchObject({
      to: 'done',
      note: '',
    });
    const isDown = facts(null, { isAlive: (node) => node !== 1 });
    expect(nextStep(move('cleaning'), isDown)).toMatchObject({
      to: 'done',
      note: expect.stringMatching(/node 1 will delete its copy/) as string,
    });
  });

  it('is aborted when its target is lost before the group has changed, and not after', () => {
    for (const [phase, members] of [
      ['adding', VOTERS],
      ['catching_up', withLearner],
      ['switching', withLearner],
    ] as const)
      expect(nextStep(move(phase), facts(seen(members), isDown4)), phase).toMatchObject({ to: 'aborting' });
    const after = seen([
      [2, 2],
      [3, 3],
      [4, 4],
    ]);
    expect(nextStep(move('switching'), facts(after, isDown4))).toMatchObject({ to: 'cleaning' });
  });

  it('is aborted when its target got a replica of the group in another way', () => {
    const members: readonly Member[] = [...VOTERS, [5, 4]];
    const step = nextStep(move('adding', { add: [{ node: 4, replica: 6 }] }), facts(seen(members)));
    expect(step).toMatchObject({ kind: 'advance', to: 'aborting', note: expect.stringContaining('node 4') });
  });

  it('is aborted with the reason when its target rejects the data', () => {
    const rejection = 'no room for 9 bytes';
    const full = seen(withLearner, { learners: [catchingUp({ isReplicating: false, rejection })] });
    expect(nextStep(move('catching_up'), facts(full))).toMatchObject({
      to: 'aborting',
      note: 'node 4 rejected the data: no room for 9 bytes',
    });
  });

  it('removes only its own learner when it is aborted', () => {
    expect(nextStep(move('aborting'), facts(seen([...withLearner, [9, 5, 'learner']])))).toMatchObject({
      action: 'change',
      promote: [],
      remove: [4],
    });
    expect(nextStep(move('aborting'), facts(seen(VOTERS)))).toMatchObject({ to: 'aborted' });
  });

  it('that only removes replicas leaves a live quorum', () => {
    const shrink = move('switching', { add: [], drop: [{ node: 3, replica: 3 }] });
    expect(nextStep(shrink, facts(seen(VOTERS)))).toMatchObject({ action: 'change', remove: [3] });
    const isDown = facts(seen(VOTERS), { isAlive: (node) => node !== 2 });
    expect(nextStep(shrink, isDown)).toMatchObject({
      to: 'aborting',
      note: 'too few of the remaining replicas are responding',
    });
  });
});

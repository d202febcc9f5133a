/** A move whose leadership transfer times out. Each attempt may briefly pause the shard's writes. */
import { beforeEach, expect, it } from 'vitest';
import { must, type Counter } from '../../../../../src/foundation/base/index.js';
import { Coordinator } from '../../../../../src/cluster/coordinator/index.js';
import { encodeAdvance } from '../../../../../src/cluster/meta/index.js';
import type { ControlFailure, OrderResponse } from '../../../../../src/foundation/ports/index.js';
import { FakedCoordinatorWorld } from '../../../../support/loop/coordinator-world.js';
import { makeState } from '../../../../support/loop/meta.js';

const TOO_SLOW: ControlFailure = { code: 'TARGET_TOO_SLOW', message: 'not taken over in time' };
const POLL_MS = 50;

let faked: FakedCoordinatorWorld;
let coordinator: Coordinator;
let nowMs: number;
/** When the group was ordered to transfer its leadership. */
let triedAtMs: number[];
let rejection: ControlFailure;

function run(ms: number): void {
  for (const endMs = nowMs + ms; nowMs < endMs; nowMs += POLL_MS) coordinator.poll(nowMs, () => nowMs);
}

/** Shard 1 is about to leave the node that leads it. The new replica has caught up. */
beforeEach(() => {
  faked = new FakedCoordinatorWorld(makeState(4));
  coordinator = new Coordinator(faked.world, faked.metrics);
  [nowMs, triedAtMs, rejection] = [0, [], TOO_SLOW];
  const shard = must(faked.state.shards[0], 'a shard');
  const from = must(shard.replicas[0], 'a leader');
  const to = must(
    faked.state.nodes.find(({ id }) => shard.replicas.every(({ node }) => node !== id)),
    'a node without it',
  ).id;
  const replica = shard.highestId + 1;
  const drop = [{ node: from.node, replica: from.replica }];
  faked.begin({
    kind: 'migrate',
    moves: [{ group: shard.id, staysLearner: false, add: [{ node: to, replica: 0 }], drop }],
  });
  for (const [at, next] of [
    ['planned', 'adding'],
    ['adding', 'catching_up'],
    ['catching_up', 'switching'],
  ] as const)
    faked.apply(encodeAdvance({ plan: 1, move: 0, from: at, to: next, replicas: [replica], note: '' }));
  const seen: OrderResponse = {
    members: {
      configurationVersion: shard.configurationVersion + 1,
      highestId: replica,
      replicas: [...shard.replicas, { node: to, replica, isLearner: true }],
    },
    isJoint: false,
    leader: from.node,
    learners: [],
    pausedMs: 0,
  };
  faked.reply = ({ action }) => {
    if (action === 'transfer_leader') triedAtMs.push(nowMs);
    return action === 'transfer_leader' ? rejection : seen;
  };
});

it('the leadership stays while the plan is paused, and when it is aborted', () => {
  run(POLL_MS);
  faked.steer(1, 'pause');
  triedAtMs = [];
  run(60_000);
  expect(triedAtMs).toEqual([]);
  faked.steer(1, 'resume');
  run(1000);
  const tries = triedAtMs.length;
  expect(tries).toBeGreaterThan(0);
  faked.steer(1, 'abort');
  run(3000);
  expect(triedAtMs.length).toBe(tries);
  expect(faked.moves(1)[0]?.phase).toBe('aborting');
});

it('a failed transfer counts as a pause only when writes had to wait', () => {
  const pauses = (): number => {
    const family = faked.metrics.list().find(({ name }) => name === 'write_blocked_during_migration_total');
    return (family?.cells[0]?.cell as Counter).value;
  };
  rejection = { code: 'UNAVAILABLE', message: 'nobody is close enough' };
  run(10_000);
  expect([triedAtMs.length > 1, pauses()]).toEqual([true, 0]);
  rejection = TOO_SLOW;
  triedAtMs = [];
  run(60_000);
  expect(pauses()).toBe(triedAtMs.length);
});

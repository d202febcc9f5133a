/** When a request may be skipped, and how the meta group records that. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { must } from '../../../../../src/foundation/base/index.js';
import {
  decideSkip,
  type HaltReport,
  type ReplicaReport,
} from '../../../../../src/cluster/coordinator/index.js';
import {
  applyMetaCommand,
  decodeMetaState,
  encodeMetaState,
  encodeRegister,
  encodeSkipRequest,
} from '../../../../../src/cluster/meta/index.js';
import { makeInstance, makeState } from '../../../../support/loop/meta.js';

const STATE = makeState(3);
const { id: group, replicas, configurationVersion: version } = must(STATE.shards[0], 'a shard');
const PLACE = { index: 7, term: 2, position: 1 };
const REQUEST = { group, ...PLACE, abandoned: [3] };

function report(change: Partial<ReplicaReport> = {}): ReplicaReport {
  const members = { version, voters: replicas.map(({ replica }) => replica), outgoing: [] };
  return { isLeading: false, applied: 6, commit: 9, lastIndex: 9, suspect: null, ...members, ...change };
}

const halted = (change: Partial<HaltReport> = {}): ReplicaReport =>
  report({ halt: { ...PLACE, state: 'halted', ...change } });

/** `givenUp` are positions in `reports`. */
function decide(reports: readonly (ReplicaReport | null)[], givenUp: readonly number[] = []): string {
  const withoutNodes = replicas.filter((_, i) => givenUp.includes(i)).map(({ node }) => node);
  const decision = decideSkip(
    STATE,
    { group, ...PLACE, withoutNodes },
    (node) => reports[replicas.findIndex((replica) => replica.node === node)] ?? null,
  );
  return 'rejection' in decision
    ? decision.rejection.message
    : `abandons ${decision.request?.abandoned.length}`;
}

it('a request can be skipped when every replica halted at it or before it', () => {
  expect(decide([halted(), halted(), halted()], [2])).toBe('abandons 0');
  expect(decide([halted(), halted({ position: 0 }), halted({ index: 5, state: 'parked' })])).toBe(
    'abandons 0',
  );
});

it.each([report({ applied: 7 }), halted({ position: 2 }), halted({ index: 8, position: 0 })])(
  'a replica that got past the request blocks the skip, even if it is given up (%#)',
  (past) => expect(decide([halted(), halted(), past], [2])).toContain('has applied'),
);

it.each([
  ["isn't responding", null],
  ['has not tried', report()],
  ['has not tried', halted({ state: 'retrying' })],
  ['is suspect', report({ suspect: 'its log is damaged' })],
])('a replica that %s must be given up explicitly (%#)', (why, third) => {
  expect(decide([halted(), halted(), third])).toContain(why);
  expect(decide([halted(), halted(), third], [2])).toBe('abandons 1');
});

it('a majority of the voters cannot be given up', () => {
  expect(decide([halted(), null, null], [1, 2])).toContain('a majority');
});

it('a skip waits until the meta group knows all members', () => {
  expect(decide([halted(), halted(), { ...halted(), version: version + 1 }])).toContain(
    'membership is changing',
  );
});

it('the meta group rejects a skip if a node has registered since the survey', () => {
  const node = makeInstance(2);
  const restarted = { ...node, profile: { ...node.profile, bootNumber: 2, nonce: 'second start' } };
  const { state } = applyMetaCommand(STATE, encodeRegister(restarted));
  const outcome = applyMetaCommand(state, encodeSkipRequest(STATE.mapVersion, REQUEST));
  expect(outcome.rejection).toContain('try again');
  expect(outcome.state).toBe(state);
});

it('a skip is recorded once, and survives encoding with and without users', () => {
  const before = makeState(3, 4, 3, 'cluster-a', { min: 7, max: 7 });
  const command = encodeSkipRequest(before.mapVersion, REQUEST);
  const { state } = applyMetaCommand(before, command);
  expect(state.skipped).toEqual([REQUEST]);
  expect(applyMetaCommand(state, command)).toEqual({ state, nodeId: 0 });
  for (const one of [state, { ...state, users: { version: 4, table: Uint8Array.of(1, 2) } }])
    expect(decodeMetaState(encodeMetaState(one))).toEqual(one);
  expect({ 'skipRequest command': command.toHex(), state: encodeMetaState(state).toHex() }).toEqual(
    JSON.parse(readFileSync('test/golden/skipped-requests-v1.json', 'utf8')),
  );
});

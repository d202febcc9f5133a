/** Whether a shard may continue from one replica, what is lost then, and the steps of the recovery. */
import { describe, expect, it } from 'vitest';
import { planToRecover, type ReplicaReport } from '../../../../../src/cluster/coordinator/index.js';
import {
  beginningOfRecovery,
  nextOfRecovery,
} from '../../../../../src/cluster/coordinator/moves/move-steps.js';
import type { Move, MovePhase } from '../../../../../src/cluster/meta/index.js';
import { makeState } from '../../../../support/loop/meta.js';

const STATE = makeState(4);
const SHARD = STATE.shards[0];
if (SHARD === undefined) throw new Error('no shard');
const IDS = SHARD.replicas.map(({ replica }) => replica);
const [A = 0, B = 0, C = 0] = IDS;

function report(change: Partial<ReplicaReport> = {}): ReplicaReport {
  const voters = { version: 1, voters: IDS, outgoing: [] };
  return { isLeading: false, applied: 5, commit: 6, lastIndex: 9, suspect: null, ...voters, ...change };
}

function ask(
  replica: number,
  replies: Readonly<Record<number, ReplicaReport>>,
  group = SHARD?.id ?? 0,
): string {
  const granted = planToRecover(STATE, group, replica, (_, id) => replies[id] ?? null);
  if ('rejection' in granted) return granted.rejection.message;
  return `${granted.plan?.note ?? ''}\n${(granted.losses ?? []).join('\n')}`;
}

describe('a shard', () => {
  it('continues from a replica that answers, and the losses are named', () => {
    const text = ask(A, { [A]: report() });
    expect(text).toMatch(/^recover shard \d+ from replica \d+ on node \d+\n/);
    expect(text).toMatch(/entries up to 9, 6 known to be committed, 5 applied/);
    expect(text.match(/not responding/g)).toHaveLength(2);
    expect(text).toMatch(/acknowledged after entry 9 /);
  });

  it('warns of half-applied transactions, unless it is the only shard', () => {
    expect(ask(A, { [A]: report() })).toMatch(/may be left partly applied[^\n]*$/);
    expect(ask(A, { [A]: report({ preparedParts: 2 }) })).toMatch(/locks in this replica: 2\./);
    const alone = planToRecover(makeState(3, 1), 1, 1, (_, id) => (id === 1 ? report() : null));
    expect(JSON.stringify(alone)).toMatch(/^(?!.*transaction).*are lost/);
  });

  it('is not recovered while a quorum responds or it has a leader', () => {
    expect(ask(A, { [A]: report(), [B]: report() })).toMatch(/has not lost its majority: replica/);
    expect(ask(A, { [A]: report(), [B]: report({ isLeading: true }) })).toMatch(/not lost/);
  });

  it('has lost its majority when the others are suspect, or half of a joint configuration is gone', () => {
    const suspect = report({ suspect: 'a gap', commit: 20 });
    const text = ask(A, { [A]: report(), [B]: suspect, [C]: suspect });
    expect(text).toMatch(/its disk lost data: a gap/);
    expect(text).toMatch(/has more entries, up to entry 20/);
    const joint = report({ version: 2, outgoing: [A, 98, 99] });
    expect(ask(A, { [A]: joint, [B]: report() })).toMatch(/^recover shard \d+ from/);
  });

  it('is not recovered if the replica or shard is unknown', () => {
    expect(ask(77, { [B]: report() })).toMatch(
      new RegExp(`no replica 77; responding replicas: replica ${B} on`),
    );
    expect(ask(A, { [B]: report() })).toMatch(/isn't responding; responding replicas: replica/);
    expect(ask(A, {}, 99)).toMatch(/there is no shard 99; the cluster's shards are 1 to/);
    expect(ask(1, {}, 0)).toMatch(/recover-meta/);
  });
});

describe('the steps of a recovery', () => {
  const placement = { node: 1, replica: 1003 };
  const members = {
    configurationVersion: 50,
    highestId: 3,
    replicas: [{ replica: 1, node: 1, isLearner: false }],
  };
  const move = (phase: MovePhase): Move => {
    const drop = [{ node: 1, replica: 1 }];
    return { group: 7, add: [placement], drop, staysLearner: false, phase, sinceMs: 0, note: '' };
  };
  const facts = {
    seen: null,
    reportedVersion: 0,
    gone: new Set<number>(),
    isAborting: false,
    isOverdue: false,
  };
  const next = (phase: MovePhase, known = members, isAborting = false) =>
    nextOfRecovery(move(phase), known, { ...facts, isAborting, isAlive: () => true });

  it('request the successor until the meta group knows about it', () => {
    expect(beginningOfRecovery(members, 0)).toMatchObject({ to: 'switching', replicas: [1003] });
    expect(next('switching')).toEqual({ kind: 'create_successor', placement, from: 1, version: 51 });
    const known = { ...members, replicas: [{ replica: 1003, node: 1, isLearner: false }] };
    for (const isAborting of [false, true])
      expect(next('switching', known, isAborting)).toMatchObject({ to: 'cleaning' });
    expect(next('cleaning', known)).toMatchObject({ kind: 'ask_gone' });
  });

  it('can be aborted before the successor exists', () => {
    expect(next('switching', members, true)).toMatchObject({ to: 'aborting' });
    expect(next('aborting')).toMatchObject({ to: 'aborted' });
  });
});

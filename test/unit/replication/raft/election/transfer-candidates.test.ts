/**
 * Goal: leadership is transferred only to a replica that can take over. Method: a status with one follower of each
 * kind.
 */
import { expect, it } from 'vitest';

import {
  transferCandidates,
  transferLag,
  type FollowerStatus,
  type RaftStatus,
} from '../../../../../src/replication/raft/index.js';
import { makeConfiguration } from '../../../../support/raft/builders.js';

const follower = (id: number, change: Partial<FollowerStatus> = {}): FollowerStatus =>
  ({
    id,
    state: 'replicate',
    match: 1000,
    recentlyActive: true,
    suspect: false,
    ...change,
  }) as FollowerStatus;

function status(...followers: FollowerStatus[]): RaftStatus {
  const configuration = makeConfiguration([1, 2, 3, 4, 5, 6], { learners: [7] });
  return { configuration, followers, lastIndex: 1000 } as unknown as RaftStatus;
}

it('skips learners and replicas that are unresponsive, suspect or not replicating', () => {
  const found = transferCandidates(
    status(
      follower(2),
      follower(3, { recentlyActive: false }),
      follower(4, { suspect: true }),
      follower(5, { state: 'snapshot' }),
      follower(6, { match: 1 }),
      follower(7),
    ),
  );
  expect(found.map(({ id }) => id)).toEqual([2, 6]);
});

it('treats a follower that is a few entries behind as caught up', () => {
  const lags = [1000, 936, 935, 0].map((match) => transferLag(follower(2, { match }), status()));
  expect(lags).toEqual([0, 0, 1, 936]);
});

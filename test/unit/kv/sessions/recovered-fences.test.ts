/** A recovery loses receipts and fences, which the shards that take over the keys must know too. */
import { expect, it } from 'vitest';

import { ConnectionSessions } from '../../../../src/kv/sessions/connection-sessions.js';
import { ConnectionTag, KvError } from '../../../../src/protocol/index.js';
import { UnacknowledgedPops } from '../../../../src/kv/sessions/unacknowledged-pops.js';

const create = (): ConnectionSessions => new ConnectionSessions(1024, 8, new UnacknowledgedPops());
const tagOf = (grantedMs: number, attempt: number): ConnectionTag =>
  Object.assign(new ConnectionTag(), {
    session: grantedMs,
    grantedMs,
    attempt,
    sequence: 1,
    lowestPending: 1,
  });

it('rejects the sessions from before a recovery in the shards that get its keys', () => {
  const [recovered, second, third] = [create(), create(), create()];
  recovered.rejectUpTo(1000);
  expect(third.fence(tagOf(1500, 2), 2000, false)).toEqual([]);
  second.inherit(recovered.raisedFences);
  third.inherit(second.raisedFences);
  expect(third.check(tagOf(900, 1), 2000, false)).toBe(KvError.connectionEnded);
  expect(third.fence(tagOf(900, 2), 2000, false)).toBe(KvError.connectionEnded);
  expect(third.check(tagOf(1500, 1), 2000, false)).toBe(KvError.fenced);
  expect(third.check(tagOf(1500, 2), 2000, false)).toBeNull();
});

it('rejects a fenced session that a fast clock granted', () => {
  const sessions = create();
  expect(sessions.fence(tagOf(30_000, 2), 2000, false)).toEqual([]);
  sessions.rejectUpTo(3000);
  expect(sessions.check(tagOf(30_000, 1), 2000, false)).toBe(KvError.connectionEnded);
  expect(sessions.check(tagOf(30_001, 1), 2000, false)).toBeNull();
});

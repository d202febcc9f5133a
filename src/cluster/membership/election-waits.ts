/**
 * Makes an administrator's request wait for a group's election, whichever protocol it arrived in
 * (docs/design/cluster.md#calls-between-nodes). The request is repeated until its deadline, but only after a failure that
 * guarantees that nothing has changed. It fails without waiting if the group has lost its quorum.
 */
import type { ErrorReason, GroupId } from '../../foundation/base/index.js';
import type { Clock, ControlFailure, Timers } from '../../foundation/ports/index.js';
import { nameOf, noLeaderOf } from './node-calls.js';
import type { ServedGroups } from './served-groups.js';

/** The failures that an election causes and that are definite. `OUTCOME_UNKNOWN` always goes to the caller. */
const ELECTION_FAILURES: readonly ErrorReason[] = ['SHARD_LEADER_UNKNOWN', 'NOT_LEADER', 'UNAVAILABLE'];
const RETRY_MS = 50;
/** The last attempt starts this long before the deadline, so that the caller gets its result instead of a timeout. */
const REPLY_MS = 200;
/** Limits the retries for a caller that has a distant deadline and has gone away. */
const WAIT_MS_MAX = 60_000;

export interface ElectionWaitsDeps {
  readonly served: Pick<ServedGroups, 'leaderless' | 'unserved' | 'hasMajority'>;
  readonly settings: { readonly limits: { readonly requestTimeoutMs: number } };
  readonly clock: Clock;
  readonly timers: Timers;
}

type Done<T> = (failure: ControlFailure | null, result: T | null) => void;

export class ElectionWaits {
  private isStopped = false;

  constructor(private readonly deps: ElectionWaitsDeps) {}

  stop(): void {
    this.isStopped = true;
  }

  /** `timeoutMs` is the time until the caller's deadline. Without one, `limits.requestTimeoutMs` applies. */
  run<T>(group: GroupId, attempt: (done: Done<T>) => void, done: Done<T>, timeoutMs = Infinity): void {
    const { served, settings, clock, timers } = this.deps;
    const waitMs = timeoutMs === Infinity ? settings.limits.requestTimeoutMs : timeoutMs;
    const lastAttemptMs = clock.monoMs() + Math.min(waitMs, WAIT_MS_MAX) - REPLY_MS;
    const attempted: Done<T> = (failure, result) => {
      if (failure === null || !ELECTION_FAILURES.includes(failure.code)) return done(failure, result);
      if (served.unserved().includes(group) && !served.hasMajority(group))
        return done(noQuorumOf(group), null);
      if (clock.monoMs() + RETRY_MS > lastAttemptMs)
        return done(served.leaderless().includes(group) ? noLeaderOf(group) : failure, null);
      timers.after(RETRY_MS, () => (this.isStopped ? done(failure, null) : attempt(attempted)));
    };
    attempt(attempted);
  }
}

function noQuorumOf(group: GroupId): ControlFailure {
  const message = `${nameOf(group)} has lost its quorum: this node can't reach a majority of its replicas`;
  return { code: 'SHARD_LEADER_UNKNOWN', message };
}

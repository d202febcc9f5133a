/**
 * Membership changes: how the leader proposes a change, and what each replica does when the new configuration takes
 * effect. See docs/design/raft.md#membership-changes for the rules and their rationale.
 *
 *   proposeChange -> entry -> committed -> applyConfiguration -> (if joint, the leader proposes leaving it) -> ...
 */
import { assert } from '../../foundation/base/index.js';
import { isJoint, isMember, leaveJoint, planChange } from './configuration.js';
import { revokeLeases } from './leases.js';
import { maybeCommit, sendHeartbeat } from './replication.js';
import { Progress, type RaftState } from './state.js';
import { wake } from './quiescence.js';
import { becomeFollower } from './election.js';
import {
  EntryKind,
  type ChangeRejection,
  type ChangeResult,
  type Configuration,
  type Entry,
  type MembershipChange,
} from './types.js';

export function proposeChange(state: RaftState, change: MembershipChange): ChangeResult {
  const rejection = rejectionOf(state, change);
  if (rejection !== null) return rejection;
  // An idle group stops its ticks and heartbeats. Wake it even if the change is rejected below, because a lagging
  // learner, for example, can catch up only while the group is awake.
  wake(state, false);
  const planned = planChange(state.configuration, change);
  if (!planned.ok) return rejected('invalid', planned.problem);
  for (const id of change.promote ?? []) {
    const problem = lagProblem(state, id);
    if (problem !== null) return rejected('learner_behind', problem);
  }
  return appendConfiguration(state, planned.configuration);
}

function rejectionOf(state: RaftState, change: MembershipChange): ChangeResult | null {
  const { configuration, log } = state;
  if (state.role !== 'leader') return rejected('not_leader', `replica ${state.id} is not the leader`);
  if (state.transferTarget !== 0)
    return rejected('transferring', `leadership is being transferred to replica ${state.transferTarget}`);
  if (!state.leaderReady)
    return rejected('not_ready', 'the leader has not yet committed an entry in its term');
  if (isJoint(configuration) || log.applied < state.changeIndex)
    return rejected('change_in_progress', `configuration ${configuration.version} is already being changed`);
  if (change.expectedVersion !== configuration.version) {
    const { expectedVersion } = change;
    return rejected(
      'version_mismatch',
      `the change expects configuration version ${expectedVersion}, but the current version is ${configuration.version}`,
    );
  }
  if (log.uncommittedBytes > state.options.uncommittedBytesMax)
    return rejected('overloaded', `${log.uncommittedBytes} bytes are waiting to be committed`);
  return null;
}

function rejected(reason: ChangeRejection, problem: string): ChangeResult {
  return { kind: 'rejected', reason, problem };
}

/** Checks that a learner has caught up. A lagging voter could stall commits (Raft thesis, section 4.2.1). */
function lagProblem(state: RaftState, id: number): string | null {
  const follower = state.follower(id);
  if (follower === null || follower.suspect || !follower.recentlyActive || follower.state !== 'replicate')
    return `replica ${id} is not responding or is still catching up`;
  const lag = state.log.lastIndex - follower.match;
  return lag > state.options.promotionLagMax ? `replica ${id} is ${lag} entries behind` : null;
}

function appendConfiguration(state: RaftState, configuration: Configuration): ChangeResult {
  wake(state, false);
  const { log, term } = state;
  const index = log.lastIndex + 1;
  const data = state.options.configurations.encode(configuration);
  log.append({ index, term, kind: EntryKind.configuration, data });
  state.changeIndex = index;
  revokeLeases(state);
  state.tracing?.changed(configuration);
  state.replicationDue = true;
  return { kind: 'appended', index, term };
}

/**
 * Decodes a configuration entry. Returns null if it isn't newer than the active one, as in a replay after a restart.
 */
export function targetOf(state: RaftState, entry: Entry): Configuration | null {
  assert(entry.kind === EntryKind.configuration, `entry ${entry.index} is not a configuration entry`);
  const target = state.options.configurations.decode(entry.data);
  return target.version > state.configuration.version ? target : null;
}

/**
 * Activates `target`. Its log entry must be committed, and the replica must have durably saved `target` in a separate
 * configuration record.
 */
export function applyConfiguration(state: RaftState, target: Configuration): void {
  const { version } = state.configuration;
  assert(target.version > version, `configuration ${target.version} is not newer than ${version}`);
  const dropped = state.followers.filter(({ id }) => !isMember(target, id));
  state.setConfiguration(target);
  if (state.role === 'leader') lead(state, dropped);
  // Abandon any campaign, because its votes were requested under the old configuration.
  else if (state.role !== 'follower') becomeFollower(state, state.term, 0);
}

function lead(state: RaftState, dropped: readonly Progress[]): void {
  // Send each removed member one last heartbeat, so that it learns that its removal is committed.
  for (const follower of dropped) sendHeartbeat(state, follower, false);
  const { followers, options, log } = state;
  state.followers = state.peers.map(
    (id) => followers.find((follower) => follower.id === id) ?? new Progress(id, log.lastIndex + 1, options),
  );
  state.replicationDue = true;
  if (!state.configuration.voters.includes(state.transferTarget)) state.endTransfer();
  // The heartbeat rounds that confirm pending reads went to the old members, so repeat them with the new members.
  state.reads.restart();
  if (!state.isVoter) {
    stepDown(state);
    return;
  }
  maybeCommit(state);
  maybeLeaveJoint(state);
}

/**
 * A leader that has removed itself steps down (Raft thesis, section 4.2.2). It sends TimeoutNow to the voter with the
 * longest log.
 */
function stepDown(state: RaftState): void {
  let transferee: Progress | null = null;
  for (const follower of state.followers) {
    sendHeartbeat(state, follower, false);
    if (!state.configuration.voters.includes(follower.id)) continue;
    if (transferee === null || follower.match > transferee.match) transferee = follower;
  }
  if (transferee !== null) {
    const { id: from, term, configuration } = state;
    state.outbox.send({
      type: 'timeout_now',
      from,
      to: transferee.id,
      term,
      configurationVersion: configuration.version,
    });
  }
  becomeFollower(state, state.term, 0);
}

/** Proposes leaving a joint configuration as soon as the leader can. Called after every apply and on every tick. */
export function maybeLeaveJoint(state: RaftState): void {
  const { configuration } = state;
  if (!isJoint(configuration) || !configuration.autoLeave) return;
  if (!state.leaderReady || state.transferTarget !== 0 || state.log.applied < state.changeIndex) return;
  appendConfiguration(state, leaveJoint(configuration));
}

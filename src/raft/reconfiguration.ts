/**
 * Changes members: the leader's proposal, and what every replica does when a configuration takes effect.
 * docs/decisions/0005-membership.md has the rules and the reasons for them.
 *
 *   proposeChange -> entry -> committed -> applyConfiguration -> (joint: the leader proposes to leave) -> ...
 */
import { assert } from '../base/index.js';
import { isJoint, isMember, leaveJoint, planChange } from './configuration.js';
import { maybeCommit, sendHeartbeat } from './replication.js';
import { Progress, type RaftState } from './state.js';
import { wake } from './quiescence.js';
import { becomeFollower } from './election.js';
import {
  EntryKind,
  type ChangeRefusal,
  type ChangeResult,
  type Configuration,
  type Entry,
  type MembershipChange,
} from './types.js';

export function proposeChange(state: RaftState, change: MembershipChange): ChangeResult {
  const refusal = refusalOf(state, change);
  if (refusal !== null) return refusal;
  // Wakes the group also for a refused change, because the reason for the refusal can only go away in a group that is
  // awake.
  wake(state, false);
  const planned = planChange(state.configuration, change);
  if (!planned.ok) return refused('invalid', planned.problem);
  for (const id of change.promote ?? []) {
    const problem = lagProblem(state, id);
    if (problem !== null) return refused('learner_behind', problem);
  }
  return appendConfiguration(state, planned.configuration);
}

function refusalOf(state: RaftState, change: MembershipChange): ChangeResult | null {
  const { configuration, log } = state;
  if (state.role !== 'leader') return refused('not_leader', `replica ${state.id} does not lead`);
  if (state.transferTarget !== 0)
    return refused('transferring', `leadership is being handed to replica ${state.transferTarget}`);
  if (!state.leaderReady)
    return refused('not_ready', 'the leader has not committed an entry of its term yet');
  if (isJoint(configuration) || log.applied < state.changeIndex)
    return refused('change_in_progress', `configuration ${configuration.version} is being changed already`);
  if (change.expectedVersion !== configuration.version) {
    const { expectedVersion } = change;
    return refused(
      'version_mismatch',
      `the configuration is version ${configuration.version}, the change expects ${expectedVersion}`,
    );
  }
  if (log.uncommittedBytes > state.options.uncommittedBytesMax)
    return refused('overloaded', `${log.uncommittedBytes} bytes wait to be committed`);
  return null;
}

function refused(reason: ChangeRefusal, problem: string): ChangeResult {
  return { kind: 'refused', reason, problem };
}

/** Thesis, section 4.2.1: a voter that has to catch up first would hold back every commit. */
function lagProblem(state: RaftState, id: number): string | null {
  const follower = state.follower(id);
  if (follower === null || follower.suspect || !follower.recentlyActive || follower.state !== 'replicate')
    return `replica ${id} does not answer, or is still being sent the state`;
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
  state.tracing?.changed(configuration);
  state.replicationDue = true;
  return { kind: 'appended', index, term };
}

/** The configuration that takes effect with this entry; null if the one in force is as new (a replay after a start). */
export function targetOf(state: RaftState, entry: Entry): Configuration | null {
  assert(entry.kind === EntryKind.configuration, `entry ${entry.index} is no configuration`);
  const target = state.options.configurations.decode(entry.data);
  return target.version > state.configuration.version ? target : null;
}

/** `target` is in the log, committed, and durable as a record; now it takes effect. */
export function applyConfiguration(state: RaftState, target: Configuration): void {
  const { version } = state.configuration;
  assert(target.version > version, `configuration ${target.version} after ${version}`);
  const dropped = state.followers.filter(({ id }) => !isMember(target, id));
  state.setConfiguration(target);
  if (state.role === 'leader') lead(state, dropped);
  // The votes were requested, and would be counted, under another configuration.
  else if (state.role !== 'follower') becomeFollower(state, state.term, 0);
}

function lead(state: RaftState, dropped: readonly Progress[]): void {
  // A member that leaves has the entry, and must learn that it is committed. This is the last message it gets.
  for (const follower of dropped) sendHeartbeat(state, follower, false);
  const { followers, options, log } = state;
  state.followers = state.peers.map(
    (id) => followers.find((follower) => follower.id === id) ?? new Progress(id, log.lastIndex + 1, options),
  );
  state.replicationDue = true;
  if (!state.configuration.voters.includes(state.transferTarget)) state.endTransfer();
  // Read rounds were confirmed by the old members: they have to be repeated with the new ones.
  state.reads.restart();
  if (!state.isVoter) {
    stepDown(state);
    return;
  }
  maybeCommit(state);
  maybeLeaveJoint(state);
}

/**
 * Thesis, section 4.2.2: a leader that has removed itself steps down. The voter with the most entries may campaign at
 * once.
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
    state.outbox.messages.push({
      type: 'timeout_now',
      from,
      to: transferee.id,
      term,
      configurationVersion: configuration.version,
    });
  }
  becomeFollower(state, state.term, 0);
}

/**
 * Called whenever something was applied, and with every tick: the leader of a group in a joint configuration leaves
 * it.
 */
export function maybeLeaveJoint(state: RaftState): void {
  const { configuration } = state;
  if (!isJoint(configuration) || !configuration.autoLeave) return;
  if (!state.leaderReady || state.transferTarget !== 0 || state.log.applied < state.changeIndex) return;
  appendConfiguration(state, leaveJoint(configuration));
}

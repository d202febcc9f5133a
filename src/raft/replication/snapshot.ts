/** Snapshots: the leader's side, for a follower that needs compacted entries, and the follower's installation. */
import { assert } from '../../base/index.js';
import type { LogIndex } from '../../base/index.js';
import { acknowledgeAppend } from './append.js';
import type { Progress } from './progress.js';
import { hearLeader } from '../election/roles.js';
import type { MessageOf, RaftState } from '../state.js';

/** The stream to `follower` ended. */
export function handleSnapshotSent(state: RaftState, follower: Progress, index: LogIndex, ok: boolean): void {
  if (follower.state !== 'snapshot') return;
  assert(index <= state.log.commit, `snapshot at ${index} beyond commit ${state.log.commit}`);
  follower.becomeProbe(ok ? index + 1 : follower.match + 1);
  // The leader waits for the acknowledgement of the installation, or for the answer to a heartbeat.
  follower.paused = true;
  // The installation may take longer than a heartbeat: a rejected probe before that would ask for another snapshot.
  follower.installUntilTick = ok ? state.ticks + state.options.electionTicks : 0;
}

/** The snapshot is on disk and verified. It replaces log and state, unless they contain it already. */
export function handleSnapshot(state: RaftState, message: MessageOf<'snapshot'>): void {
  hearLeader(state, message.from);
  if (state.options.suspect) return;
  const { log } = state;
  const { index, term, configuration } = message.snapshot;
  if (log.matches(index, term)) {
    // The log has all of the snapshot, and perhaps acknowledged entries after it, which must stay.
    log.commitTo(index);
  } else if (index > log.commit) {
    log.restore(index, term);
    state.applyFetch = null;
    state.pendingSnapshot = message.snapshot;
    // The sender may have taken it before configuration changes that this replica has applied already.
    if (configuration.version > state.configuration.version) {
      state.setConfiguration(configuration);
    }
  } else {
    assert(
      index < log.truncatedIndex,
      `snapshot at ${index} of term ${term} conflicts with what is committed`,
    );
  }
  acknowledgeAppend(state, message.from, log.commit);
}

/**
 * Former settings, and what to tell someone who still uses one. A stored value of such a name is ignored, so that
 * removing a setting never makes a data directory, a backup or an export unreadable.
 */
const CHECKPOINTS = 'checkpoints are scheduled automatically, and `quorate shard checkpoint` writes one now';
const CHECKS = 'replicas always check each other, and `quorate shard verify` checks them now';
const BALANCING = 'load is measured over one minute; use balance.load and shards.splitLoad';
const HEALTH = 'the probes and `quorate doctor` have fixed thresholds; edit the alert rules for your own';

export const REMOVED_SETTINGS: ReadonlyMap<string, string> = new Map([
  ['audit.fileBytesMax', 'files are rotated at 16 MiB; use audit.filesKept'],
  ['tracing.requestsPerSecondMax', 'a node traces at most 100 requests per second; use tracing.sampleRatio'],
  ['raft.heartbeatTicks', 'leaders send a heartbeat every two ticks; use raft.tickMs'],
  ['raft.preVote', 'pre-vote is always on'],
  ['raft.quiesce', 'idle shards always stop their heartbeats'],
  [
    'raft.clockDriftRatio',
    'leases allow clock speeds to differ by 10%; if yours differ more, leave the cluster setting reads at quorum',
  ],
  ['log.checkpointBytes', CHECKPOINTS],
  ['log.checkpointEntries', CHECKPOINTS],
  ['log.checkpointIntervalMs', CHECKPOINTS],
  ['snapshot.bytesPerSecondMax', 'use the cluster setting moves.bytesPerSecondMax'],
  ['feed.eventsMax', 'use feed.bytesMax'],
  ['disk.ballastBytes', 'the ballast file has 16 MiB; use disk.reserveBytes to keep more space free'],
  ['shutdown.waitForQuorum', 'a shutdown waits for up to shutdown.timeoutMs, and a second signal ends it'],
  ['limits.inflightBytesMax', 'the memory for unanswered commands follows from memory.max'],
  ['balance.loadMin', BALANCING],
  ['balance.windowMs', BALANCING],
  ['moves.perNodeMax', 'a node takes part in two moves at a time; use moves.bytesPerSecondMax'],
  ['moves.pauseMsMax', 'a leadership transfer pauses writes for at most 200 ms'],
  ['shards.retireAfterMs', 'an emptied shard is kept for ten minutes'],
  ['verify.compareMs', CHECKS],
  ['verify.rehashMs', CHECKS],
  [
    'health.nodeSilentMs',
    'a node counts as down after five silent seconds; use repair.afterMs to delay repairs',
  ],
  ['health.leaderlessMs', 'the readiness probe waits for ten election timeouts; use raft.electionTicks'],
  ['health.logStallMs', HEALTH],
  ['health.logWriteMs', HEALTH],
  ['health.replicationLagMs', HEALTH],
  ['health.eventLoopDelayMs', HEALTH],
  ['health.clockOffsetMs', HEALTH],
  ['health.certificateLeftMs', HEALTH],
]);

/** Returns null unless `name` was a setting. `spelling` is the flag or variable that the user wrote. */
export function removedProblem(name: string, spelling = name): string | null {
  const instead = REMOVED_SETTINGS.get(name);
  return instead === undefined ? null : `${spelling} was removed: ${instead}`;
}

/**
 * Scripted runs of the consensus core, in which a follower is tempted to break its promise to a leader that holds a
 * lease. Random schedules rarely produce these orders of events. The checkers are those of the `core` arena.
 */
import { assert } from '../../../src/base/index.js';
import type { RaftOptions } from '../../../src/raft/index.js';
import { makeConfiguration } from '../../support/raft/builders.js';
import { ChaosChecks } from '../../support/raft/chaos-checks.js';
import { RaftCluster } from '../../support/raft/cluster.js';

const OPTIONS: Partial<RaftOptions> = {
  preVote: false,
  checkQuorum: true,
  sendCommitEagerly: true,
  // A replica must read its entries from the log to apply them, so a slow read delays that.
  tailBytesMax: 0,
  lease: { promiseMs: 1000, holdMs: 900, startedAtMs: 0 },
};
/** All earlier promises have expired by then. */
const NOW_MS = 5000;

function checkedCluster(seed: number, voters: number[]): [RaftCluster, ChaosChecks] {
  const cluster = new RaftCluster(makeConfiguration(voters), () => OPTIONS, new Map(), {
    onReady: (replica, ready) => checks.checkReady(replica, ready),
    onApply: (replica, entry) => void checks.checkApplied(replica, entry),
  });
  const checks: ChaosChecks = new ChaosChecks(seed, cluster, new Set());
  return [cluster, checks];
}

/** Replica 1 must be the leader. */
function grantLease(cluster: RaftCluster): void {
  for (const id of cluster.ids()) cluster.raft(id).noteTime(NOW_MS);
  cluster.tick(1, 2);
  cluster.settle();
  assert(cluster.raft(1).leaseUntilMs > NOW_MS, 'the leader holds a lease');
}

/** A response to a follower's old vote request raises its term, and that term's vote request arrives next. */
function newTerm(seed: number): void {
  const [cluster, checks] = checkedCluster(seed, [1, 2, 3]);
  cluster.raft(2).campaign();
  cluster.take(2);
  const oldRequests = cluster.network.splice(0);
  cluster.raft(1).campaign();
  cluster.settle();
  cluster.cut(1, 3);
  grantLease(cluster);

  cluster.isolate(1);
  cluster.raft(3).campaign();
  cluster.take(3);
  const newRequests = cluster.network.splice(0);
  for (const requests of [oldRequests, newRequests]) {
    cluster.network.push(...requests);
    cluster.settle();
    assert(cluster.raft(2).term === cluster.raft(3).term, 'the follower has learned of the new term');
  }
  checks.checkAll(NOW_MS);
}

/** The leader removes itself, but is slow to apply that change. The only remaining voter campaigns. */
function soleVoter(seed: number): void {
  const [cluster, checks] = checkedCluster(seed, [1, 2]);
  const [leader, follower] = [cluster.raft(1), cluster.raft(2)];
  leader.campaign();
  cluster.settle();
  grantLease(cluster);
  cluster.at(1).holdFetches = true;
  leader.proposeChange({ remove: [1], expectedVersion: leader.configuration.version });
  cluster.settle();
  assert(follower.configuration.voters.length === 1, 'the follower has applied the change');
  assert(leader.leaseUntilMs > NOW_MS, 'the leader still holds its lease');
  follower.campaign();
  cluster.settle();
  checks.checkAll(NOW_MS);
}

export const LEASE_SCENARIOS = { newTerm, soleVoter };

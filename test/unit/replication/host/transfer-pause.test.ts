/** The write pause during a leader transfer is bounded whenever the caller sets a limit. */
import { expect, test } from 'vitest';
import type { TransferOutcome } from '../../../../src/replication/host/index.js';
import { TestHosts, type TestNode } from '../../../support/loop/hosts.js';

function ledGroup(): { hosts: TestHosts; leader: TestNode; transferee: number } {
  const hosts = new TestHosts(3);
  hosts.addGroup(1);
  hosts.start();
  const leader = hosts.leader(1);
  hosts.world.run(500);
  return { hosts, leader, transferee: (leader.id % 3) + 1 };
}

/** Transfers the leadership to the replica, and waits for the outcome. */
function transfer(hosts: TestHosts, leader: TestNode, to: number, pauseMsMax: number): TransferOutcome {
  const { leaderTransfers } = leader.host;
  const outcomes: TransferOutcome[] = [];
  expect(leaderTransfers.begin(leader.replica(1), { reason: 'request', to })).toBe(to);
  leaderTransfers.watch(leader.replica(1), pauseMsMax, (outcome) => outcomes.push(outcome));
  hosts.world.until(() => outcomes.length > 0, 'the transfer is over', 1000);
  return outcomes[0] as TransferOutcome;
}

test('a transfer that pauses writes for too long is canceled, and the leader continues', () => {
  const { hosts, leader, transferee } = ledGroup();
  const { raft: other } = hosts.node(transferee).replica(1);
  const step = other.step.bind(other);
  other.step = (message) => (message.type === 'timeout_now' ? 'taken' : step(message));
  const outcome = transfer(hosts, leader, transferee, 40);
  expect(outcome).toMatchObject({ isDone: false, hasPaused: true });
  expect(outcome.tookMs).toBeLessThanOrEqual(50);
  const { raft } = leader.replica(1);
  expect([raft.role, raft.isTransferring]).toEqual(['leader', false]);
});

test('a transferee that takes the leadership ends the pause, and nothing is undone', () => {
  const { hosts, leader, transferee } = ledGroup();
  const outcome = transfer(hosts, leader, transferee, 5000);
  expect(outcome).toMatchObject({ isDone: true });
  expect(hosts.leader(1).id).toBe(transferee);
  expect(outcome.pausedMs).toBeLessThan(5000);
});

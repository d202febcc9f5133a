import { expect, test } from 'vitest';
import { BUSY_ROUND_MESSAGES, NearestPeer } from '../../../../src/replication/host/nearest-peer.js';
import { getCommand, RecordingSink } from '../../../support/loop/commands.js';
import { TestHosts, TICK_MS } from '../../../support/loop/hosts.js';
import { makeConfiguration, makeMessage } from '../../../support/raft/builders.js';

/** Groups 1 and 2 are on the same nodes. */
const CONFIGURATIONS = [
  [1, 2, 3],
  [3, 1, 2],
  [1, 3, 4],
].map((nodes) => makeConfiguration(nodes));

/** Simulates a tick with this many messages, and then sends round 100 of group 1. */
function racing(messages: number): NearestPeer {
  const peer = new NearestPeer((group) => CONFIGURATIONS[group - 1]);
  for (let round = 1; round <= messages; round++) peer.onSent(1, makeMessage('read_round', { round }));
  peer.tick();
  peer.onSent(1, makeMessage('read_round', { round: 100 }));
  return peer;
}

function reply(peer: NearestPeer, from: number, group: number, round: number): number {
  peer.onReceived(from, group, makeMessage('read_round_response', { round }));
  return peer.nodeOf(group);
}

test('a node with few reads asks all voters', () => {
  expect(reply(racing(BUSY_ROUND_MESSAGES - 1), 2, 1, 100)).toBe(0);
});

test('the first node to answer the first round of a tick is the nearest until the next tick', () => {
  const peer = racing(BUSY_ROUND_MESSAGES);
  expect(reply(peer, 2, 1, 99)).toBe(0);
  expect(reply(peer, 2, 2, 100)).toBe(0);
  expect(reply(peer, 3, 1, 100)).toBe(3);
  expect(reply(peer, 2, 1, 100)).toBe(3);
  for (let i = 0; i < BUSY_ROUND_MESSAGES; i++) peer.onSent(1, makeMessage('read_round', { round: 101 + i }));
  peer.tick();
  expect(peer.nodeOf(1)).toBe(0);
});

test('groups on the same nodes share the nearest node, and other groups find their own', () => {
  const peer = racing(BUSY_ROUND_MESSAGES);
  reply(peer, 3, 1, 100);
  expect([2, 3].map((group) => peer.nodeOf(group))).toEqual([3, 0]);
  peer.onSent(3, makeMessage('read_round', { round: 7 }));
  reply(peer, 4, 3, 7);
  expect([1, 2, 3].map((group) => peer.nodeOf(group))).toEqual([3, 3, 4]);
});

function startReading() {
  const hosts = new TestHosts(3);
  hosts.addGroup(1);
  const leader = hosts.start().leader(1);
  const sink = new RecordingSink();
  const command = getCommand('a');
  let count = 0;
  const read = (): void => leader.replica(1).submitRead(command, 0, command.length, sink, ++count);
  const unanswered = (): number => count - sink.lines.filter((line) => line.endsWith(': nil')).length;
  return { hosts, leader, read, unanswered };
}

test('reads are answered when the nearest node dies', () => {
  const { hosts, leader, read, unanswered } = startReading();
  hosts.peers.latencyMs = () => 0.1;
  for (let i = 0; leader.host.nearestNodeOf(1) === 0 && i < 1000; i++) {
    read();
    hosts.world.run(TICK_MS / BUSY_ROUND_MESSAGES);
  }
  hosts.node(leader.host.nearestNodeOf(1)).host.halt();
  read();
  hosts.world.run(3 * TICK_MS);
  expect(unanswered()).toBe(0);
});

test('with distant followers, a stream of reads takes one round per millisecond, and waits no longer for it', () => {
  const { hosts, leader, read, unanswered } = startReading();
  const [roundTripMs, durationMs, readsPerMs] = [8, 40, 10];
  hosts.peers.latencyMs = () => roundTripMs / 2;
  const sentBefore = leader.count('raft_messages_sent_total');
  for (let i = 0; i < durationMs * readsPerMs; i++) {
    read();
    hosts.world.run(1 / readsPerMs);
    expect(unanswered()).toBeLessThanOrEqual((roundTripMs + 1.5) * readsPerMs);
  }
  // A round is at most two messages, and there are some heartbeats.
  const sent = leader.count('raft_messages_sent_total') - sentBefore;
  expect(sent).toBeGreaterThan(durationMs / 2);
  expect(sent).toBeLessThan(3 * durationMs);
});

import { expect, test } from 'vitest';
import { BUSY_ROUND_MESSAGES, NearestPeer } from '../../../src/host/nearest-peer.js';
import { getCommand, RecordingSink } from '../../support/loop/commands.js';
import { TestHosts, TICK_MS } from '../../support/loop/hosts.js';
import { makeMessage } from '../../support/raft/builders.js';

/** Simulates a tick with this many messages, and then sends round 100 of group 1. */
function racing(messages: number): NearestPeer {
  const peer = new NearestPeer();
  for (let round = 1; round <= messages; round++) peer.onSent(1, makeMessage('read_round', { round }));
  peer.tick();
  peer.onSent(1, makeMessage('read_round', { round: 100 }));
  return peer;
}

function reply(peer: NearestPeer, from: number, group: number, round: number): number {
  peer.onReceived(from, group, makeMessage('read_round_response', { round }));
  return peer.node;
}

test('a node with few reads asks all voters', () => {
  expect(reply(racing(BUSY_ROUND_MESSAGES - 1), 2, 1, 100)).toBe(0);
});

test('the first node to answer the first round of a tick is the nearest until the next tick', () => {
  const peer = racing(BUSY_ROUND_MESSAGES);
  expect(reply(peer, 2, 1, 99)).toBe(0);
  expect(reply(peer, 2, 7, 100)).toBe(0);
  expect(reply(peer, 3, 1, 100)).toBe(3);
  expect(reply(peer, 2, 1, 100)).toBe(3);
  peer.tick();
  expect(peer.node).toBe(0);
});

test('reads are answered when the nearest node dies', () => {
  const hosts = new TestHosts(3);
  hosts.addGroup(1);
  const leader = hosts.start().leader(1);
  const sink = new RecordingSink();
  const command = getCommand('a');
  let count = 0;
  const read = (): void => leader.replica(1).submitRead(command, 0, command.length, sink, ++count);
  while (leader.host.nearestNode === 0 && count < 1000) {
    read();
    hosts.world.run(TICK_MS / BUSY_ROUND_MESSAGES);
  }
  hosts.node(leader.host.nearestNode).host.halt();
  read();
  hosts.world.run(3 * TICK_MS);
  expect(sink.lines.filter((line) => line.endsWith(': nil'))).toHaveLength(count);
});

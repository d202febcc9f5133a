/**
 * Work that has to wait for the log write in flight starts no turn (docs/design/requests.md#short-paths). The host is not
 * started, so there are no ticks, which would start turns too.
 */
import { afterEach, expect, test, vi } from 'vitest';
import { RaftFrameWriter } from '../../../../src/replication/codec/index.js';
import { MessageInbox } from '../../../../src/replication/host/raft-messages.js';
import type { Message } from '../../../../src/replication/raft/index.js';
import { getCommand, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { TestHosts } from '../../../support/loop/hosts.js';
import { makeEntry, makeMessage } from '../../../support/raft/builders.js';
import { raftHeader } from '../../../support/raft/header.js';

const FLUSH_MS = 100;

afterEach(() => void vi.restoreAllMocks());

function setUp(voters: readonly number[]) {
  const hosts = new TestHosts(voters.length);
  hosts.flushMs = () => FLUSH_MS;
  hosts.peers.isolate(1);
  const node = hosts.node(1);
  const replica = node.addReplica(1, voters);
  const deliver = vi.spyOn(MessageInbox.prototype, 'deliver'); // called once per turn
  /** How many turns run in the millisecond after `act`. */
  const turnsAfter = (act: () => void): number => {
    deliver.mockClear();
    act();
    hosts.world.run(1);
    return deliver.mock.calls.length;
  };
  return { world: hosts.world, node, replica, turnsAfter };
}

test('writes start no turn while a log write is in flight, but a read does', () => {
  const { world, node, replica, turnsAfter } = setUp([1]);
  replica.raft.campaign();
  replica.markDirty();
  world.until(() => replica.serves && !node.store.writing, 'the replica leads');
  const sink = new RecordingSink();
  const [set, get] = [setCommand('a', '1'), getCommand('b')];
  const write = (): void => replica.submitWrite(set, 0, set.length, sink, 1);
  const { flushes } = node.store;

  expect(turnsAfter(write)).toBe(1);
  for (let i = 0; i < 10; i++) expect(turnsAfter(write)).toBe(0);
  expect(turnsAfter(() => replica.submitRead(get, 0, get.length, sink, 2))).toBe(1);
  expect(sink.take()).toEqual(['2: nil']);
  for (let i = 0; i < 10; i++) expect(turnsAfter(write)).toBe(0);

  world.run(3 * FLUSH_MS);
  expect(sink.take()).toEqual(Array.from({ length: 21 }, () => '1: ok'));
  expect(node.store.flushes - flushes).toBe(2);
});

test('appends start no turn while a log write is in flight, but a heartbeat does', () => {
  const { world, node, replica, turnsAfter } = setUp([1, 2, 3]);
  const receive = (message: Message): void => {
    const writer = new RaftFrameWriter();
    writer.begin(raftHeader({ node: 2, wallMs: node.clock.wallMs() }));
    writer.add(1, message);
    node.host.onRaftFrame(2, writer.finish().slice());
  };
  const fromLeader = { from: 2, to: 1, term: 1 };
  let lastIndex = 0;
  const append = (): void => {
    const prevIndex = lastIndex++;
    const entries = [makeEntry(lastIndex, 1)];
    receive(makeMessage('append', { ...fromLeader, prevIndex, prevTerm: Math.min(prevIndex, 1), entries }));
  };
  const { flushes } = node.store;

  expect(turnsAfter(append)).toBe(1);
  for (let i = 0; i < 10; i++) expect(turnsAfter(append)).toBe(0);
  expect(turnsAfter(() => receive(makeMessage('heartbeat', fromLeader)))).toBe(1);
  for (let i = 0; i < 10; i++) expect(turnsAfter(append)).toBe(0);

  world.run(3 * FLUSH_MS);
  expect(replica.raft.lastIndex).toBe(21);
  expect(node.store.flushes - flushes).toBe(2);
});

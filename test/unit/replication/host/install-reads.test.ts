/** Goal: while a snapshot is being installed, follower reads see the old state, see the new state, or are rejected. */
import { Consistency } from '../../../../src/foundation/base/index.js';
import { expect, test } from 'vitest';
import { NO_QUEUE, readFlags } from '../../../../src/replication/group/index.js';
import { getCommand, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { TestHosts, type TestNode } from '../../../support/loop/hosts.js';

const STALE = readFlags(Consistency.stale, 60_000);

/** A follower that missed more entries than the log retains, and is about to reconnect. */
function lagging(): { hosts: TestHosts; away: TestNode } {
  const hosts = new TestHosts(3, { seed: 1 });
  hosts.addGroup(1, { bytes: 1 << 30, entries: 20 });
  hosts.start();
  const { world, peers } = hosts;
  const leader = hosts.leader(1);
  const away = hosts.node((leader.id % 3) + 1);
  const writes = new RecordingSink();
  const set = (key: string, value: string): void => {
    const command = setCommand(key, value);
    leader.replica(1).submitWrite(command, 0, command.length, writes, 0);
    world.run(5);
  };
  set('k', '1'); // never changed again
  world.until(() => hosts.agree(1), 'all agree');
  const first = new RecordingSink();
  const get = getCommand('k');
  away.replica(1).submitRead(get, 0, get.length, first, 0);
  world.until(() => first.lines.length > 0, 'the follower knows an index');
  peers.isolate(away.id);
  for (let i = 0; i < 80; i++) set(`other${i}`, 'x'.repeat(2000));
  peers.healAll();
  return { hosts, away };
}

test.each([
  ['stale', STALE, NO_QUEUE],
  ['internal', Consistency.linearizable, NO_QUEUE],
  ['linearizable', Consistency.linearizable, 2],
])('%s reads never miss a key while a snapshot is installed', (_name, flags, queueId) => {
  const { hosts, away } = lagging();
  const replica = away.replica(1);
  const sink = new RecordingSink();
  const get = getCommand('k');
  let token = 0;
  const read = (): void => {
    if (replica.servesAnyReads) replica.submitRead(get, 0, get.length, sink, ++token, flags, queueId);
  };
  // Also read during the turn in which the Raft core learns that the file has arrived.
  const step = replica.step.bind(replica);
  replica.step = (message) => {
    const verdict = step(message);
    if (message.type === 'snapshot') read();
    return verdict;
  };
  for (let ms = 0; ms < 3000; ms++) {
    for (let i = 0; i < 3; i++) read();
    hosts.world.run(1);
  }
  expect(replica.snapshotsInstalled).toBeGreaterThan(0);
  hosts.world.until(() => sink.lines.length === token, 'every read has its answer');
  const replies = sink.lines.filter((line) => !line.includes('rejected'));
  expect(replies.filter((line) => !line.endsWith(': "1"'))).toEqual([]);
  expect(replies.length).toBeGreaterThan(1000);
  // Reads that were pending when the installation began are sent to the leader.
  const rejected = sink.lines.filter((line) => line.includes('rejected'));
  expect(rejected.length).toBeGreaterThan(0);
  expect(rejected.filter((line) => !/rejected (NOT_LEADER|TOO_STALE)/.test(line))).toEqual([]);
});

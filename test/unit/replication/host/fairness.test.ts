/** One group gets more writes than the disk can handle. The node's other groups must not wait for it. */
import { expect, test } from 'vitest';
import type { CommandSink } from '../../../../src/replication/group/index.js';
import { getCommand, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { TestHosts, type TestNode } from '../../../support/loop/hosts.js';

const HOT = 1;
const OTHERS = [2, 3, 4, 5];
const FLUSH_MS = 4;
const VALUE = new Uint8Array(100_000);
/** Five times as many writes as one turn accepts. */
const WRITES_AT_ONCE = 50;

/** Each answered write is followed by another one. */
function flood(node: TestNode): { replied: number } {
  const command = setCommand('hot', VALUE);
  const count = { replied: 0 };
  const submit = (): void => node.replica(HOT).submitWrite(command, 0, command.length, sink, 1);
  const sink: CommandSink = {
    onResult: () => {
      count.replied++;
      submit();
    },
    onRejected: (_, reason) => expect.unreachable(`rejected: ${reason}`),
  };
  for (let i = 0; i < WRITES_AT_ONCE; i++) submit();
  return count;
}

test('a group that floods its node does not block other groups’ reads and writes', () => {
  const hosts = new TestHosts(1, { raft: { uncommittedBytesMax: 64 << 20 } });
  hosts.flushMs = () => FLUSH_MS;
  for (const group of [HOT, ...OTHERS]) hosts.addGroup(group);
  hosts.start();
  const node = hosts.leader(HOT);
  for (const group of OTHERS) hosts.leader(group);
  const count = flood(node);
  hosts.world.run(100);
  expect(count.replied).toBeGreaterThan(WRITES_AT_ONCE);
  for (let round = 0; round < 20; round++) {
    const sink = new RecordingSink();
    const before = count.replied;
    for (const group of OTHERS) {
      const [write, read] = [setCommand('a', String(round)), getCommand('a')];
      node.replica(group).submitWrite(write, 0, write.length, sink, group);
      node.replica(group).submitRead(read, 0, read.length, sink, 10 * group);
    }
    // Wait for the write in flight, the hot group's turn, and their own write.
    hosts.world.run(3 * FLUSH_MS);
    expect(sink.lines.length).toBe(2 * OTHERS.length);
    expect(count.replied).toBeGreaterThan(before);
  }
});

/** Forwarded reads for which a witness replaces the ReadIndex round (docs/decisions/0101-fewer-rounds.md). */
import { expect, test } from 'vitest';
import { getCommand, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../../support/loop/replica.js';

function read(t: ReplicaUnderTest, sink: RecordingSink, token: number, isWitnessed: boolean): void {
  const command = getCommand('a');
  t.replica.submitRead(command, 0, command.length, sink, token, 0, isWitnessed);
}

test('a witnessed read sends no message, and sees what is committed', () => {
  const t = new ReplicaUnderTest([1, 2, 3]).lead();
  const sink = new RecordingSink();
  const command = setCommand('a', '1');
  t.replica.submitWrite(command, 0, command.length, sink, 1);
  t.settle();
  t.acknowledge();
  t.host.sent.length = 0;
  read(t, sink, 2, true);
  t.settle();
  expect(sink.take()).toEqual(['1: ok', '2: "1"']);
  expect(t.host.sent.filter(({ type }) => type === 'read_round')).toEqual([]);
});

test.each([
  [true, false],
  [false, true],
])('a witness does not confirm other reads of its batch (%s, %s)', (first, second) => {
  const t = new ReplicaUnderTest([1, 2, 3]).lead();
  const sink = new RecordingSink();
  read(t, sink, 1, first);
  read(t, sink, 2, second);
  t.settle();
  expect(sink.take()).toEqual([]);
  t.confirmReads();
  t.settle();
  expect(sink.take()).toEqual(['1: nil', '2: nil']);
});

test('a witnessed read stays behind an earlier read of its sink that waits for a round', () => {
  const t = new ReplicaUnderTest([1, 2, 3]).lead();
  const [sink, other] = [new RecordingSink(), new RecordingSink()];
  read(t, sink, 1, false);
  t.settle();
  read(t, sink, 2, true);
  t.settle();
  read(t, other, 3, true);
  t.settle();
  expect([sink.take(), other.take()]).toEqual([[], ['3: nil']]);
  t.confirmReads();
  t.settle();
  expect(sink.take()).toEqual(['1: nil', '2: nil']);
});

test('a stopped replica cannot be a witness', () => {
  const t = new ReplicaUnderTest([1, 2, 3]);
  t.step('heartbeat', { from: 3, term: 2 });
  expect(t.replica.witnessTerm).toBe(2);
  t.replica.stop();
  expect(t.replica.witnessTerm).toBe(0);
});

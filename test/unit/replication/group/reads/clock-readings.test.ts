/** Reading the clock costs a tenth of a short read, so short reads share one reading. */
import { expect, test, vi } from 'vitest';
import { getCommand, RecordingSink, setCommand } from '../../../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../../../support/loop/replica.js';

/** A leader with one confirmed batch of reads. */
function setUp(valueBytes: number, readCount: number) {
  const t = new ReplicaUnderTest().lead();
  const { replica } = t;
  const [set, get] = [setCommand('a', 'x'.repeat(valueBytes)), getCommand('a')];
  replica.submitWrite(set, 0, set.length, new RecordingSink(), 0);
  t.settle();
  const sink = new RecordingSink();
  for (let i = 0; i < readCount; i++) replica.submitRead(get, 0, get.length, sink, i);
  replica.requestReadIndexes();
  replica.processReady();
  return { replica, sink, clock: t.host.clock };
}

const CASES = [
  { kind: 'short', valueBytes: 100, readsPerReading: 16 },
  { kind: 'long', valueBytes: 16 * 1024, readsPerReading: 1 },
];

test.each(CASES)(
  'the clock is read once per $readsPerReading $kind reads',
  ({ valueBytes, readsPerReading }) => {
    const readings = (readCount: number): number => {
      const { replica, sink, clock } = setUp(valueBytes, readCount);
      const monoMs = vi.spyOn(clock, 'monoMs');
      replica.applyCommitted(Infinity);
      expect(sink.lines).toHaveLength(readCount);
      return monoMs.mock.calls.length;
    };
    expect(readings(96) - readings(32)).toBe(64 / readsPerReading);
  },
);

test.each(CASES)(
  'a turn that is out of time ends after $readsPerReading $kind reads',
  ({ valueBytes, readsPerReading }) => {
    const { replica, sink, clock } = setUp(valueBytes, 64);
    for (let turn = 0; turn < 3; turn++) {
      expect(replica.applyCommitted(clock.monoMs())).toBe(true);
      expect(sink.take()).toHaveLength(readsPerReading);
    }
  },
);

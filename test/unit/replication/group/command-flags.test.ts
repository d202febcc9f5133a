/** Every field of a command's flags is read back correctly, regardless of the other fields. */
import { expect, test } from 'vitest';
import { Consistency } from '../../../../src/foundation/base/index.js';
import {
  CommandFlag,
  consistencyOf,
  hasFlag,
  isInLog,
  maxStalenessMsOf,
  readFlags,
  withFlag,
} from '../../../../src/replication/group/index.js';

test.each([0, 1, 10_000, 86_400_000, 0xffffffff])(
  'an age of %d ms does not interfere with the other fields',
  (ageMs) => {
    for (const consistency of Object.values(Consistency)) {
      let flags = readFlags(consistency, ageMs);
      for (const flag of Object.values(CommandFlag)) {
        expect(hasFlag(flags, flag)).toBe(false);
        flags = withFlag(withFlag(flags, flag), flag);
        expect(hasFlag(flags, flag)).toBe(true);
      }
      expect([consistencyOf(flags), maxStalenessMsOf(flags)]).toEqual([consistency, ageMs]);
    }
  },
);

test('writes go through the log, and so do reads that are flagged for it', () => {
  const read = readFlags(Consistency.stale, 0xffffffff);
  expect([isInLog(read), isInLog(CommandFlag.write), isInLog(withFlag(read, CommandFlag.readInLog))]).toEqual(
    [false, true, true],
  );
});

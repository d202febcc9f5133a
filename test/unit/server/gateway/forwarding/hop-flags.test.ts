/** Which flags of a forwarded command reach the leader's node. */
import { expect, test } from 'vitest';
import { Consistency } from '../../../../../src/foundation/base/index.js';
import { CommandFlag, readFlags } from '../../../../../src/replication/group/index.js';
import {
  decodeHops,
  encodeHops,
  hopCountOf,
} from '../../../../../src/server/gateway/forwarding/shard-forwarder.js';

test.each([
  ['a write', CommandFlag.write],
  ['a write that follows reads', CommandFlag.write + CommandFlag.afterReads],
  ['a new pop', CommandFlag.write + CommandFlag.newPop],
  ['a read in the log', CommandFlag.readInLog],
  ['a read in the log that follows reads', CommandFlag.readInLog + CommandFlag.afterReads],
  ['a read', Consistency.linearizable],
  ['an independent read', CommandFlag.independent],
  ['a quorum read', Consistency.quorum],
])('%s arrives unchanged', (_what, flags) => {
  const hops = encodeHops(flags);
  expect(hopCountOf(hops)).toBe(1);
  expect(decodeHops(hops, (flags & CommandFlag.write) !== 0)).toBe(flags);
});

test('a stale read is linearizable at the leader, which is no weaker', () => {
  expect(decodeHops(encodeHops(readFlags(Consistency.stale, 10_000)), false)).toBe(Consistency.linearizable);
});

/**
 * Trial runs of large writes. test/unit/replication/shard-replica/memory/key-claims.test.ts compares their results with every
 * command's real growth.
 */
import { afterEach, expect, test } from 'vitest';
import { SHARED_ARENAS } from '../../../../src/shard/store/index.js';
import { call } from '../../../support/loop/commands.js';
import { freeAllTables } from '../../../support/table-memory.js';
import { chunksOf, cmd, KvDriver } from './kv-driver.js';

const LARGE = 'v'.repeat(1_000_000);

afterEach(freeAllTables);

test.each([
  ['an append', () => call('append', 'string', LARGE), { bytes: LARGE.length, items: 0 }],
  ['a new field value', () => call('hset', 'hash', 'field', LARGE.toUpperCase()), { bytes: 0, items: 0 }],
  [
    'a transaction',
    () => cmd.transaction([call('del', 'hash'), call('setrange', 'string', 5, LARGE.toUpperCase())]),
    { bytes: 0, items: 0 },
  ],
  ['too much work', () => call('rpush', 'list', ...Array<string>(20).fill(LARGE)), null],
  ['a random choice', () => cmd.transaction([call('spop', 'set'), cmd.set('new', LARGE)]), null],
])('trials of %s leave the shard unchanged, and their memory doesn’t pile up', (_, make, growth) => {
  const d = new KvDriver({ valueBytesMax: 2 ** 24 });
  d.apply(cmd.set('string', LARGE), call('hset', 'hash', 'field', LARGE), call('sadd', 'set', 'a', 'b'));
  const content = (): Buffer => Buffer.concat(chunksOf(d.kv));
  const before = content();
  const request = make();
  const { allocatedBytes } = SHARED_ARENAS.figures;
  for (let i = 0; i < 20; i++) expect(d.kv.realGrowthOf(request, 0, request.length, 0)).toEqual(growth);
  expect(SHARED_ARENAS.figures.allocatedBytes - allocatedBytes).toBeLessThan(4 * LARGE.length);
  expect(content().equals(before)).toBe(true);
});

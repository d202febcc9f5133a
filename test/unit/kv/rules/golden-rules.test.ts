/** Bytes of rules by key prefix in commands and snapshots, pinned in test/golden/kv-rules-v1.json; see golden.test.ts. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { chunksOf, cmd, loadedFrom } from '../kv-driver.js';
import { RuleDriver, SCAN_FOR_RULES } from './rule-driver.js';

interface Golden {
  readonly 'kv entries': readonly string[];
  readonly 'kv snapshot': readonly string[];
  readonly 'kv state hash': string;
}

const golden = JSON.parse(
  readFileSync(new URL('../../../golden/kv-rules-v1.json', import.meta.url), 'utf8'),
) as Golden;
const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');

it('what this program writes is the sample', () => {
  const shard = new RuleDriver({}, { initialClusterVersion: 6 });
  shard.apply(cmd.set('a:1', 'one'), cmd.inDatabase(2, cmd.set('a:b:2', 'two')));
  shard.setRules({ 'a:': { bytesMax: 30, eviction: 'lru' }, 'a:b:': { ttlMs: 5000, eviction: 'never' } });
  shard.apply(SCAN_FOR_RULES, cmd.set('a:3', 'refused'));
  shard.settle();
  const written: Golden = {
    'kv entries': shard.log.map(hex),
    'kv snapshot': chunksOf(shard.kv).map(hex),
    'kv state hash': shard.kv.stateHash(),
  };
  expect(written).toEqual(golden);
});

it('the sample can be read', () => {
  const kv = loadedFrom(golden['kv snapshot'].map((text) => Uint8Array.from(Buffer.from(text, 'hex'))));
  expect([kv.stateHash(), kv.rules.list.map(({ usage }) => usage.bytes)]).toEqual([
    golden['kv state hash'],
    [24, 24],
  ]);
});

/** A tag's marker is as evictable as its number says (docs/design/memory.md#markers-of-tags). */
import { expect, it } from 'vitest';
import type { EvictionPolicy, ItemRef } from '../../../../../src/shard/store/index.js';
import { chunksOf, loadedFrom } from '../kv-driver.js';
import { encoded, type Rules } from '../rules/rule-driver.js';
import { TypesDriver } from '../types/types-driver.js';

/** These are stored bytes, so they must never change. */
const KEYS = {
  'quorate:tag:evictable': '-5000000000000000002',
  'quorate:tag:protected': '6000000000000000001',
  'quorate:tag:plain': '4000000000000000001',
  'quorate:tag:unused': '-1099511627776',
  'other:5': '-5000000000000000002',
  'other:6': '6000000000000000001',
};
const ALL = Object.keys(KEYS);
const PAGES: Rules = { page: { eviction: 'lfu' } };

function survivorsOf(
  policy: EvictionPolicy,
  rules: Rules,
  initialClusterVersion: number,
  ttl: string,
): string[] {
  const d = new TypesDriver(rules, { initialClusterVersion });
  d.kv.setEviction(policy, 1);
  d.setBudget(1 << 30);
  for (const [key, value] of Object.entries(KEYS)) {
    d.do(`set ${key} ${value}${ttl}`);
    d.do(`incr ${key}`);
  }
  expect(loadedFrom(chunksOf(d.kv)).evictableBytes(policy)).toBe(d.kv.evictableBytes());
  const victims: ItemRef[] = [];
  const bytes = d.kv.evictor?.choose(Infinity, 10, victims) ?? 0;
  expect(d.kv.evictableBytes()).toBe(bytes);
  if (victims.length > 0) d.run(encoded((w) => d.kv.encodeEviction(victims, w)));
  return ALL.filter((key) => d.do(`exists ${key}`) === 1n);
}

it.each<[string, EvictionPolicy, Rules, number, string[]]>([
  ['no eviction', 'none', {}, 8, ALL],
  ['a rule for other keys', 'none', PAGES, 8, ALL.slice(1)],
  [
    'a rule for the tags',
    'none',
    { 'quorate:tag:': { eviction: 'lfu' } },
    8,
    ['quorate:tag:protected', 'other:5', 'other:6'],
  ],
  ['a rule that keeps the tags', 'none', { ...PAGES, 'quorate:': { eviction: 'never' } }, 8, ALL],
  ['a policy for all keys', 'lru', PAGES, 8, []],
  ['a policy and an exception', 'lru', { order: { eviction: 'never' } }, 8, ['quorate:tag:protected']],
  ['a rule at cluster version 7', 'none', PAGES, 7, ALL],
  ['an exception at cluster version 7', 'lru', { order: { eviction: 'never' } }, 7, []],
])('evicts the right markers with %s', (_, policy, rules, version, survivors) => {
  for (const ttl of ['', ' ex 100']) expect(survivorsOf(policy, rules, version, ttl)).toEqual(survivors);
});

it('keeps a protected marker with a TTL under a volatile policy', () => {
  expect(survivorsOf('volatile-lru', {}, 8, ' ex 100')).toEqual(['quorate:tag:protected']);
});

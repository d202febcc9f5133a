/**
 * Which keys the cluster may evict, in the form that clients get with the shard map. The SDK needs it to give a tag's
 * marker the lifetime of its values (docs/design/memory.md#markers-of-tags).
 */
import { CLUSTER_VERSION_8, type EvictedPrefix } from '../base/index.js';
import { clusterSettingsOf, type SettingsState } from './cluster-settings.js';
import { rulesOf } from './rules/index.js';

/** The result is sorted by prefix. It is empty as long as shards treat all markers as ordinary keys. */
export function evictedPrefixesOf(
  state: SettingsState & { readonly clusterVersion: number },
): EvictedPrefix[] {
  if (state.clusterVersion < CLUSTER_VERSION_8) return [];
  const rules = rulesOf(state.settings).map((rule) => ({ ...rule, prefix: rule.pattern.slice(0, -1) }));
  rules.sort((a, b) => (a.prefix < b.prefix ? -1 : 1));
  const list: EvictedPrefix[] = [];
  for (const prefix of new Set(['', ...rules.map((rule) => rule.prefix)])) {
    const matching = rules.filter((rule) => prefix.startsWith(rule.prefix));
    // Keys that move to disk stay there, unless a rule evicts them.
    const byDefault = matching.some(({ maxDiskBytes }) => maxDiskBytes !== null)
      ? 'none'
      : clusterSettingsOf(state).evictionPolicy;
    const policy = matching.findLast(({ evict }) => evict !== null)?.evict ?? byDefault;
    const withTtl = policy !== 'none' && policy !== 'never';
    const withoutTtl =
      withTtl && (!policy.startsWith('volatile') || matching.some(({ ttlMs }) => ttlMs !== null));
    const parent = list.findLast((each) => prefix.startsWith(each.prefix));
    if (parent?.withTtl !== withTtl || parent.withoutTtl !== withoutTtl)
      list.push({ prefix, withTtl, withoutTtl });
  }
  return list;
}

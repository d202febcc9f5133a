/** Which keys may have compressed values, according to the cluster version and the rules with `compress=off`. */
import { CLUSTER_VERSION_8, encodeUtf8, equalBytes } from '../base/index.js';
import type { SettingsState } from './cluster-settings.js';
import { rulesOf } from './rules/index.js';

type VersionedState = SettingsState & { readonly clusterVersion: number };

/** A cluster state is immutable, so an entry never goes stale. */
const ENCODED = new WeakMap<VersionedState, readonly Uint8Array[]>();

/**
 * The prefixes of the keys whose values must not be compressed. They are sorted, and none starts with another. Before
 * cluster version 8, this is the empty prefix, which all keys have.
 */
export function plainPrefixesOf(state: VersionedState): string[] {
  if (state.clusterVersion < CLUSTER_VERSION_8) return [''];
  const prefixes = rulesOf(state.settings)
    .filter(({ compress }) => compress === 'off')
    .map(({ pattern }) => pattern.slice(0, -1));
  return prefixes.filter((own) => !prefixes.some((other) => other !== own && own.startsWith(other))).sort();
}

/** Whether the key in `bytes[start, end)` has none of those prefixes. The rules are parsed only once for each state. */
export function mayCompressKey(
  state: VersionedState,
  bytes: Uint8Array,
  start: number,
  end: number,
): boolean {
  let prefixes = ENCODED.get(state);
  if (prefixes === undefined)
    ENCODED.set(state, (prefixes = plainPrefixesOf(state).map((each) => encodeUtf8(each))));
  for (const prefix of prefixes) {
    const { length } = prefix;
    if (length <= end - start && equalBytes(bytes, prefix, start, start + length, 0, length)) return false;
  }
  return true;
}

/**
 * The number of replicas in a cluster that begins on fewer than three machines. It keeps the number that it began with
 * until it has three, and then gets its default (docs/design/cluster.md#creating-a-cluster).
 */
import { CLUSTER_VERSION_8 } from '../../foundation/base/index.js';
import { SETTINGS_MAX } from './settings-and-shares.js';
import type { MetaState } from './state.js';

/** The cluster setting, which is defined in foundation/settings/cluster-settings.ts. It overrides any default. */
export const SETTING_REPLICAS = 'replicas';

/** An internal entry among the settings. While it is set, its value is the default number of replicas. */
export const SMALL_START_ENTRY = 'replicas:small-start';

/** A second machine isn't enough, because a shard with two replicas stops when either one fails. */
export const GROWN_MACHINES = 3;

/** Records why a new cluster on this many machines has few replicas, which decides what happens when nodes join. */
export function withStartRecorded(state: MetaState, machines: number): MetaState {
  if (state.clusterVersion < CLUSTER_VERSION_8) return state;
  if (state.replicas === 1) return withEntry(state, SETTING_REPLICAS, 1);
  const isSmall = machines < GROWN_MACHINES && state.replicas >= GROWN_MACHINES;
  return isSmall ? withEntry(state, SMALL_START_ENTRY, machines) : state;
}

/**
 * Called when the cluster version is raised. Before version 8, one replica was stored in the same way whether or not it
 * was chosen. A cluster that is still small is assumed not to have chosen it, which changes nothing until it grows.
 */
export function withStartAssumed(state: MetaState, to: number, machines: number): MetaState {
  const reaches8 = state.clusterVersion < CLUSTER_VERSION_8 && to >= CLUSTER_VERSION_8;
  if (!reaches8 || state.replicas > 1 || machines >= GROWN_MACHINES) return state;
  if (state.settings.length >= SETTINGS_MAX) return state;
  return withEntry({ ...state, replicas: GROWN_MACHINES }, SMALL_START_ENTRY, 1);
}

export function isStartingSmall({ settings }: MetaState): boolean {
  return settings.some(({ name }) => name === SMALL_START_ENTRY);
}

function withEntry(state: MetaState, name: string, replicas: number): MetaState {
  const others = state.settings.filter((setting) => setting.name !== name);
  const settings = [...others, { name, value: String(replicas) }];
  return { ...state, settings: settings.toSorted((a, b) => (a.name < b.name ? -1 : 1)) };
}

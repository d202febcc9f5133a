/** Which settings and rules of a backup a new cluster gets, and their writing. */
import type { ControlMethods, MetaBackup } from '../../ports/index.js';
import { RULE_SETTING } from '../../settings/rules/index.js';
import type { ClusterCalls } from './cluster-calls.js';

/** These fit the machines and the networks of the old cluster, or its role. An `allow` list could lock everybody out of the new one. */
const OF_THE_OLD_CLUSTER = /^(replicas$|memory\.|allow\.|chaos\.|readOnly)/;

type Settings = MetaBackup['settings'];

export interface SettingsPlan {
  readonly restored: Settings;
  readonly leftOut: Settings;
}

/** What the new cluster has set itself stays. */
export async function planSettings(calls: ClusterCalls, settings: Settings): Promise<SettingsPlan> {
  if (settings.length === 0) return { restored: [], leftOut: [] };
  const rows = [...(await list(calls, '')), ...(await list(calls, RULE_SETTING))];
  const present = new Map(rows.map((row) => [row.name, row]));
  const isRestored = ({ name, value }: Settings[number]): boolean => {
    const row = present.get(name);
    if (row === undefined) return name.startsWith(RULE_SETTING);
    return !OF_THE_OLD_CLUSTER.test(name) && (row.isDefault || row.value === value);
  };
  return { restored: settings.filter(isRestored), leftOut: settings.filter((each) => !isRestored(each)) };
}

/** The rules with a cold tier. They come before the keys, which may not fit into memory. */
export function tierRules(settings: Settings): Settings {
  return settings.filter(({ name, value }) => name.startsWith(RULE_SETTING) && value.includes('max-disk='));
}

/** Whether a rule of the cluster gives keys an expiry when they are written. */
export async function hasTtlRule(calls: ClusterCalls): Promise<boolean> {
  return (await list(calls, RULE_SETTING)).some(({ value }) => value.includes('ttl='));
}

async function list(
  calls: ClusterCalls,
  name: string,
): Promise<ControlMethods['config']['response']['settings']> {
  return (await calls.persist(() => calls.run.call('config', { action: 'list', name, value: '' }))).settings;
}

export async function writeSettings(calls: ClusterCalls, settings: Settings): Promise<void> {
  for (const { name, value } of settings)
    await calls.persist(() => calls.run.call('config', { action: 'set', name, value }));
}

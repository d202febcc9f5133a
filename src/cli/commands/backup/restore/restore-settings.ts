/** Which settings and rules of a backup a new cluster gets, and their writing. */
import type { MetaBackup } from '../../../../ports/index.js';
import { RULE_SETTING } from '../../../../settings/rules/index.js';
import type { ClusterCalls } from '../cluster-calls.js';

/** These fit the machines and the networks of the old cluster, or its role. An `allow` list could lock everybody out of the new one. */
const OF_THE_OLD_CLUSTER = /^(replicas$|memory\.|allow\.|readOnly)/;

type Settings = MetaBackup['settings'];

export interface SettingsPlan {
  readonly restored: Settings;
  readonly leftOut: Settings;
}

/** What the new cluster has set itself stays. */
export async function planSettings(calls: ClusterCalls, settings: Settings): Promise<SettingsPlan> {
  if (settings.length === 0) return { restored: [], leftOut: [] };
  const list = async (name: string) =>
    (await calls.persist(() => calls.run.call('config', { action: 'list', name, value: '' }))).settings;
  const present = new Map([...(await list('')), ...(await list(RULE_SETTING))].map((row) => [row.name, row]));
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

export async function writeSettings(calls: ClusterCalls, settings: Settings): Promise<void> {
  for (const { name, value } of settings)
    await calls.persist(() => calls.run.call('config', { action: 'set', name, value }));
}

/** Names that the reference doesn't list: unknown ones, which another version may have stored, and internal ones. */
import { expect, it } from 'vitest';

import {
  CLUSTER_SETTING_NAMES,
  clusterSettingsOf,
  listedSettingNames,
  loadSettings,
  readClusterSetting,
  type SettingsSources,
} from '../../../../src/foundation/settings/index.js';

const load = (given: Partial<SettingsSources>): ReturnType<typeof loadSettings> =>
  loadSettings({ flags: new Map(), environment: {}, file: null, stored: null, ...given });

it.each(['raft.unknown', 'unknown.name'])('%s is rejected, unless it was stored', (name) => {
  const problem = expect.stringContaining(name) as string;
  const file = { name: 'quorate.yaml', text: `${name}: 1000` };
  expect(load({ file })).toMatchObject({ problems: [problem] });
  expect(readClusterSetting(name, '1000')).toEqual({ ok: false, problem });

  const text = JSON.stringify({ format: 1, settings: { [name]: 1000 } });
  expect(load({ stored: { name: 'settings.json', text } })).toEqual(load({}));
  const state = { settings: [{ name, value: '1000' }] };
  expect(clusterSettingsOf(state)).toEqual(clusterSettingsOf({ settings: [] }));
  expect(listedSettingNames(state)).toEqual(CLUSTER_SETTING_NAMES);
});

it('an internal cluster setting is listed only while it is set', () => {
  const name = 'internal.retireAfterMs';
  expect(listedSettingNames({ settings: [] })).not.toContain(name);
  expect(listedSettingNames({ settings: [{ name, value: '0' }] })).toContain(name);
});

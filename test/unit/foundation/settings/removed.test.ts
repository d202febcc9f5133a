/** Removed settings are errors where a user writes them, and harmless where an earlier version stored them. */
import { expect, it } from 'vitest';

import { REMOVED_SETTINGS } from '../../../../src/foundation/settings/flags/index.js';
import {
  CLUSTER_SETTING_NAMES,
  clusterSettingsOf,
  environmentVariableOf,
  listedSettingNames,
  loadSettings,
  readClusterSetting,
  type SettingsSources,
} from '../../../../src/foundation/settings/index.js';

const load = (given: Partial<SettingsSources>): ReturnType<typeof loadSettings> =>
  loadSettings({ flags: new Map(), environment: {}, file: null, stored: null, ...given });

it.each([...REMOVED_SETTINGS])(
  '%s is rejected with its alternative, unless it was stored',
  (name, instead) => {
    const problem = expect.stringContaining(instead) as string;
    const file = { name: 'quorate.yaml', text: `${name}: 1000` };
    expect(load({ file })).toMatchObject({ problems: [problem] });
    expect(load({ environment: { [environmentVariableOf(name)]: '1000' } })).toMatchObject({
      problems: [problem],
    });
    expect(readClusterSetting(name, '1000')).toEqual({ ok: false, problem });

    const text = JSON.stringify({ format: 1, settings: { [name]: 1000 } });
    expect(load({ stored: { name: 'settings.json', text } })).toEqual(load({}));
    const state = { settings: [{ name, value: '1000' }] };
    expect(clusterSettingsOf(state)).toEqual(clusterSettingsOf({ settings: [] }));
    expect(listedSettingNames(state)).toEqual(CLUSTER_SETTING_NAMES);
  },
);

it('an internal cluster setting is listed only while it is set', () => {
  const name = 'internal.retireAfterMs';
  expect(listedSettingNames({ settings: [] })).not.toContain(name);
  expect(listedSettingNames({ settings: [{ name, value: '0' }] })).toContain(name);
});

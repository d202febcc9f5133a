/** The cluster settings that override node settings. */
import { expect, it } from 'vitest';

import {
  applyOverrides,
  copySettings,
  nodeSettingsSchema,
  overrideConflict,
  readClusterSetting,
} from '../../../../src/foundation/settings/index.js';
import { OVERRIDE_RANGES, type OverrideName } from '../../../../src/foundation/settings/overrides.js';
import { settingOf } from '../../../../src/foundation/settings/values.js';

it('accepts only values that the schema accepts, and returns to the own value after a reset', () => {
  const parse = () => nodeSettingsSchema.parse({});
  const own = parse();
  const settings = copySettings(own);
  for (const [name, range] of Object.entries(OVERRIDE_RANGES)) {
    for (const value of range) {
      const read = readClusterSetting(name, String(value));
      applyOverrides(settings, own, read.ok ? [{ name, value: read.value }] : []);
      expect(
        settingOf(nodeSettingsSchema.parse({ ...settings, resp: undefined }), name as OverrideName),
        name,
      ).toBe(value);
    }
    for (const value of ['', 'much', '0.00000001', range[0] - 1, range[1] + 1])
      expect(readClusterSetting(name, String(value)).ok, `${name} ${value}`).toBe(false);
  }
  applyOverrides(settings, own, []);
  expect([settings, own]).toEqual([parse(), parse()]);
});

it.each([
  ['a value that only another version accepts', {}, 'limits.valueBytesMax', '1tb'],
  ['an override that only an earlier version had', {}, 'shutdown.timeoutMs', '1000'],
  ['any override in recovery mode', { auth: { recovery: true } }, 'limits.connectionsMax', '16'],
])('ignores %s', (_, given, name, value) => {
  const own = nodeSettingsSchema.parse(given);
  const settings = copySettings(own);
  applyOverrides(settings, own, [{ name, value }]);
  expect(settings).toEqual(own);
});

it("rejects a change that contradicts another limit, but not a return to the node's own limits", () => {
  const own = nodeSettingsSchema.parse({
    limits: { commandBytesMax: 2 ** 20, outputSoftBytesMax: 20 * 2 ** 20 },
  });
  expect(overrideConflict(own, [], 'limits.valueBytesMax', '2mb')).toContain('raise limits.commandBytesMax');
  expect(overrideConflict(own, [], 'limits.outputBytesMax', '16mb')).toContain(
    'lower limits.outputSoftBytesMax',
  );
  expect(overrideConflict(own, [], 'limits.outputBytesMax', '20mb')).toBeNull();
  expect(overrideConflict(own, [], 'limits.valueBytesMax', '')).toBeNull();
});

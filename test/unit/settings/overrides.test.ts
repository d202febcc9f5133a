/** The cluster settings that override node settings. */
import { expect, it } from 'vitest';

import {
  applyOverrides,
  copySettings,
  nodeSettingsSchema,
  overrideConflict,
  readClusterSetting,
} from '../../../src/settings/index.js';
import { OVERRIDE_RANGES, type OverrideName } from '../../../src/settings/overrides.js';
import { settingOf } from '../../../src/settings/values.js';

it('accepts only values that the schema accepts, and returns to the own value after a reset', () => {
  const parse = () => nodeSettingsSchema.parse({ shutdown: { timeoutMs: 3_600_000 } });
  const own = parse();
  const settings = copySettings(own);
  for (const [name, range] of Object.entries(OVERRIDE_RANGES)) {
    for (const value of range ?? [true, false]) {
      const read = readClusterSetting(name, String(value));
      applyOverrides(settings, own, read.ok ? [{ name, value: read.value }] : []);
      expect(
        settingOf(nodeSettingsSchema.parse({ ...settings, resp: undefined }), name as OverrideName),
        name,
      ).toBe(value);
    }
    for (const value of ['', 'much', '0.00000001', ...(range === null ? [] : [range[0] - 1, range[1] + 1])])
      expect(readClusterSetting(name, String(value)).ok, `${name} ${value}`).toBe(false);
  }
  applyOverrides(settings, own, []);
  expect([settings, own]).toEqual([parse(), parse()]);
});

it.each([
  ['a value that only another version accepts', {}, 'limits.valueBytesMax', '1tb'],
  ['a longer shutdown than the supervisor waits for', {}, 'shutdown.timeoutMs', '60000'],
  ['a stall limit that the disk may never meet', { raft: { diskStallMs: 5000 } }, 'raft.diskStallMs', '1000'],
  ["a message limit below the SDK's", {}, 'limits.grpcMessageBytesMax', '15mb'],
  ['a feed without events', {}, 'feed.eventsMax', '0'],
  ['any override in recovery mode', { auth: { recovery: true } }, 'limits.grpcConnectionsMax', '16'],
])('ignores %s', (_, given, name, value) => {
  const own = nodeSettingsSchema.parse(given);
  const settings = copySettings(own);
  applyOverrides(settings, own, [{ name, value }]);
  expect(settings).toEqual(own);
});

it("rejects a change or reset that contradicts another limit, but not a return to the node's own limits", () => {
  const own = nodeSettingsSchema.parse({ limits: { commandBytesMax: 2 ** 20 } });
  const [soft, hard] = ['limits.outputSoftBytesMax', 'limits.outputBytesMax'] as const;
  const raised = [{ name: hard, value: '64mb' }];
  expect(overrideConflict(own, [], soft, '40mb')).toBe(
    `${soft} (40mb) can't exceed ${hard} (32mb); raise ${hard} first`,
  );
  expect(overrideConflict(own, raised, soft, '40mb')).toBeNull();
  expect(overrideConflict(own, [...raised, { name: soft, value: '40mb' }], hard, '')).toContain(
    `lower ${soft}`,
  );
  expect(overrideConflict(own, [], 'limits.valueBytesMax', '')).toBeNull();
});

it.each([
  ['shutdown.timeoutMs', '30000', '30001', /can only lower.*now 30000 ms/],
  ['raft.diskStallMs', '5000', '4999', /can only raise.*now 5000 ms/],
] as const)('rejects a value of %s that the node would ignore', (name, accepted, ignored, reason) => {
  const own = nodeSettingsSchema.parse({ raft: { diskStallMs: 5000 } });
  for (const value of [accepted, 'node', '']) expect(overrideConflict(own, [], name, value)).toBeNull();
  expect(overrideConflict(own, [], name, ignored)).toMatch(reason);
});

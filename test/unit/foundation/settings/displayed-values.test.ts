/** Whatever the CLI or the console displays for a setting can be typed in again. */
import { expect, test } from 'vitest';

import { parseByteSize, parseDurationMs } from '../../../../src/foundation/base/units/index.js';
import { withUnit } from '../../../../console/data/setting-units.js';
import {
  CLUSTER_SETTING_NAMES,
  CLUSTER_SETTINGS,
  describeRule,
  describeSettings,
  loadSettings,
  readClusterSetting,
  readRule,
  type LoadedSettings,
} from '../../../../src/foundation/settings/index.js';
import { bytesText, durationText } from '../../../../src/operations/text.js';

const NUMBERS = [
  1,
  3,
  1025,
  20_000,
  90_500,
  300_000,
  2 ** 24,
  2 ** 24 + 1,
  7_200_000,
  86_400_000,
  1.5 * 2 ** 30,
];

test.for(CLUSTER_SETTING_NAMES)('%s accepts its values as they are displayed', (name) => {
  const stored = [CLUSTER_SETTINGS[name].fallback, ...NUMBERS.map(String)]
    .map((text) => readClusterSetting(name, text))
    .flatMap((read) => (read.ok ? [read.value] : []));
  expect(stored).not.toEqual([]);
  for (const value of stored)
    for (const shown of [value, withUnit(name, value)])
      expect(readClusterSetting(name, shown), shown).toEqual({ ok: true, value });
});

test("the CLI's sizes and durations are accepted", () => {
  for (const bytes of [0, 512, 2 ** 24, 1.5 * 2 ** 30]) expect(parseByteSize(bytesText(bytes))).toBe(bytes);
  expect(parseByteSize('45.2 MiB')).toBe(47_395_635);
  for (const ms of [4000, 180_000, 7_200_000, 7_500_000]) expect(parseDurationMs(durationText(ms))).toBe(ms);
  expect([parseDurationMs('90', 1000), parseDurationMs('90'), parseDurationMs('1.5h')]).toEqual([
    90_000, 90, 5_400_000,
  ]);
});

test.for(['1,5 GiB', '0,125 GiB', '1.5', '1.5 B', '0.0001kb', '1 024', '16 MiB/s', '.5gb'])(
  '%j is not a size',
  (text) => expect(parseByteSize(text)).toBeNull(),
);

test.for(['', 'h', '1h 30', '5 min 2 h', '1m1m', '0.5ms', '0.0001s', '1,5s', '1M', '999999999999999d'])(
  '%j is not a duration',
  (text) => expect(parseDurationMs(text)).toBeNull(),
);

test('a ratio can be a percentage, and a count takes only its own unit', () => {
  expect(readClusterSetting('tracing.sampleRatio', '0.7 %')).toEqual({ ok: true, value: '0.007' });
  expect(readClusterSetting('disk.reserveRatio', '51%').ok).toBe(false);
  for (const text of ['3 MiB', '3k', '3 replicas'])
    expect(readClusterSetting('memory.maxItems', text).ok).toBe(false);
});

test("a rule's values may contain spaces", () => {
  const read = (text: string): string => {
    const result = readRule('a:*', text);
    return result.ok ? describeRule(result.rule) : result.problem;
  };
  expect(read(' ttl=2 h 5 min  max-memory=1.5 GiB max-disk=2048 evict=lru ')).toBe(
    'ttl=125m max-memory=1536mb max-disk=2kb evict=lru',
  );
  expect(read('ttl=1h ordered')).toContain('got "ordered"');
});

test('the printed settings of a node can be its settings file', () => {
  const load = (text: string): LoadedSettings => {
    const read = loadSettings({
      flags: new Map(),
      environment: {},
      file: { name: 'file', text },
      stored: null,
    });
    return read.ok ? read.loaded : expect.unreachable(read.problems.join());
  };
  const first = load('memory.max: 1.5 GiB\nlimits.connectionsMax: 2,000 connections\ndisk.reserveRatio: 10%');
  expect(first.settings).toMatchObject({
    memory: { max: 1.5 * 2 ** 30 },
    limits: { connectionsMax: 2000 },
    disk: { reserveRatio: 0.1 },
  });
  const printed = describeSettings(first).map(({ yaml }) => yaml);
  expect(load(printed.join('\n')).settings).toEqual(first.settings);
});

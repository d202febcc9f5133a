/** Which sizes and cluster settings are accepted, and the errors for invalid ones. */
import { describe, expect, it } from 'vitest';
import { describeByteSize, parseByteSize } from '../../../../src/foundation/base/units/index.js';
import {
  clusterSettingsOf,
  loadSettings,
  readClusterSetting,
} from '../../../../src/foundation/settings/index.js';

describe('sizes', () => {
  it.each([
    ['0', 0],
    ['1024', 1024],
    ['1k', 1000],
    ['1kb', 1024],
    ['512mb', 512 * 1024 ** 2],
    ['2GB', 2 * 1024 ** 3],
    ['3GiB', 3 * 1024 ** 3],
  ])('%s', (text, bytes) => expect(parseByteSize(text)).toBe(bytes));

  it.each(['', 'mb', '-1mb', '1,5gb', '1zb', '12 34', '999999999999999tb', '1ib'])(
    '%s is not a size',
    (text) => expect(parseByteSize(text)).toBeNull(),
  );

  it('are printed in the shortest exact form', () => {
    expect([512 * 1024 ** 2, 1025, 1024 ** 4].map(describeByteSize)).toEqual(['512mb', '1025', '1tb']);
  });
});

describe('cluster settings', () => {
  it('are stored in canonical form', () => {
    expect(readClusterSetting('eviction.policy', 'LRU')).toEqual({ ok: true, value: 'lru' });
    expect(readClusterSetting('eviction.policy', 'lfu')).toEqual({ ok: true, value: 'lfu' });
    expect(readClusterSetting('memory.max', '2048MiB')).toEqual({ ok: true, value: '2gb' });
    expect(readClusterSetting('memory.maxItems', '5')).toEqual({ ok: true, value: '5' });
    expect(readClusterSetting('replicas', '05')).toEqual({ ok: true, value: '5' });
    expect(readClusterSetting('repair.afterMs', '5m')).toEqual({ ok: true, value: '300000' });
    expect(readClusterSetting('repair.afterMs', 'OFF')).toEqual({ ok: true, value: 'off' });
  });

  it.each([
    [
      'eviction.policy',
      'mru',
      'eviction.policy: expected none, lru, lfu, volatile-lru, volatile-lfu, volatile-ttl; got "mru"',
    ],
    ['memory.max', '512kb', 'at least 1mb'],
    ['memory.max', 'much', 'at least 1mb'],
    ['memory.maxItems', '0', 'at least 1'],
    ['admission', 'never', 'admission: expected auto, manual; got "never"'],
    ['replicas', '0', 'from 1 to 9'],
    ['replicas', '10', 'from 1 to 9'],
    ['replicas', '2.5', 'from 1 to 9'],
    ['rebalance', 'off', 'auto, manual'],
    ['leader.zones', 'zone=a', 'comma-separated zones'],
    ['leader.zones', 'a,,b', 'comma-separated zones'],
    ['leader.zones', 'a,all', 'comma-separated zones'],
    ['moves.bytesPerSecondMax', '1kb', 'at least 64kb'],
    [
      'repair.afterMs',
      '31d',
      'milliseconds from 1000 to 2592000000 (30 days), a duration such as 5m, or off',
    ],
    [
      'colour',
      '1',
      'there is no cluster setting "colour": the settings are eviction.policy, memory.max, memory.maxItems',
    ],
    ['replica', '1', 'there is no cluster setting "replica": did you mean replicas?'],
  ])('%s = %s is rejected, and the error lists what is accepted', (name, value, words) => {
    const read = readClusterSetting(name, value);
    expect(read.ok ? '' : read.problem).toContain(words);
  });

  it('fall back to their defaults, including for a value from another version', () => {
    const defaults = {
      evictionPolicy: 'none',
      memoryBytesMax: 0,
      memoryItemsMax: 0,
      usesLeases: false,
      admission: 'auto',
      replicas: 0,
      rebalance: 'auto',
      ...{ leaderZones: [], balancesLoad: true, loadMin: 5000, loadWindowMs: 60_000 },
      ...{ splitsAutomatically: true, splitBytes: 1024 ** 3, splitLoad: 20_000 },
      movesBytesPerSecondMax: 32 * 1024 ** 2,
      shardsCopyBytesPerSecondMax: 64 * 2 ** 20,
      shardsRetireAfterMs: 600_000,
      repairAfterMs: 300_000,
      verifyCompareMs: 60_000,
      verifyRehashMs: 600_000,
      workLimits: {
        requestStepsMax: 100_000_000,
        stepsPerElement: 5000,
        requestMemoryBytesMax: 256 * 2 ** 20,
      },
      keyspaceEvents: '',
      samplesKeys: true,
      metricsPrefixes: [],
      scriptsEnabled: true,
      allowed: { resp: null, grpc: null, http: null, peer: null },
      auditRules: [],
      readOnly: null,
      copiedUpToMs: 0,
      eraseWithinMs: Infinity,
      backupAgeMsMax: null,
      archiveLagMsMax: 300_000,
      placesAutomatically: true,
    };
    expect(clusterSettingsOf({ settings: [] })).toEqual(defaults);
    const newer = [{ name: 'eviction.policy', value: 'newer' }];
    expect(clusterSettingsOf({ settings: newer })).toEqual(defaults);
    const settings = [
      { name: 'eviction.policy', value: 'lru' },
      { name: 'memory.max', value: '1gb' },
      { name: 'memory.maxItems', value: '7' },
      { name: 'reads', value: 'lease' },
      { name: 'admission', value: 'manual' },
      { name: 'replicas', value: '5' },
      { name: 'rebalance', value: 'manual' },
      { name: 'moves.bytesPerSecondMax', value: '8mb' },
      { name: 'repair.afterMs', value: 'off' },
      { name: 'notify.keyspaceEvents', value: 'xE' },
    ];
    expect(clusterSettingsOf({ settings })).toEqual({
      placesAutomatically: true,
      readOnly: null,
      copiedUpToMs: 0,
      eraseWithinMs: Infinity,
      backupAgeMsMax: null,
      archiveLagMsMax: 300_000,
      evictionPolicy: 'lru',
      memoryBytesMax: 1024 ** 3,
      memoryItemsMax: 7,
      usesLeases: true,
      admission: 'manual',
      replicas: 5,
      scriptsEnabled: true,
      samplesKeys: true,
      metricsPrefixes: [],
      rebalance: 'manual',
      ...{ leaderZones: [], balancesLoad: true, loadMin: 5000, loadWindowMs: 60_000 },
      ...{ splitsAutomatically: true, splitBytes: 1024 ** 3, splitLoad: 20_000 },
      movesBytesPerSecondMax: 8 * 1024 ** 2,
      shardsCopyBytesPerSecondMax: 64 * 2 ** 20,
      shardsRetireAfterMs: 600_000,
      repairAfterMs: Infinity,
      verifyCompareMs: 60_000,
      verifyRehashMs: 600_000,
      workLimits: {
        requestStepsMax: 100_000_000,
        stepsPerElement: 5000,
        requestMemoryBytesMax: 256 * 2 ** 20,
      },
      keyspaceEvents: 'xE',
      allowed: { resp: null, grpc: null, http: null, peer: null },
      auditRules: [],
    });
  });
});

describe('memory.max of a node', () => {
  const load = (text: string): ReturnType<typeof loadSettings> =>
    loadSettings({ flags: new Map([['memory.max', text]]), environment: {}, file: null, stored: null });

  it.each([
    ['auto', 'auto'],
    ['0', 0],
    ['512mb', 512 * 1024 ** 2],
  ])('takes %s', (text, value) => {
    const result = load(text);
    expect(result.ok && result.loaded.settings.memory.max).toBe(value);
  });

  it.each(['100', '1,5gb', 'lots'])('rejects %s and lists what it accepts', (text) => {
    const result = load(text);
    const problems = result.ok ? '' : result.problems.join();
    expect(problems).toContain('memory.max');
    expect(problems).toContain('a size of at least 1mb');
  });
});

it.each([
  [
    'allow.resp',
    ['all', '10.0.0.0/8,fd00::/8', '10.0.0.1@7380'],
    ['', 'host', '10.0.0.0/33', '10.0.0.256', '::1/129', '1.1.1.1,'],
  ],
  ['audit.data', ['off', 'oneIn=1', 'prefix=a:,user=b user=c'], ['', 'all', 'oneIn=0', 'key=a']],
])('%s accepts only what it can enforce', (name, good, bad) => {
  expect([...good, ...bad].filter((text) => readClusterSetting(name, text).ok)).toEqual(good);
});

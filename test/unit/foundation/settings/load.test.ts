/** Settings: which source wins, what is stored, and the error messages. */
import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';

import {
  dataDirectoryOf,
  describeRespListener,
  describeSettings,
  environmentVariableOf,
  changingCommandOf,
  declarationIgnoredBy,
  declaredSettings,
  flagOf,
  loadSettings,
  nodeSettingsSchema,
  SETTING_NAMES,
  tlsOfListener,
  tlsOfResp,
} from '../../../../src/foundation/settings/index.js';
import type {
  LoadedSettings,
  SettingName,
  SettingsSources,
} from '../../../../src/foundation/settings/index.js';

function sources(given: {
  flags?: Partial<Record<SettingName, string>>;
  environment?: Record<string, string>;
  yaml?: string;
  stored?: string;
}): SettingsSources {
  return {
    flags: new Map(Object.entries(given.flags ?? {}) as [SettingName, string][]),
    environment: given.environment ?? {},
    file: given.yaml === undefined ? null : { name: 'quorate.yaml', text: given.yaml },
    stored: given.stored === undefined ? null : { name: 'data/settings.json', text: given.stored },
  };
}

function load(given: Parameters<typeof sources>[0]): LoadedSettings {
  const result = loadSettings(sources(given));
  if (!result.ok) throw new Error(result.problems.join('\n'));
  return result.loaded;
}

function problems(given: Parameters<typeof sources>[0]): string {
  const result = loadSettings(sources(given));
  return result.ok ? '' : result.problems.join('\n');
}

const STORED = JSON.stringify({ format: 1, settings: { shards: 2, weight: 2 } });

describe('declared rules', () => {
  it('come from a flag, a variable or the file, and get their stored form', () => {
    const text = 'rows:*,evict=LFU,ttl=60m a,b=*,redeliver=true';
    const ways = [
      { flags: { rule: text } },
      { environment: { QUORATE_RULE: text } },
      { yaml: `rule: ${text}` },
      { yaml: `rule:\r\n  - ${text.replace(' ', '\r\n  - ')}` },
    ];
    for (const way of ways) {
      const declared = declaredSettings(load(way).settings);
      expect(declared).toEqual([
        { name: 'rule:a,b=*', value: 'redeliver=true' },
        { name: 'rule:rows:*', value: 'ttl=1h evict=lfu' },
      ]);
      expect(declared.map(changingCommandOf)).toEqual([
        'quorate rules set "a,b=*" --redeliver',
        'quorate rules set "rows:*" --ttl 1h --evict lfu',
      ]);
    }
  });

  it.each([
    ['rows:*', 'such as "rows:*,evict=lfu"; got "rows:*"'],
    ['rows:,evict=lfu', 'such as "rows:*,evict=lfu"; got "rows:,evict=lfu"'],
    ['a:*,evict=lfu,b:*,evict=lfu', 'such as "rows:*,evict=lfu"'],
    ["'rows:*,evict=lfu'", "can't contain spaces, quotes"],
    ['rows:*,evict=mru', 'evict: expected never, lfu'],
    ['rows:*,lfu', 'got "lfu"'],
    ['a*,ttl=1h a*,evict=lru', '"a*" has two rules'],
    ['', 'such as "rows:*,evict=lfu"; got ""'],
    ['a*,evict=lfu,ttl=1h,evict=never', 'sets evict more than once'],
    ['a*,ttl=1h my rows:*,evict=lfu', `got "my rows:*". A prefix can't contain spaces`],
    ['rows:*, evict=lfu', 'without spaces, such as "rows:*,evict=lfu"; got "rows:*, evict=lfu"'],
    ['rows:* a*,ttl=1h', 'got "rows:*"'],
    [`${'x'.repeat(3000)}*,evict=lfu`, `at most 58 characters, but "${'x'.repeat(20)}..." has 3000`],
    ['a*,max-disk=1gb', 'max-disk requires disk storage'],
    [Array.from({ length: 129 }, (_, i) => `${i}:*,ttl=1h`).join(' '), 'at most 128 rules'],
  ])('are checked: %#', (rule, expected) => {
    const text = problems({ flags: { rule, storage: 'memory', single: 'true' } });
    expect(text).toMatch(/^rule \(--rule\): /);
    expect(text).toContain(expected);
  });

  it('can be an empty list, but not an empty text', () => {
    expect(problems({ yaml: 'rule: []' })).toBe('');
    for (const way of [{ environment: { QUORATE_RULE: ' ' } }, { yaml: 'rule: ""' }, { yaml: 'rule: [""]' }])
      expect(problems(way)).toContain('got ""');
  });

  it('are compared with the rules that a cluster has', () => {
    const asked = { name: 'rule:a*', value: 'evict=lfu' };
    expect(declarationIgnoredBy({ settings: [asked] }, asked)).toBeNull();
    expect(declarationIgnoredBy({ settings: [] }, asked)).toBe(
      '--rule for a* applies only to a new cluster, and this one has no rule for that prefix; run `quorate rules set "a*" --evict lfu`',
    );
    expect(declarationIgnoredBy({ settings: [{ ...asked, value: 'ttl=1h' }] }, asked)).toContain(
      'keeps its rule (ttl=1h)',
    );
  });

  it('name their form if the file has a map', () => {
    for (const yaml of ['rule: { "rows:*": lfu }', 'rule: [{ pattern: "rows:*" }]'])
      expect(problems({ yaml })).toContain('"rows:*,evict=lfu"');
  });

  it('cause a warning without a memory limit, or if they are dropped', () => {
    const { warnings, toStore } = load({ flags: { rule: 'rows:*,evict=lfu', 'memory.max': '0' } });
    expect(warnings.join()).toContain('set --memory-max');
    const restarted = load({ stored: toStore });
    expect(restarted.settings.rule).toEqual([]);
    expect(restarted.warnings.join()).toContain('a cluster keeps its rules without the flag');
  });
});

describe('the eviction policy', () => {
  it('comes from a flag, a variable or the file, and is checked like the cluster setting', () => {
    const ways = [
      { flags: { 'eviction.policy': 'lfu' } },
      { environment: { QUORATE_EVICTION_POLICY: 'lfu' } },
      { yaml: 'eviction: { policy: lfu }' },
    ];
    for (const way of ways)
      expect(load(way)).toMatchObject({ settings: { eviction: { policy: 'lfu' } }, warnings: [] });
    expect(problems({ flags: { 'eviction.policy': 'mru' } })).toMatch(
      /^eviction\.policy \(--eviction-policy\): .*lfu.*"mru"/,
    );
  });

  it('causes a warning without a memory limit, or if it is dropped', () => {
    const { warnings, toStore } = load({ flags: { 'eviction.policy': 'lfu', 'memory.max': '0' } });
    expect(warnings.join()).toContain('set --memory-max');
    expect(load({ stored: toStore }).warnings.join()).toContain(
      'a cluster keeps that setting without the flag',
    );
  });
});

describe('the table of names', () => {
  it('lists exactly the leaves of the schema', () => {
    const leaves: string[] = [];
    const visit = (value: unknown, path: string): void => {
      if (typeof value !== 'object' || value === null || Array.isArray(value)) leaves.push(path);
      else
        for (const [key, inner] of Object.entries(value)) visit(inner, path === '' ? key : `${path}.${key}`);
    };
    visit(nodeSettingsSchema.parse({}), '');
    expect([...SETTING_NAMES].sort()).toEqual(leaves.sort());
  });

  it('gives every setting a flag and its own variable', () => {
    expect(new Set(SETTING_NAMES.map(flagOf)).size).toBe(SETTING_NAMES.length);
    expect(new Set(SETTING_NAMES.map(environmentVariableOf)).size).toBe(SETTING_NAMES.length);
    expect(flagOf('raft.tickMs')).toBe('raft-tick-ms');
    expect(environmentVariableOf('limits.valueBytesMax')).toBe('QUORATE_LIMITS_VALUE_BYTES_MAX');
  });
});

describe('precedence', () => {
  const flags = { shards: '5' } as const;
  const environment = { QUORATE_SHARDS: '4' };
  const yaml = 'shards: 3\n';
  it('the precedence is flags, environment, file, stored settings, defaults', () => {
    expect(load({ flags, environment, yaml, stored: STORED }).settings.shards).toBe(5);
    expect(load({ environment, yaml, stored: STORED }).settings.shards).toBe(4);
    expect(load({ yaml, stored: STORED }).settings.shards).toBe(3);
    expect(load({ stored: STORED }).settings.shards).toBe(2);
    expect(load({}).settings.shards).toBe(1);
  });

  it('reports where each value came from', () => {
    const { origins } = load({
      flags: { grpc: '127.0.0.1:1000' },
      environment,
      yaml: 'http: 127.0.0.1:9\n',
      stored: STORED,
    });
    expect(origins.get('grpc')).toBe('flag');
    expect(origins.get('shards')).toBe('environment');
    expect(origins.get('http')).toBe('file');
    expect(origins.get('weight')).toBe('stored');
    expect(origins.get('peer')).toBe('derived');
    expect(origins.get('log.sync')).toBe('default');
  });

  it('finds the data directory without what it stores', () => {
    expect(dataDirectoryOf(sources({ environment: { QUORATE_DATA: 'a' }, yaml: 'data: b' }))).toBe('a');
    expect(dataDirectoryOf(sources({}))).toBe('./data');
  });
});

describe('storing', () => {
  it('stores what came by flag, keeps what was stored, and leaves files and environment alone', () => {
    const { toStore } = load({
      flags: { data: 'd', 'log.sync': 'false' },
      environment: { QUORATE_SHARDS: '4' },
      yaml: 'logLevel: warn',
      stored: STORED,
    });
    expect(JSON.parse(toStore)).toEqual({
      format: 1,
      settings: { shards: 2, weight: 2, 'log.sync': false },
    });
  });

  it('stores and reads the bytes that are pinned', () => {
    const golden = JSON.parse(
      readFileSync(new URL('../../../golden/folder-v25.json', import.meta.url), 'utf8'),
    ) as Record<string, string>;
    const flags = { shards: '2', 'raft.tickMs': '20', resp: '127.0.0.1:7379' } as const;
    const pinned = golden['settings.json'] ?? '';
    expect(load({ flags }).toStore).toBe(pinned);
    expect(load({ stored: pinned }).settings).toEqual(load({ flags }).settings);
  });

  it('reads back what it stored', () => {
    const first = load({ flags: { grpc: '127.0.0.1:8000', join: '127.0.0.1:7600,127.0.0.1:7601' } });
    const again = load({ stored: first.toStore });
    expect(again.settings).toEqual(first.settings);
  });

  it('rejects a newer format and a corrupt file by name', () => {
    expect(problems({ stored: '{"format":9,"settings":{}}' })).toMatch(
      /data\/settings\.json: format 9 .*newer/,
    );
    expect(problems({ stored: '{' })).toMatch(/data\/settings\.json: the file is corrupt/);
  });
});

describe('addresses', () => {
  it('are derived from the gRPC port', () => {
    const { settings } = load({ flags: { grpc: '127.0.0.1:7602' } });
    expect(settings).toMatchObject({
      peer: '127.0.0.1:7652',
      resp: [{ address: '127.0.0.1:7381', routing: 'forward', advertise: '' }],
      http: '127.0.0.1:7702',
    });
  });

  it('stay free ports when the gRPC port is 0, and keep the host', () => {
    const { settings } = load({ flags: { grpc: '[::1]:0', http: '[::1]:81' } });
    expect(settings).toMatchObject({ peer: '[::1]:0', resp: [{ address: '[::1]:0' }], http: '[::1]:81' });
  });

  it('ask for a flag where none can be derived', () => {
    expect(problems({ flags: { grpc: '127.0.0.1:100' } })).toMatch(/resp: no port can be derived .*--resp/);
  });

  it('beyond this machine need --insecure, and 0.0.0.0 an advertised host', () => {
    const flags = { grpc: '0.0.0.0:7600' };
    expect(problems({ flags })).toMatch(/grpc: 0\.0\.0\.0:7600 .*--insecure/);
    expect(problems({ flags: { ...flags, insecure: 'true' } })).toMatch(/--advertise-host/);
    expect(problems({ flags: { ...flags, insecure: 'true', advertiseHost: '0.0.0.0' } })).toMatch(
      /advertiseHost/,
    );
    expect(problems({ flags: { ...flags, insecure: 'true', advertiseHost: 'a:1' } })).toMatch(
      /without a port/,
    );
    expect(load({ flags: { ...flags, insecure: 'true', advertiseHost: 'a.example' } }).settings.grpc).toBe(
      '0.0.0.0:7600',
    );
    expect(problems({ flags: { grpc: '[::]:7600', insecure: 'true' } })).toMatch(/--advertise-host/);
  });
});

describe('RESP listeners', () => {
  const PLAIN = { address: '127.0.0.1:1', routing: 'forward', advertise: '' };
  const MOVED = { address: '[::1]:2', routing: 'moved', advertise: 'cache.example:7002' };
  const TEXTS = ['127.0.0.1:1', '[::1]:2,routing=moved,advertise=cache.example:7002'];

  it('default to one forwarding listener', () => {
    expect(load({}).settings.resp).toEqual([{ ...PLAIN, address: '127.0.0.1:7379' }]);
  });

  it('come from flag, environment and file alike', () => {
    const wanted = [PLAIN, MOVED];
    expect(load({ flags: { resp: TEXTS.join(' ') } }).settings.resp).toEqual(wanted);
    expect(load({ environment: { QUORATE_RESP: ` ${TEXTS.join('  ')} ` } }).settings.resp).toEqual(wanted);
    expect(load({ yaml: `resp:\n  - ${TEXTS[0]}\n  - "${TEXTS[1]}"\n` }).settings.resp).toEqual(wanted);
    const asObject = `{ address: "[::1]:2", routing: moved, advertise: "cache.example:7002" }`;
    expect(load({ yaml: `resp: [127.0.0.1:1, ${asObject}]\n` }).settings.resp).toEqual(wanted);
    expect(load({ yaml: `resp: ${asObject}\n` }).settings.resp).toEqual([MOVED]);
    expect(load({ yaml: 'resp: 127.0.0.1:1\n' }).settings.resp).toEqual([PLAIN]);
  });

  it('are stored and read back; the one address that earlier versions stored still loads', () => {
    const first = load({ flags: { resp: TEXTS.join(' ') } });
    expect(load({ stored: first.toStore }).settings.resp).toEqual([PLAIN, MOVED]);
    const before = JSON.stringify({ format: 1, settings: { resp: '127.0.0.1:1' } });
    expect(load({ stored: before }).settings.resp).toEqual([PLAIN]);
    expect(load({ stored: load({ stored: before }).toStore }).settings.resp).toEqual([PLAIN]);
  });

  it.each([
    [
      '127.0.0.1:1,routing=direct',
      'expected routing=forward, routing=moved or routing=sentinel, not "direct"',
    ],
    ['127.0.0.1:1,routes=moved', 'unknown option "routes=moved"'],
    ['127.0.0.1:1,moved', 'unknown option "moved"'],
    ['127.0.0.1:1,routing=moved,routing=moved', 'expected routing only once'],
    ['127.0.0.1:1,advertise=nowhere', 'advertise: expected HOST:PORT'],
    ['127.0.0.1:1,advertise=a:0', 'advertise: expected a port from 1'],
    ['127.0.0.1:70000', 'expected a port from 0 to 65535'],
    ['7379', 'expected HOST:PORT'],
    ['127.0.0.1:1,transactions=fast', 'unknown option "transactions=fast"'],
    [' ', 'expected HOST:PORT[,routing=forward|moved|sentinel][,advertise=HOST:PORT]'],
    ['127.0.0.1:1 127.0.0.1:1,routing=moved', '127.0.0.1:1 is already used by resp'],
    ['127.0.0.1:7600', '127.0.0.1:7600 is already used by grpc'],
    ['127.0.0.1:1,advertise=0.0.0.0:1', 'a host in advertise= that other machines can reach'],
    [Array.from({ length: 17 }, (_, i) => `127.0.0.1:${i + 1}`).join(' '), 'at most 16 listeners'],
  ])('given as %s are rejected with the accepted forms', (text, problem) => {
    expect(problems({ flags: { resp: text } })).toMatch(/^resp\b/);
    expect(problems({ flags: { resp: text } })).toContain(problem);
  });

  it('are rejected by the name of the flag, and in a file with unknown parts', () => {
    expect(problems({ flags: { resp: 'x' } })).toMatch(/^resp \(--resp\): .*got \["x"\]$/);
    expect(problems({ yaml: 'resp: [{ address: "a:1", mode: moved }]\n' })).toMatch(
      /^resp \(quorate\.yaml\): unknown field "mode"; expected address, routing, advertise, tls or auth/,
    );
    expect(problems({ yaml: 'resp: []\n' })).toMatch(/^resp \(quorate\.yaml\): expected HOST:PORT/);
  });

  it('beyond this machine need --insecure; with their own address no advertised host', () => {
    const resp = '0.0.0.0:1,advertise=a.example:1';
    expect(problems({ flags: { resp } })).toMatch(/resp: 0\.0\.0\.0:1 .*--insecure/);
    expect(load({ flags: { resp, insecure: 'true' } }).settings.resp[0]?.advertise).toBe('a.example:1');
    expect(problems({ flags: { resp: '0.0.0.0:1', insecure: 'true' } })).toMatch(/--advertise-host/);
  });
});

describe('errors', () => {
  it('name the setting, its source, what is accepted and what was received', () => {
    expect(problems({ flags: { logLevel: 'loud' } })).toBe(
      'logLevel (--log-level): expected one of "debug"|"info"|"warn"|"error", got "loud"',
    );
    expect(problems({ environment: { QUORATE_RAFT_TICK_MS: 'soon' } })).toBe(
      'raft.tickMs (QUORATE_RAFT_TICK_MS): expected a whole number of milliseconds, or a duration such as 300ms or 5s, got "soon"',
    );
    expect(problems({ yaml: 'raft:\n  tickMs: 1\n' })).toMatch(
      /^raft\.tickMs \(quorate\.yaml\): .*>=5, got 1$/,
    );
    expect(problems({ flags: { grpc: 'nowhere' } })).toMatch(/^grpc \(--grpc\): expected HOST:PORT/);
    expect(problems({ flags: { join: '127.0.0.1:1,x' } })).toMatch(/^join \(--join\): expected HOST:PORT/);
  });

  it('name unknown settings in the file, with the closest match', () => {
    expect(problems({ yaml: 'raft:\n  tickms: 10\n' })).toMatch(
      /unknown setting raft\.tickms; did you mean raft\.tickMs\?/,
    );
    expect(problems({ yaml: 'raft:\n  electionTick: 10\n' })).toContain('did you mean raft.electionTicks?');
    expect(problems({ yaml: 'tickMs: 10\n' })).toContain('did you mean raft.tickMs?');
    expect(problems({ yaml: 'colour: red\n' })).toMatch(
      /unknown setting colour; valid settings are data, storage, grpc/,
    );
    expect(problems({ yaml: '- 1\n' })).toMatch(/expected settings as/);
    expect(problems({ yaml: 'a: [' })).toMatch(/invalid YAML/);
  });

  it('report settings that contradict each other', () => {
    expect(problems({ flags: { single: 'true', join: '127.0.0.1:1' } })).toMatch(/either --single or --join/);
  });

  it('name misspelled variables with the closest match, and only warn about those that resemble no setting', () => {
    expect(problems({ environment: { QUORATE_RAFT_TICKS_MS: '9' } })).toBe(
      'unknown variable QUORATE_RAFT_TICKS_MS; did you mean QUORATE_RAFT_TICK_MS?',
    );
    expect(load({ environment: { QUORATE_SERVICE_HOST: 'x', QUORATE_CONFIG: 'y' } }).warnings).toEqual([
      "the environment variable QUORATE_SERVICE_HOST isn't a setting and is ignored",
    ]);
  });
});

describe('values', () => {
  it('that can stall a busy node are accepted with a warning', () => {
    const { settings, warnings } = load({ flags: { 'limits.valueBytesMax': '32MiB' } });
    expect(settings.limits.valueBytesMax).toBe(32 * 1024 * 1024);
    expect(warnings.join()).toMatch(/limits\.valueBytesMax is 33554432: .* may elect new leaders/);
    expect(load({ flags: { 'limits.valueBytesMax': '8MiB' } }).warnings).toEqual([]);
  });

  it('accept KiB, MiB and GiB only for sizes in bytes', () => {
    expect(load({ flags: { 'log.bytesMax': '2MiB' } }).settings.log.bytesMax).toBe(2 * 1024 * 1024);
    expect(problems({ flags: { shards: '2KiB' } })).toMatch(/a whole number/);
  });

  it('accept sizes and times with units from flags, variables and the file', () => {
    const wanted = { raft: { tickMs: 300 }, feed: { bytesMax: 64 * 1024 ** 2 } };
    const [tick, rate] = ['300ms', '64MiB'];
    const flags = { 'raft.tickMs': tick, 'feed.bytesMax': rate } as const;
    const environment = { QUORATE_RAFT_TICK_MS: tick, QUORATE_FEED_BYTES_MAX: rate };
    const yaml = `raft:\n  tickMs: ${tick}\nfeed:\n  bytesMax: ${rate}\n`;
    for (const given of [{ flags }, { environment }, { yaml }])
      expect(load(given).settings).toMatchObject(wanted);
    expect(load({ flags: { 'shutdown.timeoutMs': '5m' } }).settings.shutdown.timeoutMs).toBe(300_000);
    expect(problems({ yaml: 'raft:\n  tickMs: 3 parsecs\n' })).toBe(
      'raft.tickMs (quorate.yaml): expected a whole number of milliseconds, or a duration such as 300ms or 5s, got "3 parsecs"',
    );
    expect(problems({ yaml: 'shards: 3KiB\n' })).toMatch(/^shards/);
  });

  it('round-trip through their description', () => {
    const flags = {
      grpc: '[::1]:7600',
      resp: '[::1]:1,advertise=a:1 [::1]:2,routing=moved',
      label: 'zone=a,host=h1',
    } as const;
    const first = load({ flags, environment: { QUORATE_LOG_LEVEL: 'warn' } });
    const described = describeSettings(first);
    const yaml = described.map((setting) => setting.yaml).join('\n');
    expect(load({ yaml }).settings).toEqual(first.settings);
    const givenBy = Object.fromEntries(described.map((setting) => [setting.name, setting.givenBy]));
    expect(givenBy).toMatchObject({
      grpc: 'flag --grpc',
      peer: 'derived from grpc',
      logLevel: 'environment QUORATE_LOG_LEVEL',
      shards: 'default',
    });
  });

  it('accept an empty file', () => {
    expect(load({ yaml: '# nothing\n' }).settings.grpc).toBe('127.0.0.1:7600');
  });
});

describe('memory.max', () => {
  const EXPECTED = 'expected auto, 0 (no limit), or a size of at least 1mb such as 512mb or 2gb';

  it.each(['1048575', '1023kb', '-1', '1,5gb', '3zb', 'much', ''])(
    'as %j is rejected from any source, and the error lists what is accepted',
    (text) => {
      expect(problems({ flags: { 'memory.max': text } })).toContain(EXPECTED);
      expect(problems({ environment: { QUORATE_MEMORY_MAX: text } })).toContain(EXPECTED);
      expect(problems({ yaml: `memory:\n  max: ${JSON.stringify(text)}\n` })).toContain(EXPECTED);
    },
  );

  it.each([
    ['1mb', 1024 ** 2],
    ['1048576', 1024 ** 2],
    ['0', 0],
    ['auto', 'auto'],
  ])('as %s is accepted', (text, max) => {
    expect(load({ flags: { 'memory.max': text } }).settings.memory.max).toBe(max);
    expect(load({ environment: { QUORATE_MEMORY_MAX: text } }).settings.memory.max).toBe(max);
  });
});

describe('label and weight', () => {
  it('are accepted as given, and kept for the next start', () => {
    const first = load({ flags: { label: 'zone=a, host=h1', weight: '0.25' } });
    expect(first.settings).toMatchObject({ label: ['zone=a', 'host=h1'], weight: 0.25 });
    expect(JSON.parse(first.toStore)).toMatchObject({
      settings: { label: ['zone=a', 'host=h1'], weight: 0.25 },
    });
    expect(load({}).settings).toMatchObject({ label: [], weight: 1 });
  });

  it.each([
    ['label', 'zone', /label \(--label\): expected NAME=VALUE/],
    ['label', 'zone=a b', /expected NAME=VALUE/],
    ['label', 'zone=a,zone=b', /each name only once/],
    ['label', Array.from({ length: 9 }, (_, i) => `l${i}=x`).join(), /at most 8 labels/],
    ['weight', '0', /weight \(--weight\): expected a number from 0.01 to 100/],
    ['weight', '101', /from 0.01 to 100/],
    ['weight', '0.123', /at most two decimals/],
    ['weight', 'heavy', /expected a number/],
  ] as const)('%s %s is rejected, and the error lists what is accepted', (name, value, words) => {
    expect(problems({ flags: { [name]: value } })).toMatch(words);
  });
});

describe('TLS', () => {
  const FILES = 'cert: n.crt, key: n.key, ca: ca.crt';
  const tlsOf = (yaml: string): (boolean | string)[] => {
    const { settings } = load({ yaml });
    const own = [
      tlsOfListener(settings, 'grpc'),
      tlsOfListener(settings, 'peer'),
      tlsOfListener(settings, 'http'),
    ];
    const resp = settings.resp.map((listener) => tlsOfResp(settings, listener));
    return [...own, ...resp].map(
      (tls) => tls !== null && `${tls.cert} ${tls.clientAuth}${tls.isOptional ? ' optional' : ''}`,
    );
  };

  it('is enabled on all listeners once there is a certificate, and nodes always present theirs', () => {
    expect(tlsOf('')).toEqual([false, false, false, false]);
    expect(tlsOf(`tls: { ${FILES} }`)).toEqual(['n.crt none', 'n.crt require', 'n.crt none', 'n.crt none']);
  });

  it('can differ from listener to listener', () => {
    const yaml = `
tls: { ${FILES}, mode: optional, clientAuth: request, http: off, grpc: 'required,clientAuth=require,cert=g.crt,key=g.key' }
resp: '127.0.0.1:1 127.0.0.1:2,tls=off 127.0.0.1:3,routing=moved,tls=required,clientAuth=none'`;
    expect(tlsOf(yaml)).toEqual([
      'g.crt require',
      'n.crt require optional',
      false,
      'n.crt request optional',
      false,
      'n.crt none',
    ]);
    expect(load({ yaml }).settings.resp.map(describeRespListener).join(' ')).toBe(
      '127.0.0.1:1 127.0.0.1:2,tls=off 127.0.0.1:3,routing=moved,tls=required,clientAuth=none',
    );
  });

  it.each([
    ['tls: { cert: n.crt }', 'tls: expected both tls.cert and tls.key'],
    ['tls: { cert: n.crt, key: n.key }', 'peer: it uses mutual TLS between nodes, so it needs'],
    ['tls: { http: required }', 'http: TLS needs a certificate'],
    [
      `tls: { ${FILES}, grpc: maybe }`,
      'tls.grpc (quorate.yaml): expected off, optional, required, not "maybe"',
    ],
    [`tls: { ${FILES}, grpc: 'cert=a' }`, 'expected cert= and key= together'],
    [`tls: { ${FILES} }\nresp: '127.0.0.1:1,tls=on'`, 'tls: expected off, optional, required, not "on"'],
    [
      'tls: { cert: n.crt, key: "-----BEGIN PRIVATE KEY-----abc", ca: c }',
      'tls.key: expected the path of a file',
    ],
  ])('given as %s is rejected with the accepted values', (yaml, problem) => {
    expect(problems({ yaml })).toContain(problem);
    expect(problems({ yaml })).not.toContain('KEY-----abc');
  });

  it('that is required allows listeners beyond this machine', () => {
    const beyond = 'grpc: 10.0.0.1:7600\n';
    expect(problems({ yaml: beyond })).toMatch(/^grpc: .*doesn't require TLS/);
    expect(load({ yaml: `${beyond}tls: { ${FILES} }` }).settings.insecure).toBe(false);
    expect(problems({ yaml: `${beyond}tls: { ${FILES}, clientAuth: require, mode: optional }` })).toMatch(
      /--insecure/,
    );
  });
});

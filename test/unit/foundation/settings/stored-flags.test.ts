/** What a restart does with the flags that only the last start had. */
import { describe, expect, it } from 'vitest';

import {
  loadSettings,
  type LoadedSettings,
  type LoadResult,
  type SettingName,
  type SettingsSources,
} from '../../../../src/foundation/settings/index.js';

type Flags = Partial<Record<SettingName, string>>;

const TLS = { 'tls.cert': '/n.crt', 'tls.key': '/n.key', 'tls.ca': '/ca.crt' };

function start(flags: Flags, last?: LoadedSettings, more: Partial<SettingsSources> = {}): LoadResult {
  return loadSettings({
    flags: new Map(Object.entries(flags) as [SettingName, string][]),
    environment: {},
    file: null,
    stored: last === undefined ? null : { name: 'settings.json', text: last.toStore },
    ...more,
  });
}

function started(...args: Parameters<typeof start>): LoadedSettings {
  const result = start(...args);
  if (!result.ok) throw new Error(result.problems.join('\n'));
  return result.loaded;
}

describe('a flag that weakens security or durability', () => {
  it.each<Flags>([
    { 'tls.mode': 'optional' },
    { 'tls.mode': 'off' },
    { insecure: 'true' },
    { 'auth.recovery': 'true' },
    { httpApi: 'on' },
    { httpHosts: 'cache.example' },
    { logKeys: 'show' },
    { 'log.sync': 'false' },
    { rejoinIfRemoved: 'true' },
    { 'disk.reserveBytes': '0' },
    { 'disk.reserveRatio': '0' },
    { 'shutdown.timeoutMs': '0' },
    { 'audit.filesKept': '1' },
    { 'tracing.endpoint': 'http://collector:4318' },
  ])('ends when it is removed: %o', (weak) => {
    const second = started(TLS, started({ ...TLS, ...weak }));
    expect(second.settings).toEqual(started(TLS).settings);
  });

  it('is reported once when it ends', () => {
    const second = started({}, started({ 'log.sync': 'false' }));
    expect(second.warnings).toEqual([expect.stringContaining('--log-sync')]);
    expect(started({}, second).warnings).toEqual([]);
  });

  it("doesn't return when the variable that replaced it is removed", () => {
    const first = started({ ...TLS, 'tls.mode': 'optional' });
    const second = started({}, first, { environment: { QUORATE_TLS_MODE: 'required' } });
    expect(started({}, second).settings.tls.mode).toBe('required');
  });

  it('no longer permits an outside address', () => {
    const outside = { grpc: '10.0.0.1:7600' };
    expect(start(outside, started({ ...outside, insecure: 'true' }))).toMatchObject({
      ok: false,
      problems: expect.arrayContaining([expect.stringContaining('--insecure')]) as string[],
    });
  });
});

it('a node remembers the flags that identify, size or protect it, over several restarts', () => {
  const first = started({
    ...TLS,
    grpc: '127.0.0.1:8000',
    resp: '127.0.0.1:1 127.0.0.1:2,routing=moved',
    label: 'zone=a',
    processes: '2',
    'memory.max': '1gb',
    'tls.clientAuth': 'require',
    'encryption.keyFile': '/keys',
    'auth.adminPasswordFile': '/password',
    'audit.directory': '/audit',
  });
  expect(started({}, started({}, first))).toMatchObject({ settings: first.settings, warnings: [] });
});

it.each<Flags>([
  { httpApi: 'off' },
  { 'audit.filesKept': '100' },
  { 'disk.reserveBytes': '10gb' },
  { 'disk.reserveRatio': '0.2' },
])('a forgotten flag leaves its protection on: %o', (strict) => {
  const first = started(strict);
  expect(started({}, started({}, first))).toMatchObject({ settings: first.settings, warnings: [] });
});

it("a forgotten flag doesn't shorten the election timeout", () => {
  const first = started({ 'raft.tickMs': '200', 'raft.electionTicks': '20' });
  expect(started({}, first).settings.raft).toEqual(first.settings.raft);
});

describe.each<[SettingName, string, string]>([
  ['grpc', '10.0.0.1:7600', '127.0.0.1:7600'],
  ['peer', '10.0.0.1:7650', '127.0.0.1:7650'],
  ['http', '10.0.0.1:7700', '127.0.0.1:7700'],
  ['resp', '127.0.0.1:1 10.0.0.1:2', '127.0.0.1:2'],
  ['resp', '127.0.0.1:1,tls=off', '127.0.0.1:1'],
  ['resp', '127.0.0.1:1,clientAuth=require', '127.0.0.1:1'],
  ['tls.http', 'off', ''],
  ['tls.peer', 'optional', ''],
  ['tls.grpc', 'clientAuth=require', ''],
])('after a start with %s %s', (name, value, other) => {
  const first = started({ ...TLS, [name]: value });

  it('a start without the flag is refused, and the suggested value works', () => {
    expect(start(TLS, first)).toMatchObject({
      ok: false,
      reason: 'usage',
      problems: [expect.stringContaining(`such as --${name.replace('.', '-')} ${other || '""'}`)],
    });
    const second = started({ [name]: other }, first);
    expect(started({}, second).settings).toEqual(started({ ...TLS, [name]: other }).settings);
  });

  it('the value can move to the settings file', () => {
    const file = { name: 'quorate.yaml', text: `${name}: "${value}"` };
    expect(started({}, first, { file }).settings).toEqual(first.settings);
  });

  it('a tool for the stopped node uses the flag', () => {
    expect(started({}, first, { isOffline: true }).settings).toEqual(first.settings);
  });
});

describe('auth=off', () => {
  const resp = '127.0.0.1:7379 127.0.0.1:7529,routing=sentinel';

  it('ends when the flag is removed, although the listener is remembered', () => {
    const first = started({ resp: `${resp},auth=off` });
    expect(first.settings.resp[1]?.auth).toBe('off');
    const second = started({}, first);
    expect(second.settings.resp).toEqual(started({ resp }).settings.resp);
    expect(second.warnings).toEqual([expect.stringContaining('auth=off')]);
    expect(second.toStore).not.toContain('auth');
  });

  it.each(['auth=off', 'routing=moved,auth=off', 'routing=sentinel,auth=no'])(
    'is rejected in %s',
    (options) => {
      expect(start({ resp: `127.0.0.1:7379,${options}` }).ok).toBe(false);
    },
  );
});

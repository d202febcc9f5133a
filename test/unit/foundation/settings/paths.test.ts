/** A node finds its files again when it is restarted from another directory. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';

import { readSettings } from '../../../../src/adapters/disk/settings-files.js';
import type { LoadedSettings, SettingName } from '../../../../src/foundation/settings/index.js';

const KEY = path.resolve('/etc/n.key');
const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate paths '));
afterAll(() => rmSync(directory, { recursive: true }));

function read(flags: Partial<Record<SettingName, string>>, configPath: string | null = null): LoadedSettings {
  const given = new Map(Object.entries(flags) as [SettingName, string][]);
  const result = readSettings({ flags: given, environment: {}, configPath });
  if (!result.ok) throw new Error(result.problems.join('\n'));
  return result.loaded;
}

it('stores every path of a flag as an absolute one', () => {
  const names = [
    'tls.cert',
    'tls.key',
    'tls.ca',
    'joinTokenFile',
    'auth.adminPasswordFile',
    'audit.directory',
    'tracing.headersFile',
  ];
  const { toStore } = read({
    ...Object.fromEntries(names.map((name) => [name, `./${name}`])),
    data: directory,
    'tls.http': `optional,cert=h.crt,key=${KEY}`,
    resp: '127.0.0.1:7379 127.0.0.1:7380,clientAuth=require,ca=../r.crt',
  });
  expect(JSON.parse(toStore)).toMatchObject({
    settings: {
      ...Object.fromEntries(names.map((name) => [name, path.resolve(name)])),
      'tls.http': `optional,cert=${path.resolve('h.crt')},key=${KEY}`,
      resp: [{}, { tls: `clientAuth=require,ca=${path.resolve('../r.crt')}` }],
    },
  });
});

it.each(['127.0.0.1:7379,ca=r.crt', '[{ address: "127.0.0.1:7379", tls: ca=r.crt }]'])(
  'reads paths in the settings file relative to that file, with the listener %s',
  (resp) => {
    const file = path.join(directory, 'q.yaml');
    writeFileSync(file, `data: n1\nresp: ${resp}\ntls: { cert: n.crt, key: '${KEY}', ca: ca.crt }\n`);
    expect(read({}, file).settings).toMatchObject({
      data: path.join(directory, 'n1'),
      resp: [{ tls: `ca=${path.join(directory, 'r.crt')}` }],
      tls: { cert: path.join(directory, 'n.crt'), key: KEY },
    });
  },
);

/** A node's settings, join token, master keys and certificates, as editors and shells save them. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { encryptionOf } from '../../../src/adapters/disk/key-source.js';
import { readSettings } from '../../../src/adapters/disk/settings-files.js';
import { openTokenSource } from '../../../src/adapters/node-auth/keyring.js';
import type { CertificateFiles } from '../../../src/adapters/tls/certificate-files.js';
import { loadClientCertificates } from '../../../src/adapters/tls/client-tls.js';
import { formatJoinToken } from '../../../src/replication/codec/index.js';
import { readNodeSettings } from '../../../src/roots/in-process/node-settings.js';
import { TestAuthority } from '../../support/certificates.js';
import { foundingToken } from '../../support/handshakes.js';
import { READABLE_FORMS, UNREADABLE_FORMS } from '../../support/saved-files.js';

const directory = mkdtempSync(path.join(tmpdir(), 'quorate-saved-files-'));
const data = path.join(directory, 'data');
afterAll(() => rmSync(directory, { recursive: true }));

function saved(content: string | Buffer, name = 'saved'): string {
  writeFileSync(path.join(directory, name), content);
  return path.join(directory, name);
}

function settings(content: string | Buffer): unknown {
  const read = readSettings({
    flags: new Map([['data', data]]),
    environment: {},
    configPath: saved(content),
  });
  return read.ok ? read.loaded.settings : read.problems.join('\n');
}

function joinToken(content: string | Buffer): unknown {
  return openTokenSource(saved(content), {}, { monoMs: () => 0, wallMs: () => 0 })?.();
}

function masterKeys(content: string | Buffer): Promise<string> {
  const encryption = encryptionOf({ encryption: { keyFile: saved(content), keyCommand: '' }, data });
  return new Promise((resolve) =>
    encryption?.readKeys((error, keys) => resolve(error?.message ?? keys.map((key) => key.toHex()).join())),
  );
}

let node: CertificateFiles;
let otherCa: string;
beforeAll(async () => {
  node = await (await TestAuthority.create()).issue(['127.0.0.1']);
  otherCa = (await TestAuthority.create()).cert;
});

/** Returns the texts that OpenSSL gets. */
function certificates(save: (text: string) => string | Buffer): CertificateFiles {
  const { cert, key, ca } = loadClientCertificates({
    cert: saved(save(node.cert), 'cert'),
    key: saved(save(node.key), 'key'),
    ca: saved(save(node.ca), 'ca'),
  }).loaded;
  return { cert, key, ca };
}

const YAML = 'shards: 2\neviction:\n  policy: lru # a cache\njoin:\n  - n1:7600\n';
const TOKEN = foundingToken('a', 1);
const KEYS = ['a1'.repeat(32), 'fb'.repeat(32)];

test.for(READABLE_FORMS)('a file with %s is read like a clean one', async ([, save]) => {
  expect(settings(save(YAML))).toMatchObject({ shards: 2, eviction: { policy: 'lru' }, join: ['n1:7600'] });
  expect(joinToken(save(`${formatJoinToken(TOKEN)}\n`))).toEqual(TOKEN);
  expect(await masterKeys(save(`${KEYS.join('\n')}\n`))).toBe(KEYS.join());
  expect(certificates(save)).toEqual(certificates((text) => text));
});

test.for(UNREADABLE_FORMS)('a file in %s is rejected with its name and the cause', async ([, save]) => {
  const message = /saved\)?:? \(?the file is not UTF-8 text/;
  expect(settings(save(YAML))).toMatch(message);
  expect(joinToken(save(formatJoinToken(TOKEN)))).toMatch(message);
  expect(await masterKeys(save(`${KEYS[0]}\n`))).toMatch(message);
  expect(() => certificates(save)).toThrow(/cert: the file is not UTF-8 text.* DER /);
});

test.for([
  '',
  '# shards: 2\n',
  'eviction:\n  # policy: lru\n',
  'tls:\nmemory: {}\n',
  'join:\n  # - n1:7600\nrule:\nlabel:\nresp:\n',
])('the settings %j change nothing', (text) => {
  expect(settings(text)).toEqual(settings('shards: 1'));
});

test('numbers and booleans may be quoted', () => {
  expect(settings('shards: "2"\nsingle: "True"\nweight: "0.5"')).toMatchObject({
    shards: 2,
    single: true,
    weight: 0.5,
  });
});

test.for([
  ['evicton:\n', 'unknown setting evicton'],
  [
    'eviction: lru\n',
    'eviction is a section, and takes no value of its own; its settings are eviction.policy',
  ],
  ['encryption:\n  keyFile:\n', 'encryption.keyFile has no value'],
] as const)('the settings %j are rejected with the cause', ([text, cause]) => {
  expect(settings(text)).toContain(cause);
});

test("an embedded node doesn't take a section with a value for an empty one", () => {
  expect(() => readNodeSettings({ eviction: 'lru' } as never)).toThrow('eviction is a section');
});

test('a file of master keys may have comments', async () => {
  expect(await masterKeys(`# keys\n${KEYS[0]} # since May\n#${KEYS[1]}\n`)).toBe(KEYS[0]);
  expect(await masterKeys(`#${KEYS[1]}\n`)).toContain('has only comments');
});

test('every CA in a bundle is used, however the files were joined', () => {
  const bundle = (text: string): string => loadClientCertificates({ ca: saved(text) }).loaded.ca;
  const clean = bundle(`${otherCa.trim()}\n${node.ca}`);
  for (const between of ['', '\ufeff', '\n\n\ufeff'])
    expect(bundle(otherCa.trim() + between + node.ca)).toBe(clean);
  expect(bundle(clean.replaceAll(/^/gm, '  '))).toBe(clean);
  expect(() => bundle(clean.slice(0, -100))).toThrow('contains a corrupt certificate');
  const ca = saved(`${otherCa.replaceAll(/^/gm, '# ')}\n${node.ca}`);
  expect(loadClientCertificates({ ca }).loaded.authorities).toHaveLength(1);
});

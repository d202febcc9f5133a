/** Master keys from a file or a command, and the settings that name them. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';

import { encryptionOf } from '../../../../src/adapters/disk/key-source.js';
import {
  loadSettings,
  type NodeSettings,
  type SettingName,
} from '../../../../src/foundation/settings/index.js';

const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-keys-'));
const keyFile = path.join(directory, 'keys');
afterAll(() => rmSync(directory, { recursive: true }));
const [FIRST, SECOND] = ['a1'.repeat(32), 'fb'.repeat(32)];

function read(
  given: Partial<NodeSettings['encryption']>,
  data = path.join(directory, 'key'),
): Promise<string> {
  const encryption = encryptionOf({ encryption: { keyFile: '', keyCommand: '', ...given }, data });
  return new Promise((resolve) =>
    encryption?.readKeys((error: NodeJS.ErrnoException | null, keys) =>
      resolve(error ? `${error.code}: ${error.message}` : keys.map((key) => key.toHex()).join()),
    ),
  );
}

it('reads keys in hexadecimal and base64 from a file outside the data directory', async () => {
  writeFileSync(keyFile, `${FIRST.toUpperCase()}\r\n\n ${Buffer.from(SECOND, 'hex').toString('base64')}`);
  expect(await read({ keyFile })).toBe(`${FIRST},${SECOND}`);
  expect(await read({ keyFile }, directory)).toMatch(/^INVALID_KEY/);
  expect(await read({ keyFile: `${keyFile}.missing` })).toMatch(/^KEY_UNAVAILABLE.*file not found/);
});

it.each([FIRST.slice(1), `${FIRST}0`, `${FIRST} ${SECOND}`])(
  'rejects the line %s without showing it',
  async (line) => {
    writeFileSync(keyFile, `${SECOND}\n${line}\n`);
    expect(await read({ keyFile })).toMatch(/^INVALID_KEY: line 2(?!.*a1a1a1a1)/);
  },
);

it('runs a command, and reports its failure without any key', async () => {
  const run = (code: string) => read({ keyCommand: `"${process.execPath}" -e "${code}"` });
  expect(await run(`console.log('${FIRST}')`)).toBe(FIRST);
  expect(await run('0')).toMatch(/^KEY_UNAVAILABLE/);
  expect(await run(`console.error('sealed ${FIRST}'); process.exitCode = 3`)).toMatch(
    /^KEY_UNAVAILABLE.*\(3\): sealed \[key\]$/,
  );
});

it('keeps keys out of the settings, and the command out of the data directory', () => {
  const load = (flags: Partial<Record<SettingName, string>>, settings = {}) =>
    loadSettings({
      flags: new Map(Object.entries(flags) as [SettingName, string][]),
      environment: {},
      file: null,
      stored: { name: 'stored', text: JSON.stringify({ format: 1, settings }) },
    });
  for (const flags of [{ 'encryption.keyFile': FIRST }, { 'encryption.keyCommand': `echo ${FIRST}` }])
    expect(load(flags)).toMatchObject({ ok: false, problems: [expect.not.stringContaining(FIRST)] });
  expect(load({ 'encryption.keyFile': `/volumes/${FIRST}/keys` }).ok).toBe(true);
  expect(load({ 'encryption.keyFile': 'a', 'encryption.keyCommand': 'b' }).ok).toBe(false);
  expect(load({ 'encryption.keyCommand': 'fetch' })).toMatchObject({
    loaded: { toStore: expect.not.stringContaining('fetch') as string },
  });
  expect(load({}, { 'encryption.keyCommand': 'planted' })).toMatchObject({
    loaded: { settings: { encryption: { keyCommand: '' } } },
  });
});

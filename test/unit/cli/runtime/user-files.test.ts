/** The passwords, tokens and contexts that the CLI reads from files, as editors and shells save them. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, test } from 'vitest';

import type { Tty } from '../../../../src/cli/runtime/cli-deps.js';
import { readContexts } from '../../../../src/cli/runtime/contexts.js';
import { readLogin } from '../../../../src/cli/runtime/secrets.js';
import { READABLE_FORMS, UNREADABLE_FORMS } from '../../../support/saved-files.js';

const directory = mkdtempSync(path.join(tmpdir(), 'quorate-user-files-'));
const file = path.join(directory, 'saved');
afterAll(() => rmSync(directory, { recursive: true }));

function saved(content: string | Buffer): string {
  writeFileSync(file, content);
  return file;
}

const password = async (content: string | Buffer): Promise<string | undefined> =>
  (await readLogin({ passwordFile: saved(content) }, {}, {} as Tty))?.password;
const token = async (content: string | Buffer): Promise<string | undefined> =>
  (await readLogin({ tokenFile: saved(content) }, {}, {} as Tty))?.token;

const CONTEXTS = { current: 'a', contexts: { a: { endpoints: ['n1:1'], nodes: [], tls: null } } };
const CONTEXTS_TEXT = `${JSON.stringify(CONTEXTS, null, 2)}\n`;

test.for(READABLE_FORMS)('a file with %s is read like a clean one', async ([, save]) => {
  expect(await password(save('#sésame ouvre\n'))).toBe('#sésame ouvre');
  expect(await token(save('qrt_1\n'))).toBe('qrt_1');
  expect(readContexts(saved(save(CONTEXTS_TEXT)))).toEqual(CONTEXTS);
});

test.for(UNREADABLE_FORMS)('a file in %s is rejected with its name and the cause', async ([, save]) => {
  const message = `can't read ${file}: the file is not UTF-8 text`;
  await expect(password(save('secret\n'))).rejects.toThrow(message);
  await expect(token(save('qrt_1\n'))).rejects.toThrow(message);
  expect(() => readContexts(saved(save(CONTEXTS_TEXT)))).toThrow(message);
});

test.for([
  ['secret \r\n', 'the file has white space before or after the password'],
  ['\tsecret', 'the file has white space before or after the password'],
  ['# admin\nsecret\n', 'the file has 2 lines of text instead of one'],
  ['\ufeff\r\n \r\n', 'the file is empty'],
] as const)('the password in %j is not guessed', async ([content, cause]) => {
  await expect(password(content)).rejects.toMatchObject({ message: `can't read ${file}: ${cause}` });
});

test('white space around a token is ignored', async () => {
  expect(await token(' qrt_1\t\n')).toBe('qrt_1');
});

test('a contexts file may be missing or empty, and may leave out what is optional', () => {
  const none = { current: '', contexts: {} };
  expect(readContexts(`${file}.missing`)).toEqual(none);
  for (const text of ['', '\n', '{"current":null,"contexts":null}'])
    expect(readContexts(saved(text))).toEqual(none);
  expect(readContexts(saved('{"current":"a","contexts":{"a":{"endpoints":["n1:1"]}}}'))).toEqual(CONTEXTS);
});

test.for([
  ['[]', 'expected an object at the top level'],
  ['{"contexts":{"a":{"endpoints":"n1:1"}}}', 'expected a list at contexts.a.endpoints'],
  ['{"contexts":{"a":{"endpoints":[],"tls":{"ca":1}}}}', 'expected a string at contexts.a.tls.ca'],
  ['{\n"current":"a",\n}', 'line 3'],
] as const)('the error for the contexts %j says where the mistake is', ([text, cause]) => {
  expect(() => readContexts(saved(text))).toThrow(cause);
});

test('a contexts file that cannot be read is not taken for an empty one', () => {
  expect(() => readContexts(directory)).toThrow(`can't read ${directory}: it is a directory`);
});

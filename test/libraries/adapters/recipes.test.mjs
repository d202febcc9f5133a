/**
 * Runs the programs in docs/guides/adapters.md unchanged, in a project with the built package and the host libraries.
 * They must print the documented output and pass the type check, which shows that the adapters' types match their
 * hosts' types.
 */
import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';

import { endpoints } from './client.mjs';

const HOSTS = ['keyv', 'cache-manager', 'unstorage', 'express', 'express-session', '@types'];
const TSC = path.resolve('node_modules/typescript-native/bin/tsc');

/** Keyv's constructor takes nearly anything, so the recipes alone would not show a wrong type. */
const TYPES = `
  import session from 'express-session';
  import type { KeyvStoreAdapter } from 'keyv';
  import type { Driver } from 'unstorage';
  import type { CacheClient } from 'quorate/client';
  import { createSessionStore } from 'quorate/express-session';
  import { KeyvQuorate } from 'quorate/keyv';
  import { quorateDriver, type DriverOptions } from 'quorate/unstorage';
  declare module 'express-session' {
    interface SessionData { user: string }
  }
  declare const cache: CacheClient;
  export const adapter: KeyvStoreAdapter = new KeyvQuorate(cache);
  export const driver: Driver<DriverOptions, CacheClient> = quorateDriver(cache);
  const store = createSessionStore(session, cache);
  export const base: session.Store = store;
  store.get('id', (_error, found) => found?.user.toUpperCase());
  store.length((_error, count) => count?.toFixed());
  // @ts-expect-error
  store.get('id', (_error, found) => found?.password);
  // @ts-expect-error
  createSessionStore(session, cache, { ttl: 'long' });`;

const page = readFileSync('docs/guides/adapters.md', 'utf8');
const recipes = [...page.matchAll(/^## (.+)\n(?:(?!#).*\n)*?```js\n([^]*?)^```$/gm)].map(
  ([, title, program]) => ({
    title,
    program,
  }),
);

const project = mkdtempSync(path.join(os.tmpdir(), 'quorate-adapters-'));
afterAll(() => rmSync(project, { recursive: true, force: true }));
mkdirSync(path.join(project, 'node_modules'));
symlinkSync(path.resolve('.'), path.join(project, 'node_modules/quorate'));
for (const name of HOSTS) {
  symlinkSync(path.resolve('test/libraries/node_modules', name), path.join(project, 'node_modules', name));
}

function run(files, ...words) {
  for (const [name, text] of Object.entries(files)) writeFileSync(path.join(project, name), text);
  return new Promise((resolve) => {
    execFile(process.execPath, words, { cwd: project }, (error, out, err) =>
      resolve({ failed: error !== null, out, err }),
    );
  });
}

it('the page has a program for each host, and names the versions that are tested', () => {
  expect(recipes.map(({ title }) => title)).toEqual([
    'Keyv',
    'cache-manager',
    'unstorage',
    'express-session',
  ]);
  const { dependencies } = JSON.parse(readFileSync('test/libraries/package.json', 'utf8'));
  for (const name of ['keyv', '@keyv/test-suite', 'cache-manager', 'unstorage', 'express-session']) {
    expect(page).toContain(`\`${name}\` ${dependencies[name]}`);
  }
});

it.each(recipes)('the program for $title prints the documented output', async ({ title, program }) => {
  const out = [...program.matchAll(/\/\/ prints: (.*)$/gm)].map(([, line]) => `${line}\n`).join('');
  const text = program.replace("['127.0.0.1:7600']", `${JSON.stringify(endpoints)}, deadline: '90s'`);
  expect(out).not.toBe('');
  expect(await run({ [`${title}.mjs`]: text }, `${title}.mjs`)).toEqual({ failed: false, out, err: '' });
});

it("the types fit the hosts' types", async () => {
  const files = Object.fromEntries(recipes.map(({ title, program }) => [`typed-${title}.mts`, program]));
  files['types.mts'] = TYPES;
  const strict = { strict: true, exactOptionalPropertyTypes: true, skipLibCheck: true, noEmit: true };
  const compilerOptions = { ...strict, module: 'nodenext', target: 'es2023', types: ['node'] };
  files['tsconfig.json'] = JSON.stringify({ compilerOptions, files: Object.keys(files) });
  expect(await run(files, TSC, '-p', '.')).toEqual({ failed: false, out: '', err: '' });
});

/** The recipes of README.md and docs/sdk.md: each is run as it stands there, against a cluster like that of `npm start`. */
import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { spawn, spawnSync } from 'node:child_process';
import path from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';

import { freePorts } from '../../../scripts/own-ports.js';
import { Running, Sandbox } from '../../support/processes/process-cluster.js';

const NODES = 3;
/** The first port of each kind that README.md names, and the flag that moves it. */
const BASES = {
  '--base-grpc': 7600,
  '--base-peer': 7650,
  '--base-resp': 7379,
  '--base-moved': 7479,
  '--base-http': 7700,
};

/** The port of the recipes' own web server. */
const WEB_SERVER = '3000';

const readme = readFileSync('README.md', 'utf8');
const pages = [readme, readFileSync('docs/sdk.md', 'utf8')].map((page) =>
  [...page.matchAll(/^### (.+)\n[^]*?^```js\n([^]*?)^```$/gm)].map(
    ([, title = '', program = '']) => [title, program] as const,
  ),
);

const sandbox = new Sandbox();
/** A recipe may use these packages; those of `test/libraries` need not be installed. */
const PACKAGES = 'test/libraries/node_modules';
const RECIPE_PACKAGES = ['express', 'express-rate-limit', 'ioredis', 'rate-limit-redis', 'redlock'];

/** Ports of README.md, and those that stand for them here. */
const ports = new Map<string, string>();

beforeAll(async () => {
  const free = await freePorts(NODES * Object.keys(BASES).length + 1);
  ports.set(WEB_SERVER, `${free.at(-1)}`);
  const flags = Object.entries(BASES).flatMap(([flag, base], kind) => {
    for (let i = 0; i < NODES; i++) ports.set(`${base + i}`, `${free[kind * NODES + i]}`);
    return [flag, `${free[kind * NODES]}`];
  });
  mkdirSync(sandbox.path('node_modules'));
  symlinkSync(path.resolve('.'), sandbox.path('node_modules', 'quorate'));
  for (const name of RECIPE_PACKAGES) {
    const folder = existsSync(PACKAGES) ? PACKAGES : 'node_modules';
    symlinkSync(path.resolve(folder, name), sandbox.path('node_modules', name));
  }
  await sandbox.start(['dev', ...flags]).untilPrinted('quorate: ready, 3 nodes, 16 shards\n');
});
afterAll(() => sandbox.close());

function withOwnPorts(text: string): string {
  return text.replaceAll(/\b(7\d{3}|3000)\b/g, (port) => ports.get(port) ?? port);
}

it('all are found', () => expect(pages.map(({ length }) => length)).toEqual([5, 7]));

it.for(pages.flat())('%s', async ([, program], context) => {
  const missing = [...program.matchAll(/^import .* from '([\w-]+)';$/gm)].filter(
    ([, name = '']) => !existsSync(sandbox.path('node_modules', name)),
  );
  if (missing.length > 0)
    context.skip('its packages are not installed (npm run test:libraries installs them)');
  const expected = [...program.matchAll(/\/\/ prints: (.*)$/gm)].map(([, line]) => `${line}\n`).join('');
  expect(expected).not.toBe('');
  const file = sandbox.path('recipe.mjs');
  writeFileSync(file, withOwnPorts(program));
  const child = new Running(spawn(process.execPath, [file], { cwd: sandbox.folder }));
  expect(await child.ended).toEqual({ code: 0, out: expected, err: '' });
});

// Last, since it kills a node.
it.skipIf(spawnSync('redis-cli', ['--version']).status !== 0)(
  'the first minute (skipped where redis-cli is not installed)',
  () => {
    const section = readme.slice(readme.indexOf('## The first minute'), readme.indexOf('## Recipes'));
    const commands = [...section.matchAll(/^(?:redis-cli|kill) -.*$/gm)].map(([line]) => line);
    expect(commands).toHaveLength(4);
    const { stdout } = spawnSync('bash', ['-c', withOwnPorts(commands.join('\n'))], {
      cwd: sandbox.folder,
      encoding: 'utf8',
    });
    expect(stdout).toBe('OK\nhello\nhello\n');
  },
);

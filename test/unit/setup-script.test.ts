/** `npm start` and `npm test` install the dependencies themselves, and only when that is needed. */
import { spawnSync } from 'node:child_process';
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';

const FAKE_NPM = `console.log('npm', process.argv[2]);
require('node:fs').cpSync('package-lock.json', 'node_modules/.package-lock.json');`;

it('a fresh clone is set up once, and again when the lock file changes', () => {
  const clone = mkdtempSync(path.join(os.tmpdir(), 'quorate-setup-'));
  onTestFinished(() => rmSync(clone, { recursive: true }));
  mkdirSync(path.join(clone, 'scripts'));
  for (const file of ['package.json', 'scripts/setup.mjs', 'scripts/check-node.mjs'])
    copyFileSync(file, path.join(clone, file));
  writeFileSync(path.join(clone, 'fake-npm.cjs'), FAKE_NPM);
  const command = `"${process.execPath}" fake-npm.cjs`;
  writeFileSync(path.join(clone, 'npm'), `#!/bin/sh\n${command} "$@"\n`, { mode: 0o755 });
  writeFileSync(path.join(clone, 'npm.cmd'), `@${command} %*\r\n`);
  const installs = ['1.0.0', '1.0.0', '1.0.1'].map((version) => {
    const lock = { packages: { '': {}, 'node_modules/library': { version } } };
    writeFileSync(path.join(clone, 'package-lock.json'), JSON.stringify(lock));
    const env = { ...process.env, PATH: `${clone}${path.delimiter}${process.env['PATH']}` };
    const { status, stdout, stderr } = spawnSync(process.execPath, ['scripts/setup.mjs'], {
      cwd: clone,
      env,
    });
    expect([status, String(stdout)]).toEqual([0, '']);
    return /^npm ci$/m.test(String(stderr));
  });
  expect(installs).toEqual([true, false, true]);
});

it.each([
  ['scripts/setup.mjs'],
  ['scripts/run.mjs', 'build', '--help'],
  ['--import', 'tsx', 'src/quorate.ts', '--version'],
])('an older Node.js gets a clear error: %s %s', (...words) => {
  const { engines } = JSON.parse(readFileSync('package.json', 'utf8')) as { engines: { node: string } };
  const required = Number(engines.node.replace('>=', ''));
  const older = `${required - 1}.9.0`;
  const pretend = `data:text/javascript,Object.defineProperty(process.versions, 'node', { value: '${older}' })`;
  const { status, stdout, stderr } = spawnSync(process.execPath, ['--import', pretend, ...words], {
    encoding: 'utf8',
  });
  expect([status, stdout]).toEqual([1, '']);
  expect(stderr).toContain(`Quorate needs Node.js ${required} or later, but this is Node.js ${older}.\n`);
});

it("the README's two commands begin with the set-up, and CI runs its test command", () => {
  const { scripts } = JSON.parse(readFileSync('package.json', 'utf8')) as { scripts: Record<string, string> };
  for (const name of ['start', 'test']) expect(scripts[name]).toMatch(/^node scripts\/setup\.mjs && /);
  expect(readFileSync('.ci/run', 'utf8')).toMatch(/^npm test -- --ci$/m);
});

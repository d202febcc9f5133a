/** The parts of a nightly run that use real programs: the frozen copy, and the shell. */
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';

import { describeVerdict, VERDICT_EXIT } from '../../../chaos/verdict/verdict.js';
import { freeze, git, restore } from '../../../scripts/nightly/frozen-copy.js';
import type { Step } from '../../../scripts/nightly/parts.js';
import { runSteps, type Shell } from '../../../scripts/nightly/shell.js';
import { skipWithout } from '../../support/platforms/features.js';

function temporaryDirectory(): string {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-nightly-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  return directory;
}

function shellOf(log: string, signal: AbortSignal): Shell {
  return { directory: '.', log, signal, environment: { ...process.env, QUORATE_TEST_SEED: '7' } };
}

it('the frozen copy has only the files of its commit, whatever happens to the checkout', (context) => {
  skipWithout('a Unix shell', context);
  const [checkout, copy] = [temporaryDirectory(), temporaryDirectory()];
  const commit = (text: string): string => {
    writeFileSync(path.join(checkout, 'file'), text);
    git(checkout, 'add', 'file');
    const settings = ['user.name=a', 'user.email=a@example.com', 'commit.gpgSign=false'];
    git(checkout, ...settings.flatMap((setting) => ['-c', setting]), 'commit', '--quiet', '-m', text);
    return git(checkout, 'rev-parse', '--short=9', 'HEAD');
  };
  const contents = (): string[] => [
    readFileSync(path.join(copy, 'file'), 'utf8'),
    ...readdirSync(copy).sort(),
  ];
  git(checkout, '-c', 'init.defaultBranch=main', 'init', '--quiet');
  const [first, second] = [commit('first'), commit('second')];
  writeFileSync(path.join(checkout, 'file'), 'uncommitted');

  freeze(checkout, second, copy);
  expect(contents()).toEqual(['second', '.git', 'file']);
  freeze(checkout, first, copy);
  rmSync(path.join(checkout, '.git'), { recursive: true });
  mkdirSync(path.join(copy, 'node_modules'));
  for (const name of ['file', 'leftover', 'node_modules/a']) writeFileSync(path.join(copy, name), 'changed');
  restore(copy);
  expect(contents()).toEqual(['first', '.git', 'file', 'node_modules']);
});

it("a part has its commands' worst outcome, runs all of them, and logs their output", async (context) => {
  skipWithout('a Unix shell', context);
  const log = path.join(temporaryDirectory(), 'output.log');
  const run = (...steps: Step[]): Promise<string> => {
    rmSync(log, { force: true });
    return runSteps(steps, shellOf(log, new AbortController().signal));
  };
  const verdict = describeVerdict({ safety: 'passed', speed: 'not measurable', cores: 1 }, []);
  const starved = `echo '${verdict.join('\n')}'; exit ${VERDICT_EXIT['not measurable']}`;

  expect(await run('true', ['true', 'true'])).toBe('passed');
  expect(await run(['false', 'true'])).toBe('failed');
  expect(await run(['true', 'false'])).toBe('failed');
  expect(await run('true', 'exit 77')).toBe('skipped');
  expect(await run('true', starved)).toBe('unmeasurable');
  expect(await run('exit 77', starved, 'false')).toBe('failed');
  expect(await run('false', ['echo $((seed + 1))', 'echo $((seed + 2)) >&2'])).toBe('failed');
  expect(readFileSync(log, 'utf8').match(/^\d+$/gm)).toEqual(['8', '9']);
});

it('a part that is stopped has failed, lets its programs clean up, and starts no further step', async (context) => {
  skipWithout('a Unix shell', context);
  const log = path.join(temporaryDirectory(), 'output.log');
  const stop = new AbortController();
  const program = `sh -c 'trap "sleep 0.1; echo cleaned; exit" TERM; echo started; while :; do sleep 0.1; done'; true`;
  const outcome = runSteps([program, ['echo next', 'echo next']], shellOf(log, stop.signal));
  await vi.waitFor(() => expect(readFileSync(log, 'utf8')).toMatch(/^started$/m), 60_000);
  stop.abort('by a test');
  expect(await outcome).toBe('failed');
  expect(readFileSync(log, 'utf8')).toMatch(/^cleaned\nnightly: stopped by a test\n$/m);
  expect(readFileSync(log, 'utf8')).not.toContain('next');
});

/** Only V8's helper threads have a lower priority than the event loop. */
import { spawnSync } from 'node:child_process';
import { buildSync } from 'esbuild';
import { expect, test } from 'vitest';
import { inOrderOfStart } from '../../../../src/adapters/platform/priority.js';
import { skipWithout } from '../../../support/platforms/features.js';
import { autogroupsRule } from './autogroup-support.js';

test('thread ids wrap around after the highest one', () => {
  expect(inOrderOfStart([10, 9, 101, 100, 11], 100)).toEqual([100, 101, 9, 10, 11]);
});

/** Creates garbage for a while, and prints the priorities of the other threads that collected it. */
const PROGRAM = `
import { readFileSync, readdirSync } from 'node:fs';
import { lowerHelperPriority } from './src/adapters/platform/priority.ts';
const ranMs = (thread) => Number(readFileSync('/proc/self/task/' + thread + '/schedstat', 'utf8').split(' ')[0]) / 1e6;
const niceOf = (thread) => Number(readFileSync('/proc/self/task/' + thread + '/stat', 'utf8').split(') ').at(-1).split(' ')[16]);
lowerHelperPriority();
const threads = readdirSync('/proc/self/task').map(Number);
const before = threads.map(ranMs);
const kept = [];
for (const endMs = Date.now() + 500; Date.now() < endMs; ) {
  kept.push(Array.from({ length: 100 }, (_, i) => ({ i })));
  if (kept.length > 5_000) kept.length = 0;
}
const busy = threads.filter((thread, i) => thread !== process.pid && ranMs(thread) - before[i] > 1);
console.log(JSON.stringify({ own: niceOf(process.pid), busy: [...new Set(busy.map(niceOf))] }));
`;

/** Bundled as plain JavaScript, because a TypeScript loader would have its own threads. */
const { outputFiles } = buildSync({
  stdin: { contents: PROGRAM, resolveDir: process.cwd() },
  bundle: true,
  write: false,
  platform: 'node',
  format: 'esm',
});
const words = ['--input-type=module', '--eval', outputFiles[0]?.text ?? ''];

function tell(command: string, before: readonly string[]): unknown {
  return JSON.parse(spawnSync(command, [...before, ...words], { encoding: 'utf8', timeout: 30_000 }).stdout);
}

test('threads that collect garbage have a lower priority than the event loop', (context) => {
  skipWithout("Linux's scheduling priorities", context);
  const nice = autogroupsRule() ? 10 : 0;
  expect(tell('setsid', ['--wait', process.execPath])).toEqual({ own: 0, busy: [nice] });
  // Priorities stay unchanged where the threads would rank below other processes.
  expect(tell(process.execPath, [])).toEqual({ own: 0, busy: [0] });
});

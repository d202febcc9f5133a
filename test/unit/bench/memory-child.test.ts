/** The measured process of `npm run bench -- memory` is plain JavaScript, so no compiler notices when the table changes its names. */
import { execFileSync } from 'node:child_process';
import { expect, it } from 'vitest';

it.each(['table', 'table-speed', 'table-steps'])('the measured process still knows the table: %s', (kind) => {
  const words = ['--expose-gc', 'scripts/bench/memory/child.mjs', kind, '500'];
  const figures = JSON.parse(execFileSync(process.execPath, words, { encoding: 'utf8' })) as object;
  expect(Object.keys(figures)).not.toEqual([]);
});

/**
 * The child process of `npm run bench -- memory` is plain JavaScript, so the compiler can't detect renames in the
 * table's API.
 */
import { execFileSync } from 'node:child_process';
import { expect, it } from 'vitest';

import { skipWithout } from '../../support/platforms/features.js';

it.for(['table', 'table-speed', 'table-steps'])(
  'the child process still works with the table: %s',
  (kind, context) => {
    if (kind === 'table') skipWithout('/proc', context);
    const words = ['--expose-gc', 'scripts/bench/memory/child.mjs', kind, '500'];
    const figures = JSON.parse(execFileSync(process.execPath, words, { encoding: 'utf8' })) as object;
    expect(Object.keys(figures)).not.toEqual([]);
  },
);

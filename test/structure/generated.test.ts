/** The `generated` folders hold exactly what `npm run proto` writes. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';

import { generate, ROOT, TARGETS } from '../../scripts/proto/generate.js';
import { sourceFiles } from './checks/tree.js';

it.each(TARGETS)('$output is up to date (run `npm run proto`)', (target) => {
  expect(readFileSync(path.join(ROOT, target.output), 'utf8')).toBe(generate(target));
});

it('has no other files in the generated folders', () => {
  const found = sourceFiles(ROOT).filter((file) => file.includes('/generated/'));
  expect(found).toEqual(TARGETS.map(({ output }) => output).sort());
});

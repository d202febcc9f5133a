/** Generated files must be up to date with the code. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';

import { GENERATED_FILES } from '../../scripts/docs/generated-files.js';

const root = path.resolve(import.meta.dirname, '..', '..');

it.each(Object.entries(GENERATED_FILES))('%s matches the output of `npm run docs`', (file, generate) => {
  expect(readFileSync(path.join(root, file), 'utf8')).toBe(generate());
});

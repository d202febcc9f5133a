/** The version that a node reports is the package's version. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { VERSION } from '../../../src/foundation/base/node-info.js';

it('is the same in the program and in package.json', () => {
  expect(VERSION).toBe((JSON.parse(readFileSync('package.json', 'utf8')) as { version: string }).version);
});

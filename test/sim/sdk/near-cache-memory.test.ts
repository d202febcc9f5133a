/** A full near cache takes at most twice its limit of real memory, whatever its values look like. */
import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';
import type { Measured } from './measure-near-caches.js';

/** Code that is compiled or freed between two measurements would count as the cache's memory. */
const FLAGS = ['--expose-gc', '--no-flush-bytecode', '--no-concurrent-recompilation', '--import', 'tsx'];

test('the limit bounds real memory, and ordinary values make good use of it', async () => {
  const script = fileURLToPath(new URL('measure-near-caches.ts', import.meta.url));
  const { stdout } = await promisify(execFile)(process.execPath, [...FLAGS, script]);
  const measured = JSON.parse(stdout) as Measured[];
  expect(measured.length).toBeGreaterThan(30);
  expect(measured.filter(({ ratio, isCommon }) => ratio >= 2 || (isCommon && ratio <= 0.4))).toEqual([]);
}, 120_000);

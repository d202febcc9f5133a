/** Reading passwords and tokens from files. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { readSecret } from '../../../../src/cli/runtime/secrets.js';

test('a secret that is not UTF-8 is rejected, because other bytes would decode to the same text', () => {
  const directory = mkdtempSync(path.join(tmpdir(), 'quorate-secret-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const file = path.join(directory, 'secret');
  writeFileSync(file, 'sésame\n');
  expect(readSecret(file)).toBe('sésame');
  writeFileSync(file, 'sésame\n', 'latin1');
  expect(() => readSecret(file)).toThrow('not UTF-8');
});

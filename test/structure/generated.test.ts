/** The `generated` directories hold exactly what `npm run proto` writes. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { expect, it } from 'vitest';

import { checkTogether, generate, ROOT, TARGETS } from '../../scripts/proto/generate.js';
import { sourceFiles } from './checks/tree.js';

it.each(TARGETS)('$output is up to date (run `npm run proto`)', (target) => {
  expect(readFileSync(path.join(ROOT, target.output), 'utf8')).toBe(generate(target));
});

it('has no other files in the generated folders', () => {
  const found = sourceFiles(ROOT).filter((file) => file.includes('/generated/'));
  expect(found).toEqual(TARGETS.map(({ output }) => output).sort());
});

it('rejects duplicate message names', ({ onTestFinished }) => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-proto-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const sourcesWith = (name: string, definitions: string): string[] => {
    writeFileSync(path.join(directory, name), `syntax = "proto3"; package test; ${definitions}`);
    return [path.join(directory, name)];
  };
  checkTogether(TARGETS);
  const targets = ['a.proto', 'b.proto'].map((name) => ({ sources: sourcesWith(name, 'message Lock {}') }));
  expect(() => checkTogether(targets)).toThrow("duplicate name 'Lock'");
  const sources = sourcesWith('c.proto', 'message Lock { message Owner {} } message LockOwner {}');
  expect(() => generate({ output: 'c.ts', sources, style: 'control' })).toThrow(
    'both generated as LockOwner',
  );
});

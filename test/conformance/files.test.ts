import { mkdtempSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { nodeFiles } from '../../src/adapters/disk/node-files.js';
import { MemoryFiles } from '../../src/adapters/disk/memory-storage.js';
import { simDiskHost } from './disk-hosts.js';
import { filesSuite } from './files.js';
import { skipWithout } from '../support/platforms/features.js';

describe('files, simulated', () => {
  filesSuite(async () => {
    const host = simDiskHost();
    const made = new Promise<void>((resolve) => host.files.makeDirectory('/data', () => resolve()));
    await host.wait(made);
    return { files: host.files, directory: '/data', wait: host.wait };
  });
});

describe('files, in memory', () => {
  filesSuite(async () => {
    const files = new MemoryFiles();
    await new Promise((resolve) => files.makeDirectory('./data', resolve));
    return { files, directory: './data', wait: (outcome) => outcome };
  });
});

describe('files, real', () => {
  const root = mkdtempSync(join(tmpdir(), 'quorate-files-'));
  afterAll(() => rmSync(root, { recursive: true, force: true }));
  filesSuite(() =>
    Promise.resolve({
      files: nodeFiles,
      directory: mkdtempSync(join(root, 'x-')),
      wait: (outcome) => outcome,
    }),
  );

  it('a new directory is not accessible to other users', async (context) => {
    skipWithout('file modes and owners', context);
    const directory = join(root, 'data');
    expect(await new Promise((resolve) => nodeFiles.makeDirectory(directory, resolve))).toBeNull();
    expect(statSync(directory).mode & 0o777).toBe(0o700);
  });
});

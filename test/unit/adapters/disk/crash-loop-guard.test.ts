/** Opening a LevelDB store after crashes and kills, and the classification of its errors. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { ClassicLevel } from 'classic-level';
import { expect, it, onTestFinished } from 'vitest';

import { CrashLoopGuard } from '../../../../src/adapters/disk/level-damage.js';
import { describeLevelError } from '../../../../src/adapters/disk/level-errors.js';
import { levelStores } from '../../../../src/adapters/disk/level-store.js';
import type { OrderedStore } from '../../../../src/foundation/ports/index.js';
import { skipWithout } from '../../../support/platforms/features.js';

const KEYS = 100;
const ROUNDS = 4;

/**
 * Each open turns the previous one's log into a table. After the last, there are enough tables for LevelDB to merge.
 */
async function makeTables(store: string): Promise<void> {
  for (let round = 0; round < ROUNDS; round++) {
    const level = new ClassicLevel(store, { compression: false });
    await level.open();
    const key = (i: number): string => `key-${String(i).padStart(6, '0')}`;
    await level.batch(
      Array.from({ length: KEYS }, (_, i) => ({ type: 'put', key: key(i), value: `${round}`.repeat(50) })),
    );
    await level.close();
  }
}

/** Puts one key of each table out of order. */
function damageTables(store: string): void {
  for (const name of readdirSync(store).filter((file) => file.endsWith('.ldb'))) {
    const bytes = readFileSync(path.join(store, name));
    bytes.write('9', bytes.indexOf('key-000048') + 'key-'.length);
    writeFileSync(path.join(store, name), bytes);
  }
}

/** Keeps the store open in another process until a background compaction crashes it, and returns the signal. */
function openElsewhere(store: string): string | null {
  const script = `const { ClassicLevel } = require('classic-level');
    const store = new ClassicLevel(process.argv[1]);
    store.open().then(() => setInterval(() => store, 1000));`;
  return spawnSync(process.execPath, ['-e', script, store], { stdio: 'ignore', timeout: 90_000 }).signal;
}

it('a log whose corrupt tables crash the process on every open is rejected after two crashes', async (context) => {
  skipWithout("Linux's build of LevelDB", context);
  const directory = mkdtempSync(path.join(tmpdir(), 'quorate-deadly-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  const store = path.join(directory, 'log');
  await makeTables(store);
  damageTables(store);
  for (let death = 0; death < 2; death++) {
    await new CrashLoopGuard(store).begin();
    expect(openElsewhere(store)).toBe('SIGABRT');
  }
  await expect(new CrashLoopGuard(store).begin()).rejects.toMatchObject({ code: 'LOG_UNUSABLE' });
});

it('a healthy log whose process was killed twice is still opened', async () => {
  const directory = mkdtempSync(path.join(tmpdir(), 'quorate-deadly-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  const store = path.join(directory, 'log');
  await makeTables(store);
  for (let kill = 0; kill < 3; kill++) await new CrashLoopGuard(store).begin();
  const openings = new CrashLoopGuard(store);
  await openings.end();
  expect(existsSync(`${store}/OPENINGS`)).toBe(false);
});

it('a store without its manifest counts as corrupt', async () => {
  const store = mkdtempSync(path.join(tmpdir(), 'quorate-deadly-'));
  onTestFinished(() => rmSync(store, { recursive: true, force: true }));
  writeFileSync(`${store}/CURRENT`, 'MANIFEST-000002\n');
  const error = await new Promise((resolve) => levelStores(64 * 1024)(store, resolve));
  expect(error).toMatchObject({ code: 'CORRUPT' });
});

it('the test in a child process never touches the store itself, so it cannot keep it locked', async () => {
  const store = mkdtempSync(path.join(tmpdir(), 'quorate-deadly-'));
  onTestFinished(() => rmSync(store, { recursive: true, force: true }));
  await makeTables(store);
  writeFileSync(`${store}/OPENINGS`, '2');
  const before = readdirSync(store);
  await new CrashLoopGuard(store).begin();
  // Opening a store always replaces its manifest.
  expect(readdirSync(store)).toEqual(before);
});

it('opening waits for a lock whose holder is about to exit', async (context) => {
  skipWithout("Linux's build of LevelDB", context);
  const store = mkdtempSync(path.join(tmpdir(), 'quorate-deadly-'));
  onTestFinished(() => rmSync(store, { recursive: true, force: true }));
  // The holder exits when the second attempt to open the store has begun, which each attempt shows by replacing LOG.
  const script = `const fs = require('node:fs');
    const store = process.argv[1];
    new (require('classic-level').ClassicLevel)(store).open().then(() => {
      fs.rmSync(store + '/LOG');
      setInterval(() => fs.existsSync(store + '/LOG.old') && process.exit(0), 5);
      console.log('open');
    });`;
  const holder = spawn(process.execPath, ['-e', script, store], { stdio: ['ignore', 'pipe', 'inherit'] });
  onTestFinished(() => void holder.kill('SIGKILL'));
  await once(holder.stdout, 'data');
  const opened = (await promisify(levelStores(64 * 1024))(store)) as OrderedStore;
  expect(await new Promise((resolve) => opened.close(resolve))).toBeNull();
});

it.for([
  ['IO error: /d/000005.ldb: Invalid argument', 'CORRUPT'],
  ['IO error: /d/000005.ldb: No such file or directory', 'CORRUPT'],
  ['IO error: /d/000005.ldb: Too many open files', 'EMFILE'],
  ['IO error: /d/000005.ldb: Too many open files in system', 'ENFILE'],
  ['IO error: /d/000005.ldb: Cannot allocate memory', 'ENOMEM'],
  ['IO error: /d/000005.ldb: Input/output error', 'EIO'],
  ['IO error: /d/MANIFEST-000002: Permission denied', 'EACCES'],
  ['IO error: /d/000006.log: Disk quota exceeded', 'EDQUOT'],
  ['IO error: /d/LOCK: Read-only file system', 'EROFS'],
  ['IO error: /d/000006.log: Structure needs cleaning', 'EIO'],
])('"%s" is classified as %s', ([text, code]) => {
  const thrown = Object.assign(new Error(text), { code: 'LEVEL_IO_ERROR' });
  expect(describeLevelError(thrown, 'failed').code).toBe(code);
});

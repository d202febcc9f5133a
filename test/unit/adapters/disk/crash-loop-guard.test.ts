/** A store whose corrupt files crash the process is rejected after two crashes. */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { ClassicLevel } from 'classic-level';
import { expect, it, onTestFinished } from 'vitest';

import { CrashLoopGuard, levelStores } from '../../../../src/adapters/disk/level-store.js';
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

function openElsewhere(store: string): string | null {
  const script = `const { ClassicLevel } = require('classic-level');
    new ClassicLevel(process.argv[1]).open().then(() => setTimeout(() => process.exit(0), 1000));`;
  return spawnSync(process.execPath, ['-e', script, store], { stdio: 'ignore' }).signal;
}

it('E62 a log whose corrupt tables crash the process on every open is rejected after two crashes', async (context) => {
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

/** The repair of a LevelDB store. */
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { ClassicLevel } from 'classic-level';
import { expect, it, onTestFinished } from 'vitest';

import { repairLevelStore } from '../../../../src/adapters/disk/level-damage.js';

it('a repaired store has no archive of its old files, which a key change would miss', async () => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-repair-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const level = new ClassicLevel(path.join(directory, 'state'));
  await level.put('key', 'value');
  await level.close();
  await repairLevelStore(level.location);
  expect(readdirSync(level.location)).not.toContain('lost');
});

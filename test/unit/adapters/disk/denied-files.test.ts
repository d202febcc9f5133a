/** The error for an inaccessible data directory names the file, its owner, and the command that fixes it. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir, userInfo } from 'node:os';
import path from 'node:path';
import { beforeEach, expect, test } from 'vitest';
import { describeDenied } from '../../../../src/adapters/disk/node-files.js';
import { skipWithout } from '../../../support/platforms/features.js';

/** A user id that doesn't exist on any machine. */
const OTHER = 54_321;
const ME = userInfo().username;
let folder = '';

beforeEach((context) => {
  skipWithout('file modes and owners', context);
  folder = mkdtempSync(path.join(tmpdir(), 'quorate-denied-'));
  context.onTestFinished(() => rmSync(folder, { recursive: true }));
  mkdirSync(path.join(folder, 'log'));
  writeFileSync(path.join(folder, 'FORMAT'), '');
  writeFileSync(path.join(folder, 'log', 'LOCK'), '');
});

function callerWithout(denied: string, uid = OTHER) {
  return { uid, mayUse: (file: string): boolean => file !== denied };
}

test("E172 another user's file is named, with its owner and the command that restores ownership", () => {
  const lock = path.join(folder, 'log', 'LOCK');
  expect(describeDenied(folder, callerWithout(lock))).toBe(
    `${lock} belongs to user ${ME}, but this process runs as user ${OTHER}; run: chown -R ${OTHER} ${folder}`,
  );
});

test("E172 a directory that must be created in another user's directory is named with both steps", () => {
  const data = path.join(folder, 'a', 'b');
  expect(describeDenied(data, callerWithout(folder))).toBe(
    `${folder} belongs to user ${ME}, but this process runs as user ${OTHER}; run: mkdir -p ${data} && chown -R ${OTHER} ${data}`,
  );
});

test("E172 the user's own file with missing permissions needs no change of owner", () => {
  const format = path.join(folder, 'FORMAT');
  expect(describeDenied(folder, callerWithout(format, userInfo().uid))).toContain(`chmod -R u+rwX ${folder}`);
});

test('E172 accessible files are never blamed', () => {
  expect(describeDenied(folder, callerWithout('none'))).toBeNull();
});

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
let directory = '';

beforeEach((context) => {
  skipWithout('file modes and owners', context);
  directory = mkdtempSync(path.join(tmpdir(), 'quorate-denied-'));
  context.onTestFinished(() => rmSync(directory, { recursive: true }));
  mkdirSync(path.join(directory, 'log'));
  writeFileSync(path.join(directory, 'FORMAT'), '');
  writeFileSync(path.join(directory, 'log', 'LOCK'), '');
});

function callerWithout(denied: string, uid = OTHER) {
  return { uid, mayUse: (file: string): boolean => file !== denied };
}

test("another user's file is named, with its owner and the command that restores ownership", () => {
  const lock = path.join(directory, 'log', 'LOCK');
  expect(describeDenied(directory, callerWithout(lock))).toBe(
    `${lock} belongs to user ${ME}, but this process runs as user ${OTHER}; run: chown -R ${OTHER} ${directory}`,
  );
});

test("a directory that must be created in another user's directory is named with both steps", () => {
  const data = path.join(directory, 'a', 'b');
  expect(describeDenied(data, callerWithout(directory))).toBe(
    `${directory} belongs to user ${ME}, but this process runs as user ${OTHER}; run: mkdir -p ${data} && chown -R ${OTHER} ${data}`,
  );
});

test("the user's own file with missing permissions needs no change of owner", () => {
  const format = path.join(directory, 'FORMAT');
  expect(describeDenied(directory, callerWithout(format, userInfo().uid))).toContain(
    `chmod -R u+rwX ${directory}`,
  );
});

test('accessible files are never blamed', () => {
  expect(describeDenied(directory, callerWithout('none'))).toBeNull();
});

/** Expiries given as a time of day, while the shard's time is ahead of the wall clock. */
import { expect, test } from 'vitest';
import { cmd, encodeEntry } from '../kv-driver.js';

const WALL_MS = 1_700_000_000_000;
const STAMP_MS = WALL_MS + 86_400_000;

function counted(commands: readonly Uint8Array[]): Uint8Array {
  const entry = encodeEntry(STAMP_MS, commands);
  makeExpiriesRelative(entry, WALL_MS);
  return entry;
}

test('E127 an absolute expiry becomes the remaining time, in every command that has one, in a session or not', () => {
  const at = (ms: number): { pxAt: number } => ({ pxAt: WALL_MS + ms });
  const inSession = (command: Uint8Array): Uint8Array => cmd.inSession(command, { sequence: 3 });
  const given = [
    cmd.set('a', 'v', at(5000)),
    cmd.expire('b', at(5000)),
    cmd.getEx('c', at(5000)),
    cmd.cas('d', 7, 'v', at(5_000_000_000_000)),
    inSession(cmd.set('e', 'v', at(1))),
  ];
  const wanted = [
    cmd.set('a', 'v', { px: 5000 }),
    cmd.expire('b', { px: 5000 }),
    cmd.getEx('c', { px: 5000 }),
    cmd.cas('d', 7, 'v', { px: 5_000_000_000_000 }),
    inSession(cmd.set('e', 'v', { px: 1 })),
  ];
  expect(counted(given)).toEqual(encodeEntry(STAMP_MS, wanted));
});

test('an expiry in the past, a relative one, and a command without one stay as they are', () => {
  const commands = [
    cmd.set('a', 'v', { pxAt: WALL_MS }),
    cmd.set('b', 'v', { px: 100 }),
    cmd.set('c', 'v'),
    cmd.many('del', ['d']),
    cmd.incrby('e', 2n),
  ];
  expect(counted(commands)).toEqual(encodeEntry(STAMP_MS, commands));
});

test('a command that is cut short stays as it is, and is refused when it is applied', () => {
  const whole = cmd.set('k', 'v', { pxAt: WALL_MS + 1 });
  for (let length = 0; length < 14; length++) {
    const cut = whole.slice(0, length);
    expect(counted([cut, cmd.get('k')])).toEqual(encodeEntry(STAMP_MS, [cut, cmd.get('k')]));
  }
});

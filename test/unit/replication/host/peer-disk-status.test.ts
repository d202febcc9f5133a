import { expect, test } from 'vitest';

import { PeerDiskStatus } from '../../../../src/replication/host/disk-health.js';

test('a node counts as low on disk for a while after space is freed; for peers, the latest report counts', () => {
  let nowMs = 0;
  let hasRoom = true;
  const room = new PeerDiskStatus({ monoMs: () => nowMs, wallMs: () => nowMs }, () => hasRoom);
  expect(room.isShort()).toBe(false);
  hasRoom = false;
  expect(room.isShort()).toBe(true);
  hasRoom = true;
  nowMs = 29_000;
  expect(room.isShort()).toBe(true);
  nowMs = 31_000;
  expect(room.isShort()).toBe(false);
  room.note(2, true);
  expect([1, 2].map((node) => room.isPeerShort(node))).toEqual([false, true]);
  room.note(2, false);
  expect(room.isPeerShort(2)).toBe(false);
});

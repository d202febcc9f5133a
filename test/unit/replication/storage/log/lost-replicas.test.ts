/**
 * Replicas that a corrupt log may have contained. One new replica per group is rejected, and the list survives
 * restarts.
 */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { LostReplicas, VALUE_LOST } from '../../../../../src/replication/storage/log/lost-replicas.js';

const golden = JSON.parse(
  readFileSync(new URL('../../../../golden/lost-replicas-v1.json', import.meta.url), 'utf8'),
) as Record<string, string>;

test('a log that never lost a batch knows all replicas that it ever had', () => {
  const lost = LostReplicas.from(undefined);
  expect(lost.has(7, 1)).toBe(false);
  expect(lost.reject(7, 1)).toBe(false);
  expect(lost.has(7, 1)).toBe(false);
});

test('after a loss, any replica may have existed here until one in its group was rejected; higher ids are then new', () => {
  const lost = LostReplicas.afterNewLoss();
  expect([lost.has(7, 5), lost.has(0, 1)]).toEqual([true, true]);
  expect([lost.reject(7, 5), lost.reject(7, 5), lost.reject(7, 4)]).toEqual([true, false, false]);
  expect([lost.has(7, 5), lost.has(7, 6), lost.has(0, 1)]).toEqual([true, false, true]);
});

test('is encoded as in the golden file, and gives the same answers when decoded', () => {
  const lost = LostReplicas.afterNewLoss();
  lost.reject(0, 3);
  lost.reject(7, 5);
  expect(Buffer.from(lost.encode()).toString('hex')).toBe(golden[VALUE_LOST]);
  const again = LostReplicas.from(Uint8Array.from(Buffer.from(golden[VALUE_LOST] ?? '', 'hex')));
  expect([again.has(0, 3), again.has(0, 4), again.has(7, 5), again.has(7, 6), again.has(1, 99)]).toEqual([
    true,
    false,
    true,
    false,
    true,
  ]);
  expect(() => LostReplicas.from(Uint8Array.of(2))).toThrow('version 2');
});

test('a new node in the directory rejects no replica, even after a restart, and the loss stays recorded', () => {
  const lost = LostReplicas.afterNewLoss();
  expect(lost.has(1, 5)).toBe(true);
  lost.clear();
  for (const known of [lost, LostReplicas.from(lost.encode())]) {
    expect(known.has(1, 5)).toBe(false);
    expect(known.isPossible).toBe(true);
  }
  expect(LostReplicas.from(undefined).clear()).toBe(false);
});

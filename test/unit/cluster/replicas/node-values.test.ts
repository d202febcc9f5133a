/** The bytes of the node values that record power losses and halted replicas (docs/internals/formats.md#node-values). */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { decodeHalts, encodeHalts } from '../../../../src/cluster/replicas/halted-replicas.js';
import { decodeResumed, encodeResumed } from '../../../../src/cluster/replicas/power-loss.js';
import { decodeUnsynced, encodeUnsynced } from '../../../../src/replication/storage/log/power-loss.js';

const golden = JSON.parse(readFileSync('test/golden/failures-v1.json', 'utf8')) as Record<
  'unsynced' | 'resumed' | 'halts',
  string
>;

it('unsynced matches its golden sample', () => {
  expect(encodeUnsynced('boot-a').toHex()).toBe(golden.unsynced);
  expect(decodeUnsynced(Buffer.from(golden.unsynced, 'hex'))).toBe('boot-a');
});

it('resumed matches its golden sample', () => {
  const resumed = new Map([[7, ['boot-a', 'boot-b']]]);
  expect(encodeResumed(resumed).toHex()).toBe(golden.resumed);
  expect(decodeResumed(Buffer.from(golden.resumed, 'hex'))).toEqual(resumed);
});

it('halts matches its golden sample', () => {
  const halts = new Map([
    [7, { replica: 3, halt: { index: 1000, term: 5, position: 2 } }],
    [8, { replica: 1, halt: { index: 20, term: 2, position: -1 } }],
  ]);
  expect(encodeHalts(halts).toHex()).toBe(golden.halts);
  expect([...decodeHalts(Buffer.from(golden.halts, 'hex'))]).toMatchObject([...halts]);
});

/**
 * Pins the bytes of the meta group's command to forget a member in test/golden/forgotten-v1.json. See also
 * records.test.ts.
 */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { applyMetaCommand, encodeForget, encodeRegister } from '../../../../../src/cluster/meta/index.js';
import { makeInstance, makeState } from '../../../../support/loop/meta.js';

const golden = JSON.parse(
  readFileSync(new URL('../../../../golden/forgotten-v1.json', import.meta.url), 'utf8'),
) as Record<string, string>;
const START = { node: 4, bootNumber: 2 ** 33, nonce: 'a nonce', weight: 100, labels: [] };

it('this build writes the pinned bytes', () => {
  expect({ 'forget command': Buffer.from(encodeForget(START)).toString('hex') }).toEqual(golden);
});

it('the bytes are readable: the node is forgotten', () => {
  const instance = { ...makeInstance(4), profile: START };
  const { state } = applyMetaCommand(makeState(3), encodeRegister(instance));
  expect(state.nodes.map(({ id }) => id)).toEqual([1, 2, 3, 4]);
  const command = Uint8Array.from(Buffer.from(golden['forget command'] ?? '', 'hex'));
  expect(applyMetaCommand(state, command).state.nodes.map(({ id }) => id)).toEqual([1, 2, 3]);
});

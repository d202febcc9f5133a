/** Large values become JSON over many turns, and the body has a limit. */
import { expect, it } from 'vitest';
import { SlicedBody } from '../../../../../src/server/api/http/responses.js';

function bodyOf(bytesMax: number): { body: SlicedBody; turns: () => number; parsed: () => Promise<unknown> } {
  let turns = 0;
  const body = new SlicedBody(() => Promise.resolve(void turns++), bytesMax);
  return {
    body,
    turns: () => turns,
    parsed: async () => JSON.parse(Buffer.from(await body.finish()).toString()) as unknown,
  };
}

it('encodes long text over several turns, even when a slice ends inside a character', async () => {
  const { body, turns, parsed } = bodyOf(Infinity);
  const value = `"${'😀'.repeat(400_000)}\n`;
  expect(await body.addWithValue({ found: true }, Buffer.from(value))).toBe(true);
  expect(turns()).toBeGreaterThan(3);
  expect(await parsed()).toEqual({ found: true, value });
});

it('encodes other bytes as Base64', async () => {
  const { body, parsed } = bodyOf(Infinity);
  const value = Buffer.alloc(500_000, 0xff);
  await body.addWithValue({ found: true }, value);
  expect(await parsed()).toEqual({ found: true, valueBase64: value.toString('base64') });
});

it('adds nothing of a value that exceeds the limit once it is escaped', async () => {
  const { body, parsed } = bodyOf(1_000_000);
  expect(await body.addWithValue({ found: true }, new Uint8Array(500_000))).toBe(false);
  expect(await body.addWithValue({ found: true }, Buffer.from('a'))).toBe(true);
  expect(await parsed()).toEqual({ found: true, value: 'a' });
});

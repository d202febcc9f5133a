/** What the SDK stores is shared by clients of all versions, so its bytes and the names of its keys must stay. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { valueFormats } from '../../../src/adapters/sdk/index.js';
import { fromHex, SLOT_COUNT, slotOfKey, toHex } from '../../../src/base/index.js';
import { hashTagOf } from '../../../src/client/keys-and-values.js';
import {
  decodeEntry,
  encodeEntry,
  EntryKind,
  LOADING,
  ValueCoder,
} from '../../../src/client/namespaces/value-coder.js';
import { leaseKeyOf } from '../../../src/client/namespaces/loading.js';
import { markerKey } from '../../../src/client/namespaces/tags.js';

const golden = JSON.parse(readFileSync('test/golden/sdk-entries-v1.json', 'utf8')) as Record<string, string>;
const FIELDS = {
  kind: EntryKind.value,
  staleMs: 60_000,
  tags: [{ name: 'user:7', generation: 2n ** 61n + 5n }],
};
const VALUES = {
  structured: { at: new Date(1000), counts: new Map([['a', 1n]]), bytes: Uint8Array.of(1, 2) },
  msgpack: { at: new Date(1000), list: [1, 'a', null] },
  json: { text: 'a'.repeat(200) },
};

it.each(['structured', 'msgpack', 'json'] as const)('an entry of the codec %s', async (codec) => {
  const coder = new ValueCoder(valueFormats, { codec, schema: null, compressOverBytes: 200 });
  const entry = decodeEntry(fromHex(golden[codec] ?? ''));
  expect(entry).toMatchObject({ ...FIELDS, codec, isCompressed: codec === 'json' });
  expect((await coder.decode(entry)).value).toEqual(VALUES[codec]);
  // Other versions of zlib may compress to other bytes.
  const coded = entry.isCompressed ? entry : coder.encode(VALUES[codec]);
  expect(toHex(encodeEntry({ ...coded, ...FIELDS }))).toBe(golden[codec]);
});

it('a lease, and the keys of a lease and a marker', () => {
  expect([toHex(encodeEntry(LOADING)), leaseKeyOf('{user}%:', 7, 1024), markerKey('{user}:7%')]).toEqual([
    golden['loading'],
    golden['lease'],
    golden['marker'],
  ]);
});

it('every slot has a hash tag', () => {
  const slots = Array.from({ length: SLOT_COUNT }, (_, slot) => slot);
  expect(slots.map((slot) => slotOfKey(Buffer.from(`key${hashTagOf(slot)}`)))).toEqual(slots);
});

/** Clients of all versions share what the SDK stores, so each must read the others' bytes and key names. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { decodeSdkValue } from '../../../src/adapters/sdk/browser.js';
import { valueFormats } from '../../../src/adapters/sdk/index.js';
import { joined, SLOT_COUNT, slotOfKey } from '../../../src/foundation/base/index.js';
import { encodeCallValue, hashTagOf } from '../../../src/client/keys-and-values.js';
import {
  decodeEntry,
  encodeEntry,
  EntryKind,
  LOADING,
  ValueCoder,
} from '../../../src/client/namespaces/value-coder.js';
import { permitKeyOf } from '../../../src/client/coordination/semaphore.js';
import { toStored } from '../../../src/client/value-forms.js';
import { isLoadLease } from '../../../src/foundation/base/lease-values.js';
import {
  decodeOutcome,
  encodeOutcome,
  leaseKeyOf,
  outcomeKeyOf,
} from '../../../src/client/namespaces/load-leases.js';
import { markerKey } from '../../../src/client/keys/tags.js';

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
  const entry = decodeEntry(Uint8Array.fromHex(golden[codec] ?? ''));
  expect(entry).toMatchObject({ ...FIELDS, codec, isCompressed: codec === 'json' });
  expect((await coder.decode(entry)).value).toEqual(VALUES[codec]);
  expect(await decodeSdkValue(Uint8Array.fromHex(golden[codec] ?? ''))).toMatchObject({
    tags: ['user:7'],
    value: VALUES[codec],
  });
  // Other versions of zlib may compress to other bytes.
  const coded = entry.isCompressed ? entry : coder.encode(VALUES[codec]);
  expect(joined(encodeEntry({ ...coded, ...FIELDS })).toHex()).toBe(golden[codec]);
});

it('a lease, and the keys of a lease and a marker', () => {
  expect([
    joined(encodeEntry(LOADING)).toHex(),
    leaseKeyOf('{user}%:', 7, 1024),
    markerKey('{user}:7%'),
  ]).toEqual([golden['loading'], golden['lease'], golden['marker']]);
});

it("a load's outcome, which is ignored under another key or if it is malformed", () => {
  const [outcome, text] = [{ token: 12, kind: 'failed', message: 'down' } as const, golden['outcome'] ?? ''];
  expect(outcomeKeyOf('{user}%:', Buffer.from('{user}%:7'), 1024)).toBe(golden['outcomeKey']);
  expect([encodeOutcome('7', outcome), decodeOutcome('7', text)]).toEqual([text, outcome]);
  expect(decodeOutcome('8', text)).toBeNull();
  for (const other of ['', 'null', text.replace('failed', 'newer'), text.replace('12', '"12"')])
    expect(decodeOutcome('7', other)).toBeNull();
});

it('every slot has a hash tag', () => {
  const slots = Array.from({ length: SLOT_COUNT }, (_, slot) => slot);
  expect(slots.map((slot) => slotOfKey(Buffer.from(`key${hashTagOf(slot)}`)))).toEqual(slots);
});

it.each([
  ['hello', '68656c6c6f'],
  [42, '3432'],
  [2n ** 63n - 1n, Buffer.from('9223372036854775807').toHex()],
  ['42', 'ff511206737472696e6732023432'],
  [Uint8Array.of(1), 'ff5112056279746573320101'],
  [{ a: 1 }, 'ff5112046a736f6e3208097b2261223a317d'],
  [null, 'ff51120a7374727563747572656432065b6e756c6c5d'],
])('the default encoding of %s, which the console can decode', async (value, hex) => {
  expect(joined(encodeCallValue(toStored(valueFormats, value, undefined))).toHex()).toBe(hex);
  expect((await decodeSdkValue(Uint8Array.fromHex(hex))).value).toEqual(value);
});

it('the server and the console recognize a load lease', async () => {
  const lease = joined(encodeEntry(LOADING));
  expect([isLoadLease(lease, 0, lease.length), (await decodeSdkValue(lease)).kind]).toEqual([true, 'lease']);
});

it.each(['jobs', '{a}:jobs', 'a{b', 'a}b'])('the permits of the semaphore %s share a slot', (name) => {
  const keys = [0, 1, 1023].map((index) => permitKeyOf(name, index));
  expect(new Set(keys.map((key) => slotOfKey(key))).size).toBe(1);
  expect(Buffer.from(permitKeyOf('{5}', 2)).toString()).toBe('{5}:{5}:2');
});

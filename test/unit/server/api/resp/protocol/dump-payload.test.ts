/**
 * Tests DUMP payloads. The literal payloads come from Redis 7.0.15. test/data/resp/dump.txt has more of them, and the
 * replies to corrupt payloads.
 */
import { describe, expect, it } from 'vitest';
import { Prng } from '../../../../../../src/foundation/base/index.js';
import { Crc64 } from '../../../../../../src/shard/rdb/crc64.js';
import { call, KvDriver, type Shown } from '../../../../shard/kv/kv-driver.js';

const VALUE_BYTES_MAX = 100_000;

const driver = new KvDriver({ valueBytesMax: VALUE_BYTES_MAX });

/** The bytes of a `$text` result. */
const bytesOf = (result: Shown): Uint8Array => ascii((result as string).slice(1));

function dump(value: Uint8Array): Uint8Array {
  driver.run(call('set', 'k', value));
  return bytesOf(driver.read(call('dump', 'k')));
}

/** The value that RESTORE decodes from a payload, or its error. */
function read(bytes: Uint8Array): Uint8Array | string {
  const result = driver.run(call('restore', 'k', 0, bytes, 'replace')) as string;
  return result === 'OK' ? bytesOf(driver.read(call('get', 'k'))) : result.slice(1);
}

/** A type and a string with a valid footer. */
function payload(...bytes: number[]): Uint8Array {
  const all = Uint8Array.from([...bytes, 10, 0, ...new Uint8Array(8)]);
  new Crc64().add(all, 0, all.length - 8).writeTo(all, all.length - 8);
  return all;
}

const ascii = (text: string): Uint8Array => Uint8Array.from(Buffer.from(text, 'latin1'));
const shown = (result: Uint8Array | string): string =>
  typeof result === 'string' ? result : `=${Buffer.from(result).toString('latin1')}`;

it("the checksum matches the CRC catalog's check value", () => {
  const sum = new Uint8Array(8);
  new Crc64().add(ascii('123456789'), 0, 9).writeTo(sum, 0);
  expect(Buffer.from(sum).toString('hex')).toBe('cad9b8c414d9c6e9'); // E9C6D914C4B8D9CA, lowest byte first
});

it('values of every length survive a round trip', () => {
  const prng = new Prng(5);
  const texts = ['', '0', '-1', '127', '128', '-32768', '32768', '2147483647', '-2147483649', '007', '-0'];
  for (const text of texts) expect(shown(read(dump(ascii(text))))).toBe(`=${text}`);
  for (const length of [1, 63, 64, 16_383, 16_384, 70_000]) {
    const value = Uint8Array.from({ length }, () => prng.between(0, 255));
    expect(read(dump(value))).toEqual(value);
  }
});

describe('a payload from another server', () => {
  it('may be compressed', () => {
    expect(shown(read(payload(0, 0xc3, 9, 25, 1, 97, 97, 0xe0, 12, 0, 1, 97, 97)))).toBe(
      `=${'a'.repeat(25)}`,
    );
  });

  it('is rejected if it would become longer than a value may be, before anything is decompressed', () => {
    const length = [0x80, 0x7f, 0xff, 0xff, 0xff];
    expect(read(payload(0, 0xc3, 3, ...length, 0, 97, 97))).toBe('ERR value is longer than 100000 bytes');
  });

  it('is rejected if its parts are inconsistent', () => {
    const broken = [
      [0],
      [],
      [0, 5, 97],
      [0, 0xc3, 2, 9, 0, 97],
      [0, 0xc3, 2, 3, 0x20, 5],
      [0, 0xc3, 1, 3, 0xe0],
      [0, 0xc4, 1],
      [0, 0x82, 1],
      [99, 1, 97],
    ];
    for (const bytes of broken)
      expect([bytes, read(payload(...bytes))]).toEqual([bytes, 'ERR Bad data format']);
  });

  it("is rejected with the type's name if Quorate does not support the type", () => {
    expect(read(payload(28, 0, 0))).toBe('ERR the payload cannot be restored: type array');
  });

  it('is rejected if one bit differs, or if it is too short', () => {
    const wrong = 'ERR DUMP payload version or checksum are wrong';
    const good = dump(ascii('value'));
    for (let bit = 0; bit < good.length * 8; bit++) {
      const bad = good.slice();
      bad[bit >> 3] = (bad[bit >> 3] as number) ^ (1 << (bit & 7));
      expect(read(bad)).toBe(wrong);
    }
    expect(read(new Uint8Array(9))).toBe(wrong);
  });
});

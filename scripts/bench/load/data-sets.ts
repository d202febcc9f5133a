/** The keys and values of a load through a shared client, and what it accepts as the result of a read. */
import { randomBytes } from 'node:crypto';

import { keyName } from './random.js';
import { sizedKeyName, VALUE_SIZES, valueBytesOf, type SizeName } from './value-sizes.js';
import { fillerOf } from './filler.js';

/** Keys are given by their numbers, from 0 to `keys` - 1. */
export interface DataSet {
  readonly keys: number;
  nameOf(key: number): string;
  valueFor(key: number): Buffer;
  /** Returns what is wrong with the result of reading this key, or null. */
  problemIn(key: number, reply: unknown): string | null;
}

/** All keys have the same value. Its length isn't checked, because etcd's client returns it inside a message. */
export function uniformDataSet(keys: number, valueBytes: number): DataSet {
  const value = Buffer.from(fillerOf(valueBytes));
  return {
    keys,
    nameOf: keyName,
    valueFor: () => value,
    problemIn: (key, reply) => (reply === null || reply === undefined ? `${keyName(key)} is missing` : null),
  };
}

/** The values are random, so that compression can't make them smaller than the size that is being measured. */
export function sizedDataSet(size: SizeName): DataSet {
  const { keys } = VALUE_SIZES[size];
  const values = Array.from({ length: keys }, (_, key) => randomBytes(valueBytesOf(size, key)));
  const nameOf = (key: number): string => sizedKeyName(size, key);
  const valueFor = (key: number): Buffer => values[key] as Buffer;
  const problemIn = (key: number, reply: unknown): string | null => {
    if (!(reply instanceof Uint8Array)) return `${nameOf(key)} is missing`;
    const { length } = valueFor(key);
    return reply.length === length ? null : `${nameOf(key)} has ${reply.length} bytes instead of ${length}`;
  };
  return { keys, nameOf, valueFor, problemIn };
}

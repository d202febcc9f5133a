/** All data types except strings, by their codes and names. */
import { must, type CollectionType } from '../../../foundation/base/index.js';
import { COMPRESSED_STRING_TYPE, STRING_TYPE } from '../table/item.js';
import type { ValueType } from './collection.js';
import { LIST } from './list.js';
import { EXPIRING_HASH, HASH, SET, STAGED_HASH } from './members.js';
import { SORTED_SET } from './sorted-set.js';
import { STREAM } from './stream.js';

const VALUE_TYPES: readonly ValueType[] = [LIST, HASH, SET, SORTED_SET, STREAM, EXPIRING_HASH, STAGED_HASH];

/** Maps the codes of all forms of a hash to `HASH.code`, and those of a string to `STRING_TYPE`. */
export function baseTypeOf(code: number): number {
  if (code === COMPRESSED_STRING_TYPE) return STRING_TYPE;
  return code === EXPIRING_HASH.code || code === STAGED_HASH.code ? HASH.code : code;
}

/** The type with this code. Returns undefined for a string, and for a code that this build doesn't support. */
export function valueTypeWithCode(code: number): ValueType | undefined {
  return VALUE_TYPES.find((type) => type.code === code);
}

export function valueTypeNamed(name: CollectionType): ValueType {
  return must(
    VALUE_TYPES.find((type) => type.name === name),
    `the type ${name}`,
  );
}

/** The TYPE reply for an item with this `Item.type`. */
export function typeNameOf(code: number): string {
  return valueTypeWithCode(code)?.name ?? 'string';
}

/** The inverse of `typeNameOf`; undefined for any other name. */
export function typeCodeOf(name: string): number | undefined {
  return name === 'string' ? STRING_TYPE : VALUE_TYPES.find((type) => type.name === name)?.code;
}

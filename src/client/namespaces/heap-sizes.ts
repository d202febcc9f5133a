/**
 * Estimates how much of V8's heap a frozen value takes, for the near cache's limit. A value's encoded length says little
 * about that: `[0,1]` has 5 bytes as JSON, and 64 as an array. The figures are for 64-bit pointers. Where the layout
 * depends on how a codec built the value, they lean toward the larger one.
 */

const POINTER_BYTES = 8;
/** A fraction or a large integer is a separate object, even in an array once that is frozen. */
const NUMBER_BYTES = 16;
const STRING_BYTES = 20;
const ARRAY_BYTES = 48;
/** An array that grew by `push`, as in some schemas and codecs, has room for up to 16 more items. */
const SPARE_ITEMS = 6;
/** An object that is built property by property starts with room for four. */
const OBJECT_BYTES = 56;
/** An object with more properties than this may be a hash table, as is one without a prototype. */
const FAST_PROPERTIES_MAX = 16;
const TABLE_BYTES = 128;
const TABLE_ENTRY_BYTES = 40;
/** Each property of a new *shape* (a list of property names) adds a hidden class, and so does freezing. */
const HIDDEN_CLASS_BYTES = 128;
/** Properties with integer names are in an array with gaps, unless it would be longer than this and mostly empty. */
const GAPPED_LENGTH_MAX = 5000;
const GAP_MAX = 1024;
const INTEGER_NAME = /^(?:0|[1-9]\d{0,8})$/;
const TWO_BYTE_CHARACTER = /[\u0100-\uffff]/;

export function sizeOfString(text: string): number {
  return STRING_BYTES + text.length * (TWO_BYTE_CHARACTER.test(text) ? 2 : 1);
}

export class HeapSizes {
  private readonly commonShapes = new Set<string>();

  /**
   * Most values of a namespace have the same few shapes, which V8 stores once. So the first shapes aren't counted, up to
   * `commonBytesLeft`. Any other shape counts toward each value that has it.
   */
  constructor(private commonBytesLeft: number) {}

  /** `value` must consist of primitives, arrays and plain objects. They may be shared, or form cycles. */
  sizeOf(value: unknown): number {
    const parts = new Set<object>();
    const shapes = new Set<string>();
    let bytes = 0;
    const add = (inner: unknown): void => {
      if (typeof inner === 'object' && inner !== null) parts.add(inner);
      else bytes += sizeOfPrimitive(inner);
    };
    add(value);
    for (const part of parts) {
      bytes += Array.isArray(part)
        ? ARRAY_BYTES + POINTER_BYTES * (part.length === 0 ? 0 : part.length + SPARE_ITEMS)
        : this.sizeOfObject(part, shapes);
      for (const inner of Object.values(part)) add(inner);
    }
    return bytes;
  }

  private sizeOfObject(object: object, shapes: Set<string>): number {
    const names = Object.keys(object);
    // Integer names come first, in ascending order.
    const firstName = names.findIndex((name) => !INTEGER_NAME.test(name));
    const indexes = names.splice(0, firstName === -1 ? names.length : firstName).map(Number);
    const isTable = names.length > FAST_PROPERTIES_MAX || Object.getPrototypeOf(object) === null;
    const slotBytes = isTable
      ? TABLE_BYTES + TABLE_ENTRY_BYTES * names.length
      : POINTER_BYTES * Math.max(0, names.length - 4);
    return OBJECT_BYTES + slotBytes + sizeOfIndexes(indexes) + this.sizeOfShape(names, shapes);
  }

  private sizeOfShape(names: readonly string[], shapes: Set<string>): number {
    const shape = JSON.stringify(names);
    if (this.commonShapes.has(shape) || shapes.has(shape)) return 0;
    const bytes = names.reduce(
      (sum, name) => sum + HIDDEN_CLASS_BYTES + sizeOfString(name),
      HIDDEN_CLASS_BYTES,
    );
    const commonBytes = bytes + sizeOfString(shape);
    if (commonBytes > this.commonBytesLeft) {
      shapes.add(shape);
      return bytes;
    }
    this.commonBytesLeft -= commonBytes;
    this.commonShapes.add(shape);
    return 0;
  }
}

function sizeOfPrimitive(value: unknown): number {
  if (typeof value === 'string') return sizeOfString(value);
  if (typeof value === 'number') return Object.is(value | 0, value) ? 0 : NUMBER_BYTES;
  return typeof value === 'bigint' ? NUMBER_BYTES + POINTER_BYTES + (value.toString(16).length >> 1) : 0;
}

/** Follows how V8 grows an object's array of integer-named properties, and when it switches to a hash table. */
function sizeOfIndexes(indexes: readonly number[]): number {
  const tableBytes = TABLE_BYTES + TABLE_ENTRY_BYTES * indexes.length;
  let length = 0;
  for (const index of indexes) {
    if (index < length) continue;
    if (index - length >= GAP_MAX) return tableBytes;
    length = index + (index >> 1) + 17;
  }
  const bytes = POINTER_BYTES * length;
  return length > GAPPED_LENGTH_MAX ? Math.min(bytes, 4 * tableBytes) : bytes;
}

/** Converts between numbers and their bytes, for `cmsgpack` and `struct`. The bytes don't depend on the CPU. */

export type ByteOrder = 'big' | 'little';

export const INT64_LIMIT = 9223372036854775808;
const WORD_LIMIT = 0x1_0000_0000;
const INTEGER_BYTES = 8;

/** A scratch buffer for one big-endian number. Its contents aren't kept between calls. */
const view = new DataView(new ArrayBuffer(8));
const bytes = new Uint8Array(view.buffer);

/** Truncates to 64 bits, as a C cast does on x86-64. If `size` is more than 8, the extra high bytes are zero. */
export function packInteger(number: number, size: number, order: ByteOrder): string {
  const integer = number >= 2 * INT64_LIMIT ? 0 : number >= -INT64_LIMIT ? Math.trunc(number) : -INT64_LIMIT;
  view.setUint32(0, Math.floor(integer / WORD_LIMIT));
  view.setUint32(4, integer);
  const low = take(Math.min(size, INTEGER_BYTES), order);
  if (size <= INTEGER_BYTES) return low;
  return order === 'big' ? low.padStart(size, '\0') : low.padEnd(size, '\0');
}

/** Every NaN is encoded as the positive quiet NaN. */
export function packFloat(number: number, size: 4 | 8, order: ByteOrder): string {
  if (number !== number) {
    view.setUint32(0, 0x7ff80000);
    view.setUint32(4, size === 4 ? 0x7fc00000 : 0);
  } else if (size === 4) {
    view.setFloat32(4, number);
  } else {
    view.setFloat64(0, number);
  }
  return take(size, order);
}

/**
 * Reads an integer of `size` bytes, of which only the low 8 count. The caller has checked that `text` is long enough.
 */
export function unpackInteger(
  text: string,
  at: number,
  size: number,
  order: ByteOrder,
  isSigned: boolean,
): number {
  const lowSize = Math.min(size, INTEGER_BYTES);
  if (lowSize === 0) return 0;
  load(text, order === 'big' ? at + size - lowSize : at, lowSize, order);
  const first = INTEGER_BYTES - lowSize;
  const extension = isSigned && view.getInt8(first) < 0 ? 0xff : 0;
  for (let i = 0; i < first; i++) bytes[i] = extension;
  return (isSigned ? view.getInt32(0) : view.getUint32(0)) * WORD_LIMIT + view.getUint32(4);
}

/** The caller has checked that `text` is long enough. */
export function unpackFloat(text: string, at: number, size: 4 | 8, order: ByteOrder): number {
  load(text, at, size, order);
  const number = size === 4 ? view.getFloat32(4) : view.getFloat64(0);
  // Normalize NaN, so that a script can't choose its bit pattern.
  return number === number ? number : NaN;
}

/** The position in `bytes` of a number's byte `index`. The number is aligned to the end of `bytes`. */
function positionOf(index: number, size: number, order: ByteOrder): number {
  return order === 'big' ? bytes.length - size + index : bytes.length - 1 - index;
}

function take(size: number, order: ByteOrder): string {
  let text = '';
  for (let i = 0; i < size; i++) text += String.fromCharCode(bytes[positionOf(i, size, order)] as number);
  return text;
}

function load(text: string, at: number, size: number, order: ByteOrder): void {
  for (let i = 0; i < size; i++) bytes[positionOf(i, size, order)] = text.charCodeAt(at + i);
}

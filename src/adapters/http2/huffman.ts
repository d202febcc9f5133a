/**
 * Decodes the Huffman code of HPACK (RFC 7541, appendix B). The code is canonical: the codes of one length count up in
 * the order of their symbols. So the lengths alone define it.
 */
import { ConnectionError, ErrorCode } from './frames.js';

/** The bits of each symbol's code. The last symbol marks the end of a string, and must never be sent. */
// prettier-ignore
const CODE_BITS = [
  13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28,
  28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6,
  6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
  7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6,
  6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22,
  20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23,
  22, 23, 23, 24, 22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22,
  23, 23, 20, 22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
  19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22, 22,
  25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26, 30,
];
const END_OF_STRING = 256;
const CODE_BITS_MIN = 5;
const CODE_BITS_MAX = 30;

/** The symbols in the order of their codes. */
const SYMBOLS = Uint16Array.from(
  [...CODE_BITS.keys()].sort((a, b) => (CODE_BITS[a] as number) - (CODE_BITS[b] as number) || a - b),
);
/** How many codes have each length. */
const COUNTS = Uint16Array.from(
  { length: CODE_BITS_MAX + 1 },
  (_, bits) => CODE_BITS.filter((other) => other === bits).length,
);

/** Returns the text in `bytes[start, end)`, one character for each byte. Throws `ConnectionError`. */
export function decodeHuffman(bytes: Uint8Array, start: number, end: number): string {
  const text = Buffer.allocUnsafe(Math.ceil(((end - start) * 8) / CODE_BITS_MIN));
  let length = 0;
  // The bits read of the next code: how many, whether all are ones, and their distance from the first code of that length.
  let bits = 0;
  let allOnes = 1;
  let offset = 0;
  let shorterCount = 0;
  for (let at = start; at < end; at++) {
    for (let shift = 7; shift >= 0; shift--) {
      const bit = ((bytes[at] as number) >> shift) & 1;
      const count = COUNTS[++bits] as number;
      offset = offset * 2 + bit;
      allOnes &= bit;
      if (offset >= count) {
        offset -= count;
        shorterCount += count;
        continue;
      }
      const symbol = SYMBOLS[shorterCount + offset] as number;
      if (symbol === END_OF_STRING)
        throw new ConnectionError(ErrorCode.compression, 'a string has its end inside');
      text[length++] = symbol;
      bits = offset = shorterCount = 0;
      allOnes = 1;
    }
  }
  if (bits > 7 || allOnes === 0)
    throw new ConnectionError(ErrorCode.compression, 'a string has wrong padding');
  return text.toString('latin1', 0, length);
}

/**
 * Computes the CRC-32 of joined bytes from the CRCs of their parts, so that bytes which several CRCs cover are read once.
 *
 * A CRC is a polynomial modulo `POLYNOMIAL`, with the coefficient of x^0 in the highest bit. Appending n bytes multiplies
 * it by x^(8n), and adds the CRC of those bytes.
 */

const POLYNOMIAL = 0xedb88320 | 0;
/** Element i is x^(8 * 2^i), the factor for 2^i bytes. */
const FACTORS = [1 << (31 - 8)];
while (FACTORS.length < 32) FACTORS.push(multiply(FACTORS.at(-1) as number, FACTORS.at(-1) as number));

/** Equals `crc32(second, firstCrc)`. */
export function joinedCrc(firstCrc: number, secondCrc: number, secondBytes: number): number {
  let crc = firstCrc | 0;
  for (let i = 0, rest = secondBytes; rest !== 0; i++, rest >>>= 1)
    if ((rest & 1) === 1) crc = multiply(crc, FACTORS[i] as number);
  return (crc ^ secondCrc) >>> 0;
}

function multiply(a: number, b: number): number {
  let product = 0;
  for (let bits = a, term = b; bits !== 0; bits <<= 1) {
    if (bits < 0) product ^= term;
    term = (term >>> 1) ^ (POLYNOMIAL & -(term & 1));
  }
  return product;
}

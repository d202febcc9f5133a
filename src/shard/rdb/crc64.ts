/**
 * The checksum of DUMP payloads and RDB files. It is a reflected CRC-64 with D. T. Jones' polynomial and the initial
 * value 0. The two 32-bit halves are computed separately, because using a bigint per byte would be 100 times slower.
 */
const POLYNOMIAL_HIGH = 0x95ac9329;
const POLYNOMIAL_LOW = 0xac4bc9b5;

/** Four lookup tables, where table n is for a byte that is followed by n more bytes. */
const HIGH = new Int32Array(4 * 256);
const LOW = new Int32Array(4 * 256);
for (let byte = 0; byte < 256; byte++) {
  let high = 0;
  let low = byte;
  for (let bit = 0; bit < 8; bit++) {
    const isOdd = (low & 1) === 1;
    low = (low >>> 1) | (high << 31);
    high >>>= 1;
    if (!isOdd) continue;
    low ^= POLYNOMIAL_LOW;
    high ^= POLYNOMIAL_HIGH;
  }
  HIGH[byte] = high;
  LOW[byte] = low;
}
for (let i = 256; i < HIGH.length; i++) {
  const [high, low] = [HIGH[i - 256] as number, LOW[i - 256] as number];
  LOW[i] = ((low >>> 8) | (high << 24)) ^ (LOW[low & 0xff] as number);
  HIGH[i] = (high >>> 8) ^ (HIGH[low & 0xff] as number);
}

/** Computes the checksum incrementally. */
export class Crc64 {
  private high = 0;
  private low = 0;

  add(bytes: Uint8Array, start = 0, end = bytes.length): this {
    let { high, low } = this;
    let i = start;
    for (; i + 4 <= end; i += 4) {
      const a = 768 + ((low ^ (bytes[i] as number)) & 0xff);
      const b = 512 + (((low >>> 8) ^ (bytes[i + 1] as number)) & 0xff);
      const c = 256 + (((low >>> 16) ^ (bytes[i + 2] as number)) & 0xff);
      const d = (low >>> 24) ^ (bytes[i + 3] as number);
      low = high ^ (LOW[a] as number) ^ (LOW[b] as number) ^ (LOW[c] as number) ^ (LOW[d] as number);
      high = (HIGH[a] as number) ^ (HIGH[b] as number) ^ (HIGH[c] as number) ^ (HIGH[d] as number);
    }
    for (; i < end; i++) {
      const index = (low ^ (bytes[i] as number)) & 0xff;
      low = ((low >>> 8) | (high << 24)) ^ (LOW[index] as number);
      high = (high >>> 8) ^ (HIGH[index] as number);
    }
    this.high = high;
    this.low = low;
    return this;
  }

  /** Writes the checksum as 8 little-endian bytes. */
  writeTo(into: Uint8Array, at: number): void {
    for (let i = 0; i < 4; i++) {
      into[at + i] = this.low >>> (8 * i);
      into[at + 4 + i] = this.high >>> (8 * i);
    }
  }

  /** Returns the checksum as 16 hexadecimal digits. */
  toString(): string {
    return [this.high, this.low].map((half) => (half >>> 0).toString(16).padStart(8, '0')).join('');
  }
}

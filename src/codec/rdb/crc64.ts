/**
 * The checksum of DUMP and of RDB files: CRC-64 with the polynomial of D. T. Jones, reflected, beginning with 0. The two halves of the 64 bits
 * are computed side by side, since a bigint for each byte would take a hundred times as long.
 */
const POLYNOMIAL_HIGH = 0x95ac9329;
const POLYNOMIAL_LOW = 0xac4bc9b5;

const HIGH = new Int32Array(256);
const LOW = new Int32Array(256);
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

/** The checksum of bytes that come in pieces. */
export class Crc64 {
  private high = 0;
  private low = 0;

  add(bytes: Uint8Array, start = 0, end = bytes.length): this {
    let { high, low } = this;
    for (let i = start; i < end; i++) {
      const index = (low ^ (bytes[i] as number)) & 0xff;
      low = ((low >>> 8) | (high << 24)) ^ (LOW[index] as number);
      high = (high >>> 8) ^ (HIGH[index] as number);
    }
    this.high = high;
    this.low = low;
    return this;
  }

  /** Writes 8 bytes, the lowest first. */
  writeTo(into: Uint8Array, at: number): void {
    for (let i = 0; i < 4; i++) {
      into[at + i] = this.low >>> (8 * i);
      into[at + 4 + i] = this.high >>> (8 * i);
    }
  }

  /** 16 hexadecimal digits. */
  toString(): string {
    return [this.high, this.low].map((half) => (half >>> 0).toString(16).padStart(8, '0')).join('');
  }
}

/** Writes the checksum of `bytes[start, end)` to `into[at, at + 8)`, lowest byte first. */
export function writeCrc64(
  bytes: Uint8Array,
  start: number,
  end: number,
  into: Uint8Array,
  at: number,
): void {
  new Crc64().add(bytes, start, end).writeTo(into, at);
}

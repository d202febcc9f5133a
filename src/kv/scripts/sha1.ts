/** SHA-1 (FIPS 180-4), by which Redis names scripts. Not for anything that must be secure. */

export const SHA1_BLOCK_BYTES = 64;
/** Scratch space, which is only used within one call. */
const words = new Int32Array(80);
const padded = new Uint8Array(2 * SHA1_BLOCK_BYTES);
const paddedView = new DataView(padded.buffer);
const HEX_BYTES = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, '0'));

/** The digest of `bytes[start, end)`: 40 hexadecimal digits in lower case. */
export function sha1Hex(bytes: Uint8Array, start = 0, end = bytes.length): string {
  return new Sha1().finish(bytes, start, end);
}

/** Computes a digest piece by piece. */
export class Sha1 {
  private readonly state = Int32Array.of(0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476, 0xc3d2e1f0);
  private length = 0;

  /** Adds a piece whose length is a multiple of `SHA1_BLOCK_BYTES`. */
  update(bytes: Uint8Array, start: number, end: number): void {
    for (let at = start; at < end; at += SHA1_BLOCK_BYTES) addBlock(this.state, bytes, at);
    this.length += end - start;
  }

  /** Adds the last piece, of any length, and returns the digest. */
  finish(bytes: Uint8Array, start: number, end: number): string {
    const rest = (end - start) % SHA1_BLOCK_BYTES;
    this.update(bytes, start, end - rest);
    padded.fill(0);
    for (let i = 0; i < rest; i++) padded[i] = bytes[end - rest + i] as number;
    padded[rest] = 0x80;
    const paddedEnd = rest < SHA1_BLOCK_BYTES - 8 ? SHA1_BLOCK_BYTES : 2 * SHA1_BLOCK_BYTES;
    const bits = 8 * (this.length + rest);
    paddedView.setUint32(paddedEnd - 8, Math.floor(bits / 0x1_0000_0000));
    paddedView.setUint32(paddedEnd - 4, bits >>> 0);
    this.update(padded, 0, paddedEnd);
    const digits: string[] = [];
    for (const word of this.state)
      for (let shift = 24; shift >= 0; shift -= 8) digits.push(HEX_BYTES[(word >>> shift) & 0xff] as string);
    return digits.join('');
  }
}

function addBlock(state: Int32Array, bytes: Uint8Array, at: number): void {
  const w = words;
  for (let i = 0, from = at; i < 16; i++, from += 4) {
    w[i] =
      ((bytes[from] as number) << 24) |
      ((bytes[from + 1] as number) << 16) |
      ((bytes[from + 2] as number) << 8) |
      (bytes[from + 3] as number);
  }
  for (let i = 16; i < 80; i++) {
    w[i] = rotate(
      (w[i - 3] as number) ^ (w[i - 8] as number) ^ (w[i - 14] as number) ^ (w[i - 16] as number),
      1,
    );
  }
  let a = state[0] as number;
  let b = state[1] as number;
  let c = state[2] as number;
  let d = state[3] as number;
  let e = state[4] as number;
  for (let i = 0; i < 80; i++) {
    let mixed: number;
    if (i < 20) mixed = (((b & c) | (~b & d)) + 0x5a827999) | 0;
    else if (i < 40) mixed = ((b ^ c ^ d) + 0x6ed9eba1) | 0;
    else if (i < 60) mixed = (((b & c) | (b & d) | (c & d)) + 0x8f1bbcdc) | 0;
    else mixed = ((b ^ c ^ d) + 0xca62c1d6) | 0;
    const next = (rotate(a, 5) + mixed + e + (w[i] as number)) | 0;
    e = d;
    d = c;
    c = rotate(b, 30);
    b = a;
    a = next;
  }
  state[0] = (state[0] as number) + a;
  state[1] = (state[1] as number) + b;
  state[2] = (state[2] as number) + c;
  state[3] = (state[3] as number) + d;
  state[4] = (state[4] as number) + e;
}

function rotate(x: number, bits: number): number {
  return (x << bits) | (x >>> (32 - bits));
}

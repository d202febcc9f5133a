/** A cache for strings that many requests repeat, such as the digests of scripts. */
import { copyInto, decodeLatin1, equalBytes } from './bytes.js';

const SLOTS = 256;

/**
 * Returns the same string for bytes that it has seen recently. That saves creating the string, and hashing it again to look
 * it up in a `Map`. The strings have a fixed length of at least 2, and should differ in their first two bytes.
 */
export class RecentTexts {
  private readonly bytes: Uint8Array;
  private readonly texts: string[];

  constructor(private readonly length: number) {
    this.bytes = new Uint8Array(SLOTS * length);
    this.texts = new Array<string>(SLOTS).fill('\0'.repeat(length));
  }

  /** Like `decodeLatin1`, for `length` bytes from `start` on. */
  decode(source: Uint8Array, start: number): string {
    const { bytes, texts, length } = this;
    const slot = (23 * (source[start] as number) + (source[start + 1] as number)) % SLOTS;
    const at = slot * length;
    if (!equalBytes(bytes, source, at, at + length, start, start + length)) {
      copyInto(bytes, at, source, start, start + length);
      texts[slot] = decodeLatin1(source, start, start + length);
    }
    return texts[slot] as string;
  }
}

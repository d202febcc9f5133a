/**
 * Decompresses LZF, with which Redis compresses longer values in a DUMP or an RDB file:
 *
 *   000lllll                    l + 1 bytes follow as they are
 *   lllooooo oooooooo           l + 2 bytes (l from 1 to 6) are repeated from o + 1 bytes before
 *   111ooooo llllllll oooooooo  the same for l + 9 bytes
 */

/** Three bytes become 264 at most. */
const EXPANSION_MAX = 88;

/** Decompresses `bytes[start, end)`, which is known to become `length` bytes. Returns null when it doesn't. */
export function decompressLzf(
  bytes: Uint8Array,
  start: number,
  end: number,
  length: number,
): Uint8Array | null {
  if (length > EXPANSION_MAX * (end - start)) return null;
  const out = new Uint8Array(length);
  let to = 0;
  for (let at = start; at < end;) {
    const control = bytes[at++] as number;
    if (control < 32) {
      const count = control + 1;
      if (at + count > end || to + count > length) return null;
      // A view for each run would cost far more than copying its 32 bytes at most.
      for (let left = count; left > 0; left--) out[to++] = bytes[at++] as number;
      continue;
    }
    let count = (control >>> 5) + 2;
    if (count === 9) count += at < end ? (bytes[at++] as number) : 0;
    if (at >= end) return null;
    let from = to - ((control & 31) << 8) - (bytes[at++] as number) - 1;
    if (from < 0 || to + count > length) return null;
    // The bytes may overlap, and then repeat what was just written.
    for (let left = count; left > 0; left--) out[to++] = out[from++] as number;
  }
  return to === length ? out : null;
}

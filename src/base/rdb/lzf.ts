/**
 * Decompresses LZF, with which Redis compresses longer values in a DUMP or an RDB file:
 *
 *   000lllll                    l + 1 bytes follow as they are
 *   lllooooo oooooooo           l + 2 bytes (l from 1 to 6) are repeated from o + 1 bytes before
 *   111ooooo llllllll oooooooo  the same for l + 9 bytes
 */

/** Three bytes become 264 at most. */
const EXPANSION_MAX = 88;

/** The output between two yields. */
const PIECE_BYTES = 256 * 1024;

/** Decompresses `bytes[start, end)`, which should become `length` bytes. Returns null if it doesn't. */
export function decompressLzf(
  bytes: Uint8Array,
  start: number,
  end: number,
  length: number,
): Uint8Array | null {
  const pieces = decompressLzfInPieces(bytes, start, end, length);
  for (;;) {
    const next = pieces.next();
    if (next.done) return next.value;
  }
}

/** As `decompressLzf`, but yields after each piece of output. */
export function* decompressLzfInPieces(
  bytes: Uint8Array,
  start: number,
  end: number,
  length: number,
): Generator<undefined, Uint8Array | null, unknown> {
  if (length > EXPANSION_MAX * (end - start)) return null;
  const out = new Uint8Array(length);
  let to = 0;
  for (let at = start, pieceEnd = PIECE_BYTES; at < end;) {
    if (to >= pieceEnd) {
      pieceEnd += PIECE_BYTES;
      yield;
    }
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

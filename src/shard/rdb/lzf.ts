/**
 * Decompresses LZF, which Redis uses for longer values in DUMP payloads and RDB files:
 *
 *   000lllll                    l + 1 literal bytes follow
 *   lllooooo oooooooo           copy l + 2 bytes (l from 1 to 6) from o + 1 bytes back
 *   111ooooo llllllll oooooooo  copy l + 9 bytes from o + 1 bytes back
 */

/** Three input bytes expand to at most 264 output bytes. */
const EXPANSION_MAX = 88;

/** How much output is produced between two yields. */
const PIECE_BYTES = 256 * 1024;

/** Decompresses `bytes[start, end)`. Returns null unless the result is exactly `length` bytes. */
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

/** Like `decompressLzf`, but yields after each piece of output. */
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
      // A run has at most 32 bytes, so copying it in a loop is far cheaper than creating a view.
      for (let left = count; left > 0; left--) out[to++] = bytes[at++] as number;
      continue;
    }
    let count = (control >>> 5) + 2;
    if (count === 9) count += at < end ? (bytes[at++] as number) : 0;
    if (at >= end) return null;
    let from = to - ((control & 31) << 8) - (bytes[at++] as number) - 1;
    if (from < 0 || to + count > length) return null;
    // The source and target may overlap, in which case the copy repeats bytes that it just wrote.
    for (let left = count; left > 0; left--) out[to++] = out[from++] as number;
  }
  return to === length ? out : null;
}

/**
 * LZ4's block format, from one existing buffer into another. The native libraries return a new buffer for each block,
 * which costs more than they save (docs/design/memory.md#large-buffers).
 *
 *   sequence  u8 token | more literal length | literals | u16le distance | more match length
 *
 * The token's high half is the number of literals, and its low half is the length of the match minus 4. A half of 15
 * continues in bytes that are added to it, up to the first that isn't 255. The last sequence ends after its literals.
 *
 * Sums have `| 0`, because V8 would otherwise check each for an overflow.
 */

/** The entries of the table that `compressBlock` needs. It fits in the CPU's first cache. */
export const MATCH_TABLE_SIZE = 4096;

/* istanbul ignore next: the other thread has no counters */
/**
 * Returns the length of the block, or 0 if it wouldn't be shorter than `plain`. `block` must be as long as `plain`.
 *
 * The text of this function is also run in another thread (lz4-thread.ts), so it must use nothing else in this file.
 */
export function compressBlock(plain: Uint8Array, block: Uint8Array, table: Int32Array): number {
  const input = new DataView(plain.buffer, plain.byteOffset, plain.length);
  const output = new DataView(block.buffer, block.byteOffset, block.length);
  const end = plain.length | 0;
  // The format allows no match to start in the last 12 bytes, or to reach into the last 5.
  const searchEnd = (end - 12) | 0;
  const matchEndMax = (end - 5) | 0;
  // Every 64 misses lengthen the search's step, and each matched byte cancels 16 of them. So the search hurries through
  // bytes that don't compress, even if they have a short match now and then, as hexadecimal digits do.
  const missesMax = 30 * 64;
  let misses = 0;
  let written = 0;
  let literalsAt = 0;
  let at = 1;
  table.fill(0);
  for (;;) {
    let earlier = 0;
    while (at < searchEnd) {
      // The table has the last position of each hash of five bytes.
      const word = input.getInt32(at, true);
      const hash = (Math.imul(word, 0x9e3779b1) + Math.imul(input.getUint8((at + 4) | 0), 0x85ebca77)) >>> 20;
      earlier = table[hash] as number;
      table[hash] = at;
      if (input.getInt32(earlier, true) === word && ((at - earlier) | 0) <= 0xffff) break;
      at = (at + 1 + (misses >> 6)) | 0;
      if (misses < missesMax) misses = (misses + 1) | 0;
    }

    const isLast = at >= searchEnd;
    const distance = (at - earlier) | 0;
    let matchEnd = (at + 4) | 0;
    if (isLast) at = end;
    else {
      for (let difference = 0; difference === 0 && matchEnd < matchEndMax;) {
        difference = input.getInt32(matchEnd, true) ^ input.getInt32((matchEnd - distance) | 0, true);
        const equalCount = difference === 0 ? 4 : (31 - Math.clz32(difference & (~difference + 1))) >> 3;
        matchEnd = (matchEnd + equalCount) | 0;
      }
      if (matchEnd > matchEndMax) matchEnd = matchEndMax;
      while (at > literalsAt && at > distance && plain[(at - 1) | 0] === plain[(at - distance - 1) | 0])
        at = (at - 1) | 0;
    }

    const literalCount = (at - literalsAt) | 0;
    const matchCode = isLast ? 0 : (matchEnd - at - 4) | 0;
    // This leaves room for the token, the distance, both lengths, and for copying a few bytes too many.
    if (((written + literalCount + ((literalCount + matchCode) >> 7) + 12) | 0) > end) return 0;
    block[written] = (Math.min(literalCount, 15) << 4) | Math.min(matchCode, 15);
    written = (written + 1) | 0;
    for (let left = (literalCount - 15) | 0; left >= 0; left = (left - 255) | 0)
      block[written++] = Math.min(left, 255);
    if (isLast || literalCount > 256) block.set(plain.subarray(literalsAt, at), written);
    else {
      for (let i = 0; i < literalCount; i = (i + 8) | 0) {
        output.setInt32((written + i) | 0, input.getInt32((literalsAt + i) | 0, true), true);
        output.setInt32((written + i + 4) | 0, input.getInt32((literalsAt + i + 4) | 0, true), true);
      }
    }
    written = (written + literalCount) | 0;
    if (isLast) return written;
    output.setUint16(written, distance, true);
    written = (written + 2) | 0;
    for (let left = (matchCode - 15) | 0; left >= 0; left = (left - 255) | 0)
      block[written++] = Math.min(left, 255);
    misses = Math.max(0, (misses - ((matchCode + 4) << 4)) | 0);
    literalsAt = at = matchEnd;
  }
}

/** Up to this length, copying words is faster than a call that copies a range. */
const WORD_COPY_MAX = 128;

/**
 * Decompresses an untrusted block into `plain` at offset `at`, and returns the offset after it. A match may refer to the
 * bytes before `at`. Later bytes of `plain` may be overwritten too.
 */
export function decompressBlock(block: Uint8Array, plain: Uint8Array, at: number): number {
  const input = new DataView(block.buffer, block.byteOffset, block.length);
  const output = new DataView(plain.buffer, plain.byteOffset, plain.length);
  const end = block.length | 0;
  const plainEnd = plain.length | 0;
  let to = at | 0;
  let from = 0;
  while (from < end) {
    const token = block[from++] as number;
    let count = token >> 4;
    for (let more = count === 15 ? 255 : 0; more === 255 && from < end; count = (count + more) | 0)
      more = block[from++] as number;
    const room = (plainEnd - to) | 0;
    const rest = (end - from) | 0;
    if (count > room) throw overflow(plainEnd);
    if (count > rest) break;
    if (count > WORD_COPY_MAX || ((count + 8) | 0) > Math.min(room, rest))
      plain.set(block.subarray(from, from + count), to);
    else copyWords(input, from, output, to, count);
    from = (from + count) | 0;
    to = (to + count) | 0;
    if (from === end) return to;
    if (((from + 2) | 0) > end) break;

    const distance = input.getUint16(from, true);
    from = (from + 2) | 0;
    if (distance === 0 || distance > to)
      throw new Error(`LZ4 block has an invalid match ${distance} bytes before ${to}`);
    count = ((token & 15) + 4) | 0;
    for (let more = count === 19 ? 255 : 0; more === 255 && from < end; count = (count + more) | 0)
      more = block[from++] as number;
    if (count > ((plainEnd - to) | 0)) throw overflow(plainEnd);
    const source = (to - distance) | 0;
    const matchEnd = (to + count) | 0;
    if (count > WORD_COPY_MAX) {
      // A match that overlaps itself repeats its bytes, so each copy may be twice as long as the last.
      for (; to < matchEnd; to += to - source)
        plain.copyWithin(to, source, Math.min(to, source + matchEnd - to));
    } else if (distance >= 4 && ((matchEnd + 8) | 0) <= plainEnd)
      copyWords(output, source, output, to, count);
    else for (; to < matchEnd; to = (to + 1) | 0) plain[to] = plain[(to - distance) | 0] as number;
    to = matchEnd;
  }
  throw new Error('LZ4 block is truncated');
}

/** Copies up to 8 bytes more than `count`. */
function copyWords(input: DataView, from: number, output: DataView, to: number, count: number): void {
  let i = 0;
  do {
    output.setInt32((to + i) | 0, input.getInt32((from + i) | 0, true), true);
    output.setInt32((to + i + 4) | 0, input.getInt32((from + i + 4) | 0, true), true);
    i = (i + 8) | 0;
  } while (i < count);
}

function overflow(plainBytes: number): Error {
  return new Error(`LZ4 frame holds more than ${plainBytes} bytes`);
}

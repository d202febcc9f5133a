/** Decompresses with the optional package lz4-napi, which is several times as fast as lz4js (docs/design/data.md#compressed-strings). */
import { BLOCK_BYTES } from '../foundation/base/compression/index.js';

interface NativeLz4 {
  /** The block is preceded by its plain length. Throws if it is malformed. */
  uncompressSync(sizedBlock: Uint8Array): Buffer<ArrayBuffer>;
}

const LENGTH_BYTES = 4;

/** Undefined until the first use. */
let native: NativeLz4 | null | undefined;
const sizedBlock = Buffer.alloc(LENGTH_BYTES + BLOCK_BYTES);

function load(): NativeLz4 | null {
  try {
    // An application's bundler would follow an import, and fail at the native code or the missing package.
    return process.getBuiltinModule('node:module').createRequire(import.meta.url)('lz4-napi') as NativeLz4;
  } catch {
    return null;
  }
}

/** A `FasterDecoder`, which rejects every block if lz4-napi isn't installed. */
export function decompressNatively(block: Uint8Array, plain: Uint8Array): boolean {
  if (native === undefined) native = load();
  if (native === null || block.length > BLOCK_BYTES) return false;
  const end = LENGTH_BYTES + block.length;
  sizedBlock.writeUInt32LE(plain.length);
  sizedBlock.set(block, LENGTH_BYTES);
  let result: Buffer<ArrayBuffer>;
  try {
    result = native.uncompressSync(sizedBlock.subarray(0, end));
  } catch {
    return false;
  } finally {
    sizedBlock.fill(0, 0, end);
  }
  const isWhole = result.length === plain.length;
  if (isWhole) plain.set(result);
  // This frees the result in the next turn. As garbage, it would cause full collections.
  result.fill(0).buffer.transfer(0);
  return isWhole;
}

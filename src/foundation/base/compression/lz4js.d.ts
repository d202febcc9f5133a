/** The part of lz4js 0.2.0 that we use; it ships no types. */
declare module 'lz4js' {
  export function compressBound(plainBytes: number): number;
  /** Returns the block's length, or 0 if no match was found. `hashTable` must contain 65,536 zeros. */
  export function compressBlock(
    src: Uint8Array,
    dst: Uint8Array,
    from: number,
    bytes: number,
    hashTable: Uint32Array,
  ): number;
  /** Returns the end of the output. Does no bounds checks. */
  export function decompressBlock(
    src: Uint8Array,
    dst: Uint8Array,
    from: number,
    bytes: number,
    at: number,
  ): number;
}

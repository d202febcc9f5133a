/** LZ4 compression. It is a separate entry, so that a program that needs none doesn't load the library. */
export * from './compressed-string.js';
export * from './lz4-block.js';

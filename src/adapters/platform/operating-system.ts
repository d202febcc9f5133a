/**
 * Which operating system this is. Code outside this directory doesn't use these flags. It uses the functions and
 * constants that index.ts exports.
 */
export const IS_LINUX = process.platform === 'linux';
export const IS_MACOS = process.platform === 'darwin';
export const IS_WINDOWS = process.platform === 'win32';

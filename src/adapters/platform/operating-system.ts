/** Which operating system this is. Code outside this directory asks for a behavior instead. */
export const IS_LINUX = process.platform === 'linux';
export const IS_MACOS = process.platform === 'darwin';
export const IS_WINDOWS = process.platform === 'win32';

/** Reads the text files that a command's options name. The functions throw INVALID_ARGUMENT with the file and the cause. */
import { readFileSync } from 'node:fs';
import { QuorateError } from '../../foundation/base/errors/index.js';
import {
  passwordOfFile,
  pemOfFile,
  tokenOfFile,
  whyUnusable,
} from '../../foundation/base/text-files/index.js';

export function readUserFile(file: string, decode: (bytes: Uint8Array) => string, next: string): string {
  try {
    return decode(readFileSync(file));
  } catch (error) {
    throw new QuorateError('INVALID_ARGUMENT', `can't read ${file}: ${whyUnusable(error)}`, { next });
  }
}

/** `variable` is the environment variable that takes the same password. */
export function readPasswordFile(file: string, variable: string): string {
  const next = `specify a file that contains only the password, or pass the exact password in ${variable}`;
  return readUserFile(file, passwordOfFile, next);
}

export function readTokenFile(file: string): string {
  return readUserFile(file, tokenOfFile, 'specify a file that contains only the token');
}

export function readPemFile(file: string, next = 'specify a PEM file'): string {
  return readUserFile(file, pemOfFile, next);
}

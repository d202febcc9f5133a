/**
 * Classifies LevelDB's errors, which it provides mostly as text (docs/design/storage.md#disk-failures). `CORRUPT` makes
 * callers discard data, so it is used only for errors that are known to mean damage. An unknown error counts as `EIO`.
 */
import { existsSync } from 'node:fs';

/** The operating system's messages for problems outside the files. */
const SYSTEM_ERRORS: readonly (readonly [RegExp, string])[] = [
  [/No space left on device/, 'ENOSPC'],
  [/quota exceeded/i, 'EDQUOT'],
  [/File too large/, 'EFBIG'],
  [/Input\/output error/, 'EIO'],
  [/Permission denied/, 'EACCES'],
  [/Operation not permitted/, 'EPERM'],
  [/Read-only file system/, 'EROFS'],
  [/Too many open files in system/, 'ENFILE'],
  [/Too many open files/, 'EMFILE'],
  [/Cannot allocate memory/, 'ENOMEM'],
  [/No locks available/, 'ENOLCK'],
];

/** Damage that LevelDB doesn't report as corruption. */
const DAMAGE: readonly RegExp[] = [
  // A table or the manifest is missing, or CURRENT contains something other than the manifest's name.
  /^IO error: .*: (No such file or directory|Is a directory|Not a directory|File name too long)$/s,
  // A read went past the end of a truncated table.
  /^IO error: .*\.ldb: Invalid argument$/,
  // CURRENT is missing.
  /create_if_missing is false/,
];

interface Coded {
  readonly code?: unknown;
  readonly cause?: unknown;
}

/** Returns an error with the code that callers check. */
export function describeLevelError(thrown: unknown, what: string): Error & { code: string } {
  const cause = (thrown as Coded).cause ?? thrown;
  const text = cause instanceof Error ? cause.message : String(cause);
  return Object.assign(new Error(`${what}: ${text}`, { cause: thrown }), { code: codeOf(cause, text) });
}

function codeOf(cause: unknown, text: string): string {
  const { code } = cause as Coded;
  if (code === 'LEVEL_CORRUPTION') return 'CORRUPT';
  // The message ends with the reason. What comes before it is a path, which may contain any words.
  const reason = text.slice(text.lastIndexOf(': ') + 1);
  const system = SYSTEM_ERRORS.find(([pattern]) => pattern.test(reason));
  if (system !== undefined) return system[1];
  if (code === 'LEVEL_LOCKED') return 'LOCKED';
  if (DAMAGE.some((pattern) => pattern.test(text)) || namesMissingFile(text)) return 'CORRUPT';
  return typeof code === 'string' && code !== 'LEVEL_IO_ERROR' ? code : 'EIO';
}

/** Windows translates its part of the message into the user's language, so look for the file that the message names. */
function namesMissingFile(text: string): boolean {
  const file = /^IO error: (.*(?:MANIFEST-\d+|\.ldb)): /.exec(text)?.[1];
  return file !== undefined && !existsSync(file);
}

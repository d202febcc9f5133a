/**
 * Reads the join token of a server from a file or the environment. The token is no setting, since settings are logged and
 * stored. A file is read again while the server runs, so an expired token can be replaced without a restart.
 */
import { readFileSync } from 'node:fs';
import { parseJoinToken, type JoinToken } from '../../codec/index.js';
import type { Clock } from '../../ports/index.js';
import { JOIN_TOKEN_VARIABLE } from '../../settings/index.js';

/** However many connections come, the file is read once in this time. */
const READ_EVERY_MS = 1000;

/** Returns the token, or a sentence that says why there is none. */
export type TokenSource = () => JoinToken | string;

/** Returns null when no token was named. Removes the variable, since diagnostic reports of Node.js list the environment. */
export function openTokenSource(
  file: string,
  environment: Record<string, string | undefined>,
  clock: Clock,
): TokenSource | null {
  const text = environment[JOIN_TOKEN_VARIABLE] ?? '';
  delete environment[JOIN_TOKEN_VARIABLE];
  if (text !== '') {
    const token = parseJoinToken(text) ?? `${JOIN_TOKEN_VARIABLE} holds no join token`;
    return () => token;
  }
  if (file === '') return null;
  let last = { token: readToken(file), atMs: clock.monoMs() };
  return () => {
    if (clock.monoMs() - last.atMs >= READ_EVERY_MS) last = { token: readToken(file), atMs: clock.monoMs() };
    return last.token;
  };
}

function readToken(file: string): JoinToken | string {
  try {
    return parseJoinToken(readFileSync(file, 'utf8')) ?? `the file ${file} holds no join token`;
  } catch (error) {
    return `the join token in ${file} can't be read (${(error as NodeJS.ErrnoException).code ?? 'unknown error'})`;
  }
}

/** Reads passwords and tokens from files, the environment or the terminal. */
import { isUtf8 } from 'node:buffer';
import { readFileSync } from 'node:fs';
import { QuorateError } from '../../foundation/base/errors/index.js';
import type { LoginOptions } from '../../foundation/ports/index.js';
import type { LoginFlags } from './arguments.js';
import type { Tty } from './cli-deps.js';
import { readPasswordFile, readTokenFile } from './user-files.js';

/**
 * Reads the credentials, or returns null if there are none. Command-line options take precedence, then the environment,
 * then the context (the saved connection settings for a cluster).
 */
export async function readLogin(
  given: LoginFlags,
  ofContext: LoginFlags,
  tty: Tty,
): Promise<LoginOptions | null> {
  const { QUORATE_PASSWORD: password, QUORATE_TOKEN: token } = process.env;
  const user = given.user ?? ofContext.user;
  const fromFiles = ({ passwordFile, tokenFile }: LoginFlags): LoginOptions | null => {
    if (passwordFile !== undefined)
      return { user, password: readPasswordFile(passwordFile, 'QUORATE_PASSWORD') };
    return tokenFile === undefined ? null : { user: given.user, token: readTokenFile(tokenFile) };
  };
  const fromEnvironment = password ? { user, password } : token ? { user: given.user, token } : null;
  const found =
    fromFiles(given) ?? fromEnvironment ?? (user === ofContext.user ? fromFiles(ofContext) : null);
  if (found !== null || user === undefined) return found;
  if (tty.ask !== null) return { user, password: await tty.ask(`Password for ${user}: `, 'hidden') };
  throw new QuorateError('INVALID_ARGUMENT', `can't prompt for ${user}'s password without a terminal`, {
    next: 'pass it with --password-file FILE, or in QUORATE_PASSWORD',
  });
}

/** Returns the file's exact content without the trailing newline, for a secret from which keys are derived. */
export function readSecret(file: string): string {
  let problem = 'it is empty';
  try {
    const bytes = readFileSync(file);
    const secret = bytes.toString().replace(/\r?\n$/, '');
    // Decoding would turn all invalid bytes into the same character, and so weaken the secret.
    if (!isUtf8(bytes)) problem = 'it is not UTF-8 text (encode random bytes as Base64)';
    else if (secret !== '') return secret;
  } catch (error) {
    problem = (error as NodeJS.ErrnoException).code ?? String(error);
  }
  throw new QuorateError('INVALID_ARGUMENT', `can't read a secret from ${file}: ${problem}`, {
    next: 'specify a file that contains the password or token',
  });
}

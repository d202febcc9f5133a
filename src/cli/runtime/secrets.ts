/** Reads passwords and tokens: from files, the environment, or the terminal. */
import { readFileSync } from 'node:fs';
import { QuorateError } from '../../base/errors/index.js';
import type { LoginOptions } from '../../ports/index.js';
import type { LoginFlags } from './arguments.js';
import type { Tty } from './cli-deps.js';

/** Options count first, then the environment, then the context. Null: the command doesn't log in. */
export async function readLogin(
  given: LoginFlags,
  ofContext: LoginFlags,
  tty: Tty,
): Promise<LoginOptions | null> {
  const { QUORATE_PASSWORD: password, QUORATE_TOKEN: token } = process.env;
  const user = given.user ?? ofContext.user;
  const fromFiles = ({ passwordFile, tokenFile }: LoginFlags): LoginOptions | null => {
    if (passwordFile !== undefined) return { user, password: readSecret(passwordFile) };
    return tokenFile === undefined ? null : { user: given.user, token: readSecret(tokenFile) };
  };
  const fromEnvironment = password ? { user, password } : token ? { user: given.user, token } : null;
  const found =
    fromFiles(given) ?? fromEnvironment ?? (user === ofContext.user ? fromFiles(ofContext) : null);
  if (found !== null || user === undefined) return found;
  if (tty.ask !== null) return { user, password: await tty.ask(`Password of ${user}: `, 'hidden') };
  throw new QuorateError('INVALID_ARGUMENT', `there is no terminal to ask for the password of ${user}`, {
    next: 'give it by --password-file FILE, or in QUORATE_PASSWORD',
  });
}

/** The content of the file, without the end of its line. */
export function readSecret(file: string): string {
  let problem = 'it is empty';
  try {
    const secret = readFileSync(file, 'utf8').replace(/\r?\n$/, '');
    if (secret !== '') return secret;
  } catch (error) {
    problem = (error as NodeJS.ErrnoException).code ?? String(error);
  }
  throw new QuorateError('INVALID_ARGUMENT', `no secret can be read from ${file}: ${problem}`, {
    next: 'name a file that holds the password or token',
  });
}

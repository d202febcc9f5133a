/** The options by which `import` and `follow` reach their source. The login for the target is never shown to it. */
import { Option, type Command } from 'commander';

import type { LoginOptions } from '../../../ports/index.js';
import type { TlsFiles } from '../../runtime/cli-deps.js';
import { tlsFilesOf, type LoginFlags } from '../../runtime/security/options.js';
import { readSecret } from '../../runtime/security/secrets.js';

export interface SourceOptions {
  readonly sourceUser?: string;
  readonly sourcePasswordFile?: string;
  readonly sourceTokenFile?: string;
  readonly sourceTls?: true;
  readonly sourceTlsCa?: string;
  readonly sourceTlsCert?: string;
  readonly sourceTlsKey?: string;
  readonly stateFile?: string;
}

export function withSourceOptions(command: Command): Command {
  return command
    .option('--source-user <NAME>', 'log in to the source as this user')
    .option(
      '--source-password-file <FILE>',
      'file with the password for the source; or set QUORATE_SOURCE_PASSWORD',
    )
    .option('--source-tls', 'encrypt the way to the source, and trust the CAs of this machine')
    .option('--source-tls-ca <FILE>', 'encrypt, and trust the CA in this file')
    .option('--source-tls-cert <FILE>', 'certificate to show to the source')
    .option('--source-tls-key <FILE>', 'its key')
    .addOption(
      new Option(
        '--state-file <FILE>',
        'where to keep the position (default: beside the file of contexts)',
      ).env('QUORATE_STATE_FILE'),
    );
}

/** Options count first, then the environment, then what is `known` of the source. */
export function sourceLoginOf(options: SourceOptions, known: LoginFlags = {}): LoginOptions {
  const user = options.sourceUser ?? known.user;
  const fromFiles = (passwordFile?: string, tokenFile?: string): LoginOptions | null => {
    if (passwordFile !== undefined) return { user, password: readSecret(passwordFile) };
    return tokenFile === undefined ? null : { token: readSecret(tokenFile) };
  };
  const password = process.env['QUORATE_SOURCE_PASSWORD'];
  return (
    fromFiles(options.sourcePasswordFile, options.sourceTokenFile) ??
    (password ? { user, password } : fromFiles(known.passwordFile, known.tokenFile)) ?? { user }
  );
}

/** Null: the options don't ask for TLS. */
export function sourceTlsOf({
  sourceTls,
  sourceTlsCa,
  sourceTlsCert,
  sourceTlsKey,
}: SourceOptions): TlsFiles | null {
  const files = { tlsCa: sourceTlsCa, tlsCert: sourceTlsCert, tlsKey: sourceTlsKey };
  return tlsFilesOf({ ...(files as object), tls: sourceTls === true });
}

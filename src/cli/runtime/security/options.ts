/** The options by which a command encrypts what it sends to nodes, and logs in. None takes a secret: others can read command lines. */
import { Option, type Command } from 'commander';
import type { TlsFiles } from '../cli-deps.js';

export interface TlsOptions {
  readonly tls?: boolean;
  readonly tlsCa?: string;
  readonly tlsCert?: string;
  readonly tlsKey?: string;
}

export function withTlsOptions(command: Command): Command {
  return command
    .option('--tls', 'encrypt, and trust the CAs of this machine')
    .addOption(new Option('--tls-ca <FILE>', 'encrypt, and trust the CA in this file').env('QUORATE_TLS_CA'))
    .addOption(
      new Option('--tls-cert <FILE>', 'certificate to show, where nodes ask for one').env('QUORATE_TLS_CERT'),
    )
    .addOption(new Option('--tls-key <FILE>', 'its key').env('QUORATE_TLS_KEY'));
}

/** Null: nothing is to be encrypted. */
export function tlsFilesOf({ tls, tlsCa: ca, tlsCert: cert, tlsKey: key }: TlsOptions): TlsFiles | null {
  return tls === true || ca !== undefined || cert !== undefined ? { ca, cert, key } : null;
}

export interface LoginFlags {
  readonly user?: string | undefined;
  readonly passwordFile?: string | undefined;
  readonly tokenFile?: string | undefined;
}

export function withLoginOptions(command: Command): Command {
  return command
    .addOption(
      new Option(
        '--user <NAME>',
        'log in; asks for the password, unless a file or QUORATE_PASSWORD has it',
      ).env('QUORATE_USER'),
    )
    .addOption(new Option('--password-file <FILE>', 'file with the password').env('QUORATE_PASSWORD_FILE'))
    .addOption(
      new Option('--token-file <FILE>', 'log in with the token in this file, or in QUORATE_TOKEN').env(
        'QUORATE_TOKEN_FILE',
      ),
    );
}

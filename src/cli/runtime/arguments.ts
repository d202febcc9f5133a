/**
 * Argument parsers, and the TLS and login options. A parser returns the value, or throws an error that describes what
 * was expected. No option takes a secret, because other users can read command lines.
 */
import { InvalidArgumentError, Option, type Command } from 'commander';
import { parseDurationMs } from '../../foundation/base/units/index.js';
import { isAddress } from '../../foundation/base/addresses/index.js';
import type { TlsFiles } from './cli-deps.js';

/** A whole number from `min` to `max`. */
export function countBetween(min: number, max: number): (text: string) => number {
  return (text) => {
    const value = /^\d+$/.test(text) ? Number(text) : NaN;
    if (!(value >= min && value <= max)) {
      throw new InvalidArgumentError(`Expected a whole number from ${min} to ${max}.`);
    }
    return value;
  };
}

/** The id of a node, replica or plan. The cluster checks whether it exists. */
export const idNumber = countBetween(1, 0xffff_ffff);

/** A duration such as `500ms`, `30s` or `2m`. A bare number means seconds. */
export function durationMs(text: string): number {
  const ms = parseDurationMs(text, 1000);
  if (ms === null) throw new InvalidArgumentError('Expected a duration such as 500ms, 30s or 2m.');
  return ms;
}

/** Parses one or more comma-separated addresses. */
export function endpoints(text: string): string[] {
  const addresses = text.split(',');
  const isEndpoint = (address: string): boolean => isAddress(address) && !address.endsWith(':0');
  if (addresses.every(isEndpoint)) return addresses;
  throw new InvalidArgumentError(
    'Expected HOST:PORT, such as 127.0.0.1:7600, or a comma-separated list of them.',
  );
}

/** Parses one or more comma-separated host names or IP addresses, and returns them in lowercase. */
export function hosts(text: string): string[] {
  const names = text.split(',').map((name) => name.replace(/^\[(.*)\]$/, '$1').toLowerCase());
  if (names.every((name) => /^[\w.-]+$/.test(name) || /^[\da-f]*:[\da-f]*:[\da-f:.]*$/.test(name)))
    return names;
  throw new InvalidArgumentError('Expected hosts without ports, such as 10.0.0.1,10.0.0.2.');
}

export interface TlsOptions {
  readonly tls?: boolean;
  readonly tlsCa?: string;
  readonly tlsCert?: string;
  readonly tlsKey?: string;
}

export function withTlsOptions(command: Command): Command {
  return command
    .option('--tls', 'connect with TLS, trusting the system CAs')
    .addOption(
      new Option('--tls-ca <FILE>', 'connect with TLS, trusting the CA in this file').env('QUORATE_TLS_CA'),
    )
    .addOption(
      new Option('--tls-cert <FILE>', 'client certificate, if the nodes require one').env('QUORATE_TLS_CERT'),
    )
    .addOption(new Option('--tls-key <FILE>', 'private key for --tls-cert').env('QUORATE_TLS_KEY'));
}

/** The TLS files that the options name. Null if the options don't ask for TLS. */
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
        'log in as this user; prompts for the password unless it is in a file or QUORATE_PASSWORD',
      ).env('QUORATE_USER'),
    )
    .addOption(new Option('--password-file <FILE>', 'file with the password').env('QUORATE_PASSWORD_FILE'))
    .addOption(
      new Option('--token-file <FILE>', 'log in with the token in this file; or set QUORATE_TOKEN').env(
        'QUORATE_TOKEN_FILE',
      ),
    );
}

/** Collects the values of an option that may be repeated. */
export function repeated(value: string, earlier: readonly string[] = []): string[] {
  return [...earlier, value];
}

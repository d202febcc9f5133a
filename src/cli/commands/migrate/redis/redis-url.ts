/** Reads the address of a Redis server, and the options that say how to log in to it. */
import { readFileSync } from 'node:fs';
import type { ConnectionOptions } from 'node:tls';

import type { LoginOptions } from '../../../../ports/index.js';
import { usageError } from '../../keys/with-cache.js';
import { sourceLoginOf, sourceTlsOf, type SourceOptions } from '../source-options.js';

const FORM = 'write it as redis://[USER@]HOST[:PORT][/DATABASE]';

export interface RedisUrl {
  /** HOST:PORT. */
  readonly address: string;
  readonly database: number | undefined;
  readonly login: LoginOptions;
  /** Null: nothing is encrypted. */
  readonly tls: ConnectionOptions | null;
}

export function isRedisUrl(text: string): boolean {
  return /^(redis|valkey)s?:\/\//i.test(text);
}

/** Throws INVALID_ARGUMENT, without the text: it may have a password. */
export function readRedisUrl(text: string, options: SourceOptions): RedisUrl {
  const url = URL.canParse(text) ? new URL(text) : null;
  if (url === null || url.hostname === '' || url.search !== '' || !/^\/?\d{0,9}$/.test(url.pathname))
    throw usageError('the address of the source is not valid', FORM);
  if (url.password !== '') {
    throw usageError(
      'the address has a password, and others can read command lines',
      'give it by --source-password-file FILE, or in QUORATE_SOURCE_PASSWORD',
    );
  }
  const files = sourceTlsOf(options) ?? (/^(redis|valkey)s:/.test(url.protocol) ? {} : null);
  return {
    address: `${url.hostname}:${url.port || 6379}`,
    database: url.pathname.length > 1 ? Number(url.pathname.slice(1)) : undefined,
    login: sourceLoginOf(options, { user: userOf(url) }),
    tls: files && { ca: contentOf(files.ca), cert: contentOf(files.cert), key: contentOf(files.key) },
  };
}

function userOf({ username }: URL): string | undefined {
  try {
    return decodeURIComponent(username) || undefined;
  } catch {
    throw usageError('the user in the address of the source is not valid', 'write % as %25');
  }
}

function contentOf(file: string | undefined): Buffer | undefined {
  try {
    return file === undefined ? undefined : readFileSync(file);
  } catch (error) {
    throw usageError(`${file} cannot be read: ${String(error)}`, 'name a file in PEM');
  }
}

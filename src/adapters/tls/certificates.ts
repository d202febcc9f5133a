/**
 * The certificate, key and CAs that one or more listeners use, and what replaces them when their files change. New connections
 * use the new ones; open connections stay as they are. If the new files can't be used, the old ones stay in force.
 */
import { constants } from 'node:crypto';
import { createSecureContext, type SecureContext } from 'node:tls';
import { QuorateError } from '../../base/index.js';
import {
  nameOf,
  readCertificateFiles,
  type CertificateFiles,
  type LoadedFiles,
} from './certificate-files.js';

/** Returns why the files can't be used; null if they can. */
export type CertificateCheck = (files: LoadedFiles) => string | null;

interface Usable {
  readonly loaded: LoadedFiles;
  readonly context: SecureContext;
}

export class Certificates {
  loaded: LoadedFiles;
  context: SecureContext;
  /** Why the files on disk are not in force; empty: they are. */
  problems: readonly string[] = [];
  private readonly checks: CertificateCheck[] = [];
  private readonly listeners = new Set<() => void>();

  /** Throws INVALID_ARGUMENT with all problems if the files can't be used. */
  constructor(
    readonly files: CertificateFiles,
    private readonly wallMs: () => number,
  ) {
    const read = this.read();
    if (!('loaded' in read)) throw new QuorateError('INVALID_ARGUMENT', read.join('; '));
    this.loaded = read.loaded;
    this.context = read.context;
  }

  /** Files have to pass this check from now on. Throws INVALID_ARGUMENT if those in force don't. */
  addCheck(check: CertificateCheck): void {
    const problem = check(this.loaded);
    if (problem !== null) throw new QuorateError('INVALID_ARGUMENT', problem);
    this.checks.push(check);
  }

  /** Returns whether other content is in force now. */
  reload(): boolean {
    const read = this.read();
    this.problems = 'loaded' in read ? [] : read;
    if (!('loaded' in read)) return false;
    const { cert, key, ca } = this.loaded;
    if (read.loaded.cert === cert && read.loaded.key === key && read.loaded.ca === ca) return false;
    this.context = read.context;
    this.loaded = read.loaded;
    for (const listener of this.listeners) listener();
    return true;
  }

  /** Calls back after each change, until the returned function is called. */
  onChange(listener: () => void): () => void {
    this.listeners.add(listener);
    return () => void this.listeners.delete(listener);
  }

  /** When the certificate, or an earlier one on the way to its CA, expires; Infinity without one. */
  get expiresMs(): number {
    return Math.min(...this.loaded.chain.map(({ validTo }) => Date.parse(validTo)));
  }

  /** Returns the problems if the files can't be used. */
  private read(): Usable | readonly string[] {
    const read = readCertificateFiles(this.files, this.wallMs());
    if (!read.ok) return read.problems;
    const problems = new Set(this.checks.flatMap((check) => check(read.files) ?? []));
    if (problems.size > 0) return [...problems];
    try {
      return { loaded: read.files, context: createSecureContext(tlsFilesOf(read.files)) };
    } catch (error) {
      const name = nameOf(this.files.cert, 'the certificate');
      return [`OpenSSL refuses ${name} (${(error as Error).message}): make a new one with \`quorate cert\``];
    }
  }
}

export interface TlsFiles {
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
  readonly ca?: string | undefined;
}

/** As `node:tls` takes them. */
export function tlsFilesOf({ cert, key, ca }: LoadedFiles): {
  readonly cert?: string;
  readonly key?: string;
  readonly ca?: string;
  readonly minVersion: 'TLSv1.2';
  readonly secureOptions: number;
} {
  return {
    ...(cert === '' ? {} : { cert, key }),
    ...(ca === '' ? {} : { ca }),
    minVersion: 'TLSv1.2',
    // In a second handshake a client could show any certificate, and Node.js would still call the connection `authorized`.
    secureOptions: constants.SSL_OP_NO_RENEGOTIATION,
  };
}

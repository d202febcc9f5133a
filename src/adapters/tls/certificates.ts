/**
 * The certificate, key and CAs that one or more listeners use, and what replaces them when their files change. New connections
 * use the new ones; open connections stay as they are. If the new files can't be used, the old ones stay in force.
 */
import { constants } from 'node:crypto';
import { createSecureContext, type SecureContext } from 'node:tls';
import { QuorateError } from '../../base/index.js';
import { readCertificateFiles, type CertificateFiles, type LoadedFiles } from './certificate-files.js';

export class Certificates {
  loaded: LoadedFiles;
  context: SecureContext;
  /** Why the files on disk are not in force; empty: they are. */
  problems: readonly string[] = [];
  private readonly listeners = new Set<() => void>();

  /** Throws INVALID_ARGUMENT with all problems if the files can't be used. */
  constructor(
    readonly files: CertificateFiles,
    private readonly wallMs: () => number,
  ) {
    const read = readCertificateFiles(files, wallMs());
    if (!read.ok) throw new QuorateError('INVALID_ARGUMENT', read.problems.join('; '));
    this.loaded = read.files;
    this.context = contextOf(read.files);
  }

  /** Returns whether other content is in force now. */
  reload(): boolean {
    const read = readCertificateFiles(this.files, this.wallMs());
    this.problems = read.ok ? [] : read.problems;
    if (!read.ok) return false;
    const { cert, key, ca } = this.loaded;
    if (read.files.cert === cert && read.files.key === key && read.files.ca === ca) return false;
    this.context = contextOf(read.files);
    this.loaded = read.files;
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
}

export interface TlsFiles {
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
  readonly ca?: string | undefined;
}

function contextOf(files: LoadedFiles): SecureContext {
  return createSecureContext(tlsFilesOf(files));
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

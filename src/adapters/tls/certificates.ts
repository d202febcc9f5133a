/**
 * The certificate, key and CAs that one or more listeners use, reloaded when their files change. New connections use
 * the new certificates, and open connections are unaffected. If the new files are unusable, the old ones stay in use.
 */
import { constants } from 'node:crypto';
import { stat } from 'node:fs/promises';
import { createSecureContext, type SecureContext } from 'node:tls';
import { QuorateError } from '../../foundation/base/index.js';
import {
  expiryMsOf,
  isPem,
  isRoot,
  nameOf,
  readCertificateFiles,
  type CertificateFiles,
  type LoadedFiles,
} from './certificate-files.js';

/** Returns the reason the files are unusable, or null. */
export type CertificateCheck = (files: LoadedFiles) => string | null;

/** Resolves to the reason a handshake with the files fails, or null if it succeeds. */
export type HandshakeTest = (files: LoadedFiles) => Promise<string | null>;

interface Usable {
  readonly loaded: LoadedFiles;
  readonly context: SecureContext;
}

export class Certificates {
  loaded: LoadedFiles;
  context: SecureContext;
  /** Why the files on disk aren't in use. Empty if they are. */
  problems: readonly string[] = [];
  private readonly checks: CertificateCheck[] = [];
  private readonly handshakes: HandshakeTest[] = [];
  private reloadCount = 0;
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

  /** Requires files to pass this check from now on. Throws INVALID_ARGUMENT if the current files don't. */
  addCheck(check: CertificateCheck): void {
    const problem = check(this.loaded);
    if (problem !== null) throw new QuorateError('INVALID_ARGUMENT', problem);
    this.checks.push(check);
  }

  /**
   * Adds a trial TLS handshake that must succeed before reloaded files are used. To try it with the current files, call
   * `testHandshakes`.
   */
  addHandshake(test: HandshakeTest): void {
    this.handshakes.push(test);
  }

  /** Resolves to the problems, which are empty if every handshake succeeds. */
  async testHandshakes(loaded = this.loaded): Promise<string[]> {
    for (const test of this.handshakes) {
      const problem = await test(loaded);
      if (problem !== null) return [problem];
    }
    return [];
  }

  /**
   * Reads the files again, and resolves to whether new certificates are now in use. If there are no handshakes to test,
   * the change takes effect synchronously.
   */
  async reload(): Promise<boolean> {
    const count = ++this.reloadCount;
    let read = this.read();
    if ('loaded' in read && this.handshakes.length > 0) {
      const problems = await this.testHandshakes(read.loaded);
      // A later call has read newer files.
      if (count !== this.reloadCount) return false;
      if (problems.length > 0) read = problems;
    }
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

  /**
   * When handshakes will start to fail because the certificate, an intermediate or the root expires. Infinity if there
   * are no certificates.
   */
  get expiresMs(): number {
    const { path, authorities } = this.loaded;
    const ownMs = expiryMsOf(path.certificates);
    if (path.isTrusted || authorities.length === 0) return ownMs;
    // This process's own certificate doesn't chain to a root in the CA file, so that file is only used to verify the
    // other side. Verification works until the last root in the file expires.
    return Math.min(ownMs, Math.max(...authorities.filter(isRoot).map((root) => expiryMsOf([root]))));
  }

  /** Reads and checks the files. Returns their problems instead if they can't be used. */
  private read(): Usable | readonly string[] {
    const read = readCertificateFiles(this.files, this.wallMs());
    if (!read.ok) return read.problems;
    const problems = new Set(this.checks.flatMap((check) => check(read.files) ?? []));
    if (problems.size > 0) return [...problems];
    try {
      return { loaded: read.files, context: createSecureContext(tlsFilesOf(read.files)) };
    } catch (error) {
      const name = nameOf(this.files.cert, 'the certificate');
      return [
        `OpenSSL rejected ${name} (${(error as Error).message}); create a new one with \`quorate cert\``,
      ];
    }
  }
}

export interface TlsFiles {
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
  readonly ca?: string | undefined;
}

/** The files as `node:tls` options. */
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
    // Disable renegotiation. It would let a client present any certificate, and Node.js would still report the
    // connection as `authorized`.
    secureOptions: constants.SSL_OP_NO_RENEGOTIATION,
  };
}

const POLL_EVERY_MS = 5_000;

export interface CertificateWatch {
  /** Reloads all files, whether or not they have changed. */
  reload(): void;
  stop(): void;
}

/**
 * Polls the certificate files every few seconds, and reloads them when they change. File system events would miss some
 * changes, such as those on network disks, or when a directory is swapped through a symlink, as Kubernetes does.
 *
 * A certificate and its key are two files, and a poll may happen when only one has been replaced. So the files are
 * reloaded only after two polls in a row find them the same. Rejected files are retried at every poll, because a
 * certificate that isn't valid yet becomes valid without changing.
 *
 * `onReload` is called when files were loaded or failed to load (see `certificates.problems`).
 */
export function watchCertificates(
  all: readonly Certificates[],
  onReload: (certificates: Certificates, hasChanged: boolean) => void = () => undefined,
  everyMs = POLL_EVERY_MS,
): CertificateWatch {
  const load = async (certificates: Certificates, isRetry = false): Promise<void> => {
    const before = certificates.problems.join();
    const hasChanged = await certificates.reload();
    if (!isRetry || certificates.problems.join() !== before) onReload(certificates, hasChanged);
  };
  const pollers = all.map((certificates) =>
    createPoller(certificates, (isRetry) => load(certificates, isRetry)),
  );
  const timer = setInterval(() => pollers.forEach((poll) => void poll()), everyMs);
  timer.unref();
  return {
    reload: () => all.forEach((certificates) => void load(certificates)),
    stop: () => clearInterval(timer),
  };
}

function createPoller(
  certificates: Certificates,
  load: (isRetry: boolean) => Promise<void>,
): () => Promise<void> {
  // The files may have changed before the first poll, so they are always reloaded once.
  let inForce: string | null = null;
  let before: string | null = null;
  return async () => {
    const now = await stateOf(certificates);
    const isStable = now === before;
    before = now;
    const isRetry = now === inForce;
    if (!isStable || (isRetry && certificates.problems.length === 0)) return;
    inForce = now;
    await load(isRetry);
  };
}

async function stateOf({ files }: Certificates): Promise<string> {
  const paths = [files.cert, files.key, files.ca].filter((file) => file !== '' && !isPem(file));
  const states = await Promise.all(
    paths.map((file) =>
      stat(file).then(
        // Unlike the modification time, `ctimeMs` also changes with the owner and the permissions.
        ({ ctimeMs, size, ino }) => `${ctimeMs} ${size} ${ino}`,
        () => 'missing',
      ),
    ),
  );
  return states.join();
}

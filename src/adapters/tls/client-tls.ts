/** TLS of the command line and the SDK: certificates from files or texts, and what uses them. */
import { get } from 'node:https';
import type { ChannelCredentials } from '@grpc/grpc-js';
import { watchCertificates } from './certificate-watch.js';
import { Certificates, tlsFilesOf, type TlsFiles } from './certificates.js';
import { createChannelCredentials } from './channel-credentials.js';

export interface ClientCredentials {
  readonly credentials: ChannelCredentials;
  /** Looks from now on whether the files change, until the returned function is called. */
  watch(): () => void;
  /** Why nodes refuse this client's own certificate, which a failed handshake doesn't say; empty if no reason is known. */
  problem(): string;
}

/**
 * For a client that stays connected: changed files are used for new connections. They are also read after a failed handshake, so
 * that the next attempt succeeds. Throws INVALID_ARGUMENT if the files can't be
 * used.
 */
export function createClientCredentials(files: TlsFiles): ClientCredentials {
  const certificates = loadClientCertificates(files);
  return {
    credentials: createChannelCredentials(certificates, () => void certificates.reload()),
    watch: () => watchCertificates([certificates]).stop,
    problem: () =>
      certificates.expiresMs < Date.now()
        ? `this client's certificate expired at ${new Date(certificates.expiresMs).toISOString()}`
        : '',
  };
}

/** Throws INVALID_ARGUMENT if the files can't be used. */
export function loadClientCertificates({ cert = '', key = '', ca = '' }: TlsFiles): Certificates {
  return new Certificates({ cert, key, ca }, Date.now);
}

/** Reads a page of a node's HTTP listener; null: there was no answer with status 200 in time. */
export function readEncryptedPage(
  certificates: Certificates,
  url: string,
  headers: Readonly<Record<string, string>>,
  timeoutMs: number,
): Promise<string | null> {
  return new Promise((resolve) => {
    const request = get(
      url,
      { ...tlsFilesOf(certificates.loaded), headers, agent: false, timeout: timeoutMs },
      (answer) => {
        const parts: Buffer[] = [];
        answer.on('data', (part: Buffer) => parts.push(part));
        answer.on('end', () =>
          resolve(answer.statusCode === 200 ? Buffer.concat(parts).toString('utf8') : null),
        );
      },
    );
    request.on('timeout', () => request.destroy());
    request.on('error', () => resolve(null));
  });
}

/** How calls are encrypted. */
export interface CallTls {
  readonly credentials: ChannelCredentials;
  /** A node that does not speak TLS is called without it. */
  readonly isOptional: boolean;
}

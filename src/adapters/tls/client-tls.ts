/** TLS of the command line and the SDK: certificates from files or texts, and what uses them. */
import { ChannelCredentials, credentials, type CallCredentials, type experimental } from '@grpc/grpc-js';
import { get } from 'node:https';
import { isIP, type Socket } from 'node:net';
import { connect } from 'node:tls';
import { parseAddress, type HostPort } from '../tcp/address.js';
import { Certificates, tlsFilesOf, watchCertificates, type TlsFiles } from './certificates.js';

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

// TLS for clients over gRPC. Each new connection uses the certificates that are in force then.
//
// The gRPC library has credentials of its own, which read their certificates once, and send the name of the server even where
// that is an IP address. So this class fills in what the library leaves abstract.

type Target = Parameters<ChannelCredentials['_createSecureConnector']>[0];

/** `onFailure`: a handshake failed, perhaps since the certificates are out of date. */
export function createChannelCredentials(
  certificates: Certificates,
  onFailure: () => void = () => undefined,
): ChannelCredentials {
  return new TlsChannelCredentials(certificates, onFailure);
}

class TlsChannelCredentials extends ChannelCredentials {
  constructor(
    private readonly certificates: Certificates,
    private readonly onFailure: () => void,
  ) {
    super();
  }

  _isSecure(): boolean {
    return true;
  }

  _equals(other: ChannelCredentials): boolean {
    return other === this;
  }

  _createSecureConnector(
    target: Target,
    _options: unknown,
    callCredentials: CallCredentials = credentials.createEmpty(),
  ): experimental.SecureConnector {
    const address = parseAddress(target.path);
    return {
      connect: (socket) => this.encrypt(socket, address),
      waitForReady: () => Promise.resolve(),
      getCallCredentials: () => callCredentials,
      destroy: () => undefined,
    };
  }

  private encrypt(socket: Socket, { host }: HostPort): Promise<experimental.SecureConnectResult> {
    return new Promise((resolve, reject) => {
      const encrypted = connect({
        socket,
        host,
        ...serverNameOf(host),
        secureContext: this.certificates.context,
        ALPNProtocols: ['h2'],
      });
      const failed = (error: Error): void => {
        this.onFailure();
        reject(error);
      };
      encrypted.once('error', failed);
      encrypted.once('secureConnect', () => {
        encrypted.off('error', failed);
        resolve({ socket: encrypted, secure: true });
      });
    });
  }
}

/** The name that a client asks for. TLS has no place for IP addresses there. */
export function serverNameOf(host: string): { readonly servername?: string } {
  return isIP(host) === 0 ? { servername: host } : {};
}

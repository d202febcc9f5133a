/** TLS for the CLI and the SDK: certificates from files or strings, and the clients that use them. */
import { ChannelCredentials, credentials, type CallCredentials, type experimental } from '@grpc/grpc-js';
import { isIP, type Socket } from 'node:net';
import { checkServerIdentity, connect } from 'node:tls';
import { parseAddress, type HostPort } from '../tcp/address.js';
import { Certificates, watchCertificates, type TlsFiles } from './certificates.js';

export interface ClientCredentials {
  readonly credentials: ChannelCredentials;
  /** Watches the files for changes until the returned function is called. */
  watch(): () => void;
  /**
   * Why nodes reject this client's certificate, which a failed handshake doesn't reveal. Empty if no reason is known.
   */
  problem(): string;
}

/**
 * Credentials for a long-lived client. New connections use the latest files. The files are also reloaded after a failed
 * handshake, so that the next attempt can succeed. Throws INVALID_ARGUMENT if the files can't be used.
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

/** How calls are encrypted. */
export interface CallTls {
  readonly credentials: ChannelCredentials;
  /** Fall back to plaintext for a node that doesn't use TLS. */
  readonly isOptional: boolean;
}

// TLS for gRPC clients. Each new connection uses the current certificates.
//
// The gRPC library's own credentials read their certificates only once, and send the server name even if it is an IP
// address. `TlsChannelCredentials` therefore implements the library's abstract methods itself.

type Target = Parameters<ChannelCredentials['_createSecureConnector']>[0];

/** `onFailure` is called when a handshake fails, possibly because the certificates are out of date. */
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
        // Node.js has already checked the host name. Bun skips that check when it encrypts an existing socket.
        const mismatch = checkServerIdentity(host, encrypted.getPeerCertificate());
        if (mismatch !== undefined) return void encrypted.destroy(mismatch);
        encrypted.off('error', failed);
        resolve({ socket: encrypted, secure: true });
      });
    });
  }
}

/** The server name (SNI) that a client sends. TLS doesn't allow IP addresses there. */
export function serverNameOf(host: string): { readonly servername?: string } {
  return isIP(host) === 0 ? { servername: host } : {};
}

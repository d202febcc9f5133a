/**
 * The server side of TLS for one listener. It takes each accepted TCP connection, and passes it on once the handshake
 * has finished.
 *
 * A connection that doesn't start with a TLS handshake normally gets an error in the listener's protocol. There are two
 * exceptions. While the cluster is migrating to TLS (`isOptional`), it is served in plaintext. With `hasHealthCheck`, a
 * plaintext connection from this machine may make health checks.
 *
 * Invariant: a connection is closed if its first byte, or its TLS handshake, takes longer than `HANDSHAKE_MS`
 * (`NODE_HANDSHAKE_MS` on the peer port). A rejected connection is closed within `HANDSHAKE_MS`.
 */
import type { Socket } from 'node:net';
import { createServer, type TLSSocket } from 'node:tls';
import type { MetricsRegistry } from '../../foundation/base/index.js';
import type { Logger } from '../../foundation/ports/index.js';
import { isLoopback } from '../../foundation/settings/index.js';
import { peekFirstBytes } from '../tcp/listen.js';
import { isNodeCertificate } from './certificate-files.js';
import { tlsFilesOf, type Certificates } from './certificates.js';

const HANDSHAKE_MS = 10_000;
/** The shorter handshake timeout on the peer port. The dialing node gives up and retries after this time. */
const NODE_HANDSHAKE_MS = 2_000;
/** The first byte of a TLS connection, which is the handshake record type. */
const HANDSHAKE_RECORD = 0x16;
const WARN_EVERY_MS = 60_000;
/** The response to an HTTP client that doesn't use TLS. */
export const TLS_ONLY = 'this port requires TLS: use https://\n';
const UNTRUSTED = "isn't signed by a trusted CA";
/** Keyed by OpenSSL error code. */
const CERTIFICATE_PROBLEMS: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: 'has expired',
  DEPTH_ZERO_SELF_SIGNED_CERT: `is self-signed and ${UNTRUSTED}`,
  SELF_SIGNED_CERT_IN_CHAIN: UNTRUSTED,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNTRUSTED,
};

export interface TlsAcceptorOptions {
  /** The listener's name, for logs and metrics. */
  readonly listener: string;
  readonly certificates: Certificates;
  /** Plaintext connections are served too. */
  readonly isOptional: boolean;
  readonly clientAuth: 'none' | 'request' | 'require';
  /** The ALPN protocols that clients may request. */
  readonly protocols?: readonly string[];
  /** Only other nodes may connect. */
  readonly isForNodes?: boolean;
  /** The error sent to a plaintext client, in the listener's protocol. */
  readonly rejection?: string;
  /** Plaintext connections from this machine are allowed for health checks, which have no certificate. */
  readonly hasHealthCheck?: boolean;
  readonly metrics: MetricsRegistry;
  readonly logger: Logger;
}

type Serve = (socket: Socket, isForHealthChecks?: boolean) => void;

export class TlsAcceptor {
  private warnedAtMs = -Infinity;

  constructor(private readonly options: TlsAcceptorOptions) {}

  /** Returns a function that takes accepted TCP connections. `serve` gets those that are allowed. */
  protect(serve: Serve): (socket: Socket) => void {
    const { certificates, clientAuth, protocols, isForNodes } = this.options;
    const handshakeMs = isForNodes === true ? NODE_HANDSHAKE_MS : HANDSHAKE_MS;
    const server = createServer({
      ...tlsFilesOf(certificates.loaded),
      requestCert: clientAuth !== 'none',
      // With `true`, Node.js would close a rejected connection silently. `problemOf` checks the certificate instead, so
      // that the reason is logged.
      rejectUnauthorized: false,
      handshakeTimeout: handshakeMs,
      ...(protocols === undefined ? {} : { ALPNProtocols: [...protocols] }),
    });
    // The new context has new ticket keys, so TLS sessions from the old certificates aren't resumed.
    certificates.onChange(() => server.setSecureContext(tlsFilesOf(certificates.loaded)));
    server.on('secureConnection', (socket) => {
      socket.on('error', () => undefined); // 'close' follows
      const problem = this.problemOf(socket);
      if (problem === null) {
        this.count('encrypted');
        serve(socket);
      } else {
        this.reject(socket, problem);
        socket.destroy();
      }
    });
    server.on('tlsClientError', (error, socket) => {
      this.reject(socket, error.message);
      socket.destroy();
    });
    return (socket) =>
      peekFirstBytes(socket, 1, handshakeMs, (bytes) => {
        if (bytes?.[0] === HANDSHAKE_RECORD) server.emit('connection', socket);
        else if (bytes === null) socket.destroy();
        else this.acceptPlain(socket, serve);
      });
  }

  private acceptPlain(socket: Socket, serve: Serve): void {
    const { isOptional, rejection, hasHealthCheck } = this.options;
    if (isOptional) {
      this.count('plain');
      serve(socket);
      return;
    }
    if (hasHealthCheck === true && isFromThisMachine(socket)) return serve(socket, true);
    this.reject(socket, "it doesn't use TLS");
    if (rejection === undefined) socket.destroy();
    else {
      // Drain the input, because closing a socket with unread bytes would discard the error message.
      socket.resume();
      socket.end(rejection);
      // `socket.setTimeout` would restart whenever the client sends more bytes.
      const timer = setTimeout(() => socket.destroy(), HANDSHAKE_MS).unref();
      socket.once('close', () => clearTimeout(timer));
    }
  }

  /** Why a client whose handshake succeeded isn't allowed to connect, or null if it is. */
  private problemOf(socket: TLSSocket): string | null {
    const { clientAuth, isForNodes } = this.options;
    if (clientAuth === 'none') return null;
    const certificate = socket.getPeerX509Certificate();
    if (certificate === undefined) return clientAuth === 'require' ? "it didn't present a certificate" : null;
    if (!socket.authorized) {
      const code = String(socket.authorizationError);
      return `its certificate ${CERTIFICATE_PROBLEMS[code] ?? `is not valid: ${code}`}`;
    }
    if (isForNodes !== true || isNodeCertificate(certificate)) return null;
    return 'its certificate is for clients, not for nodes';
  }

  private count(kind: 'encrypted' | 'plain'): void {
    const { metrics, listener } = this.options;
    metrics
      .counter('tls_connections_total', 'Connections accepted by TLS listeners', {
        listener,
        kind,
      })
      .inc();
  }

  private reject(socket: Socket, why: string): void {
    const { metrics, listener, logger } = this.options;
    metrics.counter('tls_rejected_total', 'Connections rejected by TLS listeners', { listener }).inc();
    const nowMs = performance.now();
    if (nowMs - this.warnedAtMs < WARN_EVERY_MS) return;
    this.warnedAtMs = nowMs;
    logger.warn('a connection was rejected', { listener, from: socket.remoteAddress, why });
  }
}

function isFromThisMachine({ remoteAddress, localAddress }: Socket): boolean {
  if (remoteAddress === undefined) return false;
  return remoteAddress === localAddress || isLoopback(remoteAddress.replace(/^::ffff:/, ''));
}

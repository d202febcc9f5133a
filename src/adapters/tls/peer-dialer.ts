/**
 * Opens connections to other nodes. With TLS, both sides are verified. The other node's certificate must be signed by
 * the CA and be valid for the host that was dialed.
 *
 * While a cluster is migrating to TLS (`isOptional`), some nodes don't use it yet. If a TLS connection closes before
 * its handshake finishes, the next attempt therefore uses plaintext. The attempt after that uses TLS again.
 */
import { connect as connectTcp, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import type { NameResolver } from '../dns/name-resolver.js';
import type { HostPort } from '../tcp/address.js';
import type { Certificates } from './certificates.js';
import { serverNameOf } from './client-tls.js';

export interface PeerTls {
  readonly certificates: Certificates;
  /** Also connect to nodes that don't use TLS. */
  readonly isOptional: boolean;
}

export interface Dialed {
  readonly socket: Socket;
  /**
   * Whether the socket uses TLS. If so, nothing may be sent before its `secureConnect` event, because the other side
   * isn't verified until then.
   */
  readonly isSecure: boolean;
}

/** The dialer for one link. */
export class PeerDialer {
  private isPlainNext = false;

  constructor(
    private readonly tls: PeerTls | null,
    private readonly names: NameResolver,
  ) {}

  dial({ host, port }: HostPort): Dialed {
    const { tls } = this;
    const { lookup } = this.names;
    if (tls === null || (tls.isOptional && this.isPlainNext)) {
      this.isPlainNext = false;
      return { socket: connectTcp({ host, port, lookup, noDelay: true }), isSecure: false };
    }
    const socket = connectTls({
      host,
      port,
      lookup,
      ...serverNameOf(host),
      secureContext: tls.certificates.context,
    });
    const retryPlain = (): void => void (this.isPlainNext = true);
    socket.once('close', retryPlain);
    socket.once('secureConnect', () => socket.off('close', retryPlain));
    return { socket, isSecure: true };
  }
}

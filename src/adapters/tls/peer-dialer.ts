/**
 * Opens connections to other nodes. With TLS both sides are checked: the other node's certificate must be from the CA, and valid
 * for the host at which it was called.
 *
 * While a cluster changes to TLS (`isOptional`), some nodes don't speak it yet. So after an attempt that ended before the
 * handshake was over, the next one is made without TLS, and the one after that with it again.
 */
import { connect as connectTcp, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import type { HostPort } from '../tcp/address.js';
import type { Certificates } from './certificates.js';
import { serverNameOf } from './client-tls.js';

export interface PeerTls {
  readonly certificates: Certificates;
  /** Nodes without TLS are called, too. */
  readonly isOptional: boolean;
}

export interface Dialled {
  readonly socket: Socket;
  /** Nothing may be sent before the socket's event `secureConnect`, since the other side is not checked before that. */
  readonly isSecure: boolean;
}

/** For one link. */
export class PeerDialer {
  private isPlainNext = false;

  constructor(private readonly tls: PeerTls | null) {}

  dial({ host, port }: HostPort): Dialled {
    const { tls } = this;
    if (tls === null || (tls.isOptional && this.isPlainNext)) {
      this.isPlainNext = false;
      return { socket: connectTcp({ host, port, noDelay: true }), isSecure: false };
    }
    const socket = connectTls({ host, port, ...serverNameOf(host), secureContext: tls.certificates.context });
    const retryPlain = (): void => void (this.isPlainNext = true);
    socket.once('close', retryPlain);
    socket.once('secureConnect', () => socket.off('close', retryPlain));
    return { socket, isSecure: true };
  }
}

/**
 * Runs the node handshake (handshake.ts) on sockets, before peer links or gRPC use them.
 *
 * Invariant: a handshake finishes within `HANDSHAKE_MS`, and its socket is closed unless the other side was accepted.
 */
import { isIP, type Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { EMPTY_BYTES } from '../../foundation/base/index.js';
import type { FetchedSecret, NodeCredentials } from '../../foundation/ports/index.js';
import { NameResolver } from '../dns/name-resolver.js';
import { parseAddress } from '../tcp/address.js';
import { PeerDialer, type PeerTls } from '../tls/peer-dialer.js';
import { NO_PROOF, type Handshake, type Outcome } from './handshake.js';
import { Keyring, type KeyringDeps } from './keyring.js';

const HANDSHAKE_MS = 2000;

/** Emitted on a socket that must not be used anymore. Unless a listener closes it gracefully, it is destroyed. */
export const REVOKED = 'revoked';

export class SocketAuthenticator extends Keyring {
  /** Dialers for fetching the cluster secret from a member node, keyed by that node's address. */
  private readonly dialers = new Map<string, PeerDialer>();
  /** The incoming connections whose other side has proven neither a key nor a certificate. */
  private readonly unproven = new Set<Socket>();

  constructor(
    deps: Omit<KeyringDeps, 'hasCertificate'>,
    private readonly tls: PeerTls | null,
    private readonly names = new NameResolver(),
  ) {
    super({ ...deps, hasCertificate: tls !== null });
  }

  override setCredentials(credentials: NodeCredentials): void {
    super.setCredentials(credentials);
    this.dialers.clear();
  }

  closeUnproven(): void {
    for (const socket of this.unproven) if (!socket.emit(REVOKED)) socket.destroy();
    this.unproven.clear();
  }

  fetchSecret(address: string, done: (fetched: FetchedSecret | null) => void): void {
    const dialer = this.dialers.get(address) ?? new PeerDialer(this.tls, this.names);
    this.dialers.set(address, dialer);
    const to = parseAddress(address);
    const { socket, isSecure } = dialer.dial(to);
    let fetched: FetchedSecret | null = null;
    socket.on('error', () => undefined); // 'close' follows
    socket.once('close', () => done(fetched));
    const limitTime = (): void => void socket.setTimeout(HANDSHAKE_MS, () => socket.destroy());
    // A lookup has its own time limit.
    if (isIP(to.host) === 0) socket.once('lookup', limitTime);
    else limitTime();
    socket.once(isSecure ? 'secureConnect' : 'connect', () =>
      run(socket, this.dialOn(socket, address, true), (outcome) => {
        if (outcome?.kind === 'fetched') fetched = outcome.fetched;
      }),
    );
  }

  /**
   * Authenticates an outgoing connection, after it has connected and TLS has been verified. `done` gets null on
   * success.
   */
  prove(socket: Socket, address: string, done: (problem: string | null) => void): void {
    run(socket, this.dialOn(socket, address, false), (outcome) => {
      if (outcome?.kind !== 'accepted')
        done(outcome?.kind === 'rejected' ? outcome.text : "it didn't finish the node handshake");
      else done(null);
    });
  }

  /** Authenticates an incoming connection that starts with an offer, the first message of the handshake. */
  check(socket: Socket, accepted: () => void): void {
    const handshake = this.listen(socket.remoteAddress ?? '', isCertified(socket), (bytes) =>
      socket.write(bytes),
    );
    run(socket, handshake, (outcome) => {
      if (outcome?.kind !== 'accepted') return;
      if (!outcome.hasKey && !isCertified(socket)) {
        this.unproven.add(socket);
        socket.once('close', () => this.unproven.delete(socket));
      }
      accepted();
    });
  }

  /** Closes an incoming connection that doesn't start with an offer. */
  rejectUnproven(socket: Socket): void {
    this.report('from', socket.remoteAddress ?? '', NO_PROOF);
    socket.destroy();
  }

  private dialOn(socket: Socket, address: string, isFetch: boolean): Handshake {
    return this.dial({ address, isFetch, isCertified: isCertified(socket) }, (bytes) => socket.write(bytes));
  }
}

/**
 * Whether the other side presented a node certificate. Any verified certificate counts, because TLS on the peer port
 * accepts only node certificates (tls/tls-acceptor.ts, tls/peer-dialer.ts).
 */
function isCertified(socket: Socket): boolean {
  return socket instanceof TLSSocket && socket.authorized;
}

/** `done` gets null if the connection closes first. Bytes that follow the handshake stay in the socket. */
function run(socket: Socket, handshake: Handshake, done: (outcome: Outcome | null) => void): void {
  let step = handshake.next(EMPTY_BYTES);
  const finish = (outcome: Outcome | null): void => {
    clearTimeout(timer);
    socket.off('readable', read).off('close', fail);
    if (outcome === null) socket.destroy();
    else if (outcome.kind !== 'accepted') socket.destroySoon();
    done(outcome);
  };
  const fail = (): void => finish(null);
  const read = (): void => {
    while (step.done !== true) {
      const bytes = socket.read(step.value) as Buffer | null;
      if (bytes === null) return;
      if (bytes.length < step.value) return fail();
      step = handshake.next(bytes);
    }
    finish(step.value);
  };
  const timer = setTimeout(fail, HANDSHAKE_MS).unref();
  socket.on('readable', read).once('close', fail);
  read();
}

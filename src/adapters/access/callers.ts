/** What listeners tell the node about a client's connection. */
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import type { Caller } from '../../ports/index.js';
import { formatAddress } from '../tcp/address.js';

export function callerOf(socket: Socket): Caller {
  return {
    address: formatAddress(socket.remoteAddress, socket.remotePort),
    subject: subjectOf(socket),
    onClose: (listener) => (socket.destroyed ? listener() : void socket.once('close', listener)),
  };
}

/** The subject of the client's certificate, such as `O=Shop,CN=alice`; empty unless the CA has issued it. */
export function subjectOf(socket: Socket): string {
  if (!(socket instanceof TLSSocket) || !socket.authorized) return '';
  // A certificate may have no subject, whatever its type says.
  return socket.getPeerX509Certificate()?.subject?.replaceAll('\n', ',') ?? '';
}

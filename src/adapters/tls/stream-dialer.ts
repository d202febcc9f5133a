/** Opens byte streams to nodes' Redis ports, with or without TLS. */
import { connect } from 'node:net';
import { connect as connectTls } from 'node:tls';
import type { ConnectStream } from '../../foundation/ports/index.js';
import type { NameResolver } from '../dns/name-resolver.js';
import { parseAddress } from '../tcp/address.js';
import { streamOver } from '../tcp/streams.js';
import type { Certificates } from './certificates.js';
import { serverNameOf } from './client-tls.js';

/** Keeps a blocked command's connection alive in firewalls, and finds out if it has been dropped. */
const KEEP_ALIVE_MS = 10_000;

/** Each connection uses the current certificates. */
export function createStreamDialer(
  certificates: Certificates | null,
  { lookup }: NameResolver,
): ConnectStream {
  return (address, handler) => {
    const to = { ...parseAddress(address), lookup };
    const socket =
      certificates === null
        ? connect(to)
        : connectTls({ ...to, ...serverNameOf(to.host), secureContext: certificates.context });
    socket.setNoDelay(true).setKeepAlive(true, KEEP_ALIVE_MS);
    socket.on('error', (error: NodeJS.ErrnoException) =>
      handler.onError(error.message.trim() || String(error.code)),
    );
    return streamOver(socket, handler);
  };
}

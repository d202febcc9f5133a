/**
 * Finds addresses on 127.0.0.1 for the listeners of a node, and keeps them for it while it is down.
 *
 * Port 0 would not do: a node advertises its addresses before it listens, and a port that the system has chosen may go to any
 * outgoing connection as soon as the node is killed. So the ports are above those that Linux chooses from, in blocks. A block
 * belongs to the process that listens on its first port.
 */
import { randomInt } from 'node:crypto';
import { createServer, type Server } from 'node:net';

import { QuorateError } from '../../base/index.js';
import { LISTENERS, type ListenerName } from '../../settings/index.js';

const HOST = '127.0.0.1';
const PORT_MIN = 61_000;
const BLOCK_PORTS = 1 + LISTENERS.length;
const BLOCKS = Math.floor((65_536 - PORT_MIN) / BLOCK_PORTS);

export interface ReservedAddresses {
  readonly addresses: Readonly<Record<ListenerName, string>>;
  release(): Promise<void>;
}

/** Rejects with UNAVAILABLE if no block is free. */
export async function reserveAddresses(): Promise<ReservedAddresses> {
  // Not always the same block: clients of its last owner may still be trying to connect.
  const firstBlock = randomInt(BLOCKS);
  for (let tried = 0; tried < BLOCKS; tried++) {
    const start = PORT_MIN + ((firstBlock + tried) % BLOCKS) * BLOCK_PORTS;
    const holder = await listenOn(start);
    if (holder === null) continue;
    const probes = await Promise.all(LISTENERS.map((_, i) => listenOn(start + 1 + i)));
    await Promise.all(probes.map(close));
    if (probes.includes(null)) {
      await close(holder);
      continue;
    }
    const at = (name: ListenerName): string => `${HOST}:${start + 1 + LISTENERS.indexOf(name)}`;
    return {
      addresses: { grpc: at('grpc'), peer: at('peer'), resp: at('resp'), http: at('http') },
      release: () => close(holder),
    };
  }
  throw new QuorateError(
    'UNAVAILABLE',
    `no ${BLOCK_PORTS} ports in a row are free at ${HOST} from ${PORT_MIN} on: close nodes that are not needed any more`,
  );
}

/** Resolves with null if the port is taken. */
function listenOn(port: number): Promise<Server | null> {
  const server = createServer((socket) => socket.destroy()).unref();
  return new Promise((resolve) => {
    server.on('error', () => resolve(null));
    // Workers of `node:cluster` would else share the port.
    server.listen({ host: HOST, port, exclusive: true }, () => resolve(server));
  });
}

function close(server: Server | null): Promise<void> {
  return new Promise((resolve) => (server === null ? resolve() : server.close(() => resolve())));
}

/**
 * Finds addresses on 127.0.0.1 for a node's listeners, and keeps them reserved while the node is down.
 *
 * Port 0 wouldn't work. A node advertises its addresses before it listens, and an ephemeral port can be reused by any
 * outgoing connection as soon as the node is killed. The ports are therefore allocated in blocks above Linux's
 * ephemeral range. A process reserves a block by listening on the block's first port. The node's listeners use the
 * remaining ports.
 */
import { randomInt } from 'node:crypto';
import { createServer, type Server } from 'node:net';

import { QuorateError } from '../../foundation/base/index.js';
import { LISTENERS, type ListenerName } from '../../foundation/settings/index.js';

const HOST = '127.0.0.1';
const PORT_MIN = 61_000;
const NAMES = [...LISTENERS, 'moved', 'sentinel'] as const;
const BLOCK_PORTS = 1 + NAMES.length;
const BLOCKS = Math.floor((65_536 - PORT_MIN) / BLOCK_PORTS);

export interface ReservedAddresses {
  /** The values of the listeners' settings. `resp` has a listener of each kind. */
  readonly addresses: Readonly<Record<ListenerName, string>>;
  release(): Promise<void>;
}

/** Rejects with UNAVAILABLE if no block is free. */
export async function reserveAddresses(): Promise<ReservedAddresses> {
  // Start at a random block, because clients of a block's previous owner may still be trying to connect.
  const firstBlock = randomInt(BLOCKS);
  for (let tried = 0; tried < BLOCKS; tried++) {
    const start = PORT_MIN + ((firstBlock + tried) % BLOCKS) * BLOCK_PORTS;
    const holder = await listenOn(start);
    if (holder === null) continue;
    const probes = await Promise.all(NAMES.map((_, i) => listenOn(start + 1 + i)));
    await Promise.all(probes.map(close));
    if (probes.includes(null)) {
      await close(holder);
      continue;
    }
    const at = (name: (typeof NAMES)[number]): string => `${HOST}:${start + 1 + NAMES.indexOf(name)}`;
    const resp = `${at('resp')} ${at('moved')},routing=moved ${at('sentinel')},routing=sentinel,auth=off`;
    return {
      addresses: { grpc: at('grpc'), peer: at('peer'), resp, http: at('http') },
      release: () => close(holder),
    };
  }
  throw new QuorateError(
    'UNAVAILABLE',
    `there are no ${BLOCK_PORTS} consecutive free ports on ${HOST} at or above ${PORT_MIN}; close nodes that you no longer need`,
  );
}

/** Resolves with null if the port is taken. */
function listenOn(port: number): Promise<Server | null> {
  const server = createServer((socket) => socket.destroy()).unref();
  return new Promise((resolve) => {
    server.on('error', () => resolve(null));
    // Without `exclusive`, `node:cluster` workers would share the port.
    server.listen({ host: HOST, port, exclusive: true }, () => resolve(server));
  });
}

function close(server: Server | null): Promise<void> {
  return new Promise((resolve) => (server === null ? resolve() : server.close(() => resolve())));
}

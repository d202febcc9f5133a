/**
 * Replaces port 0 in a server's addresses with free ports. The ports must be known up front, because a node advertises
 * its addresses before it listens on all of them.
 */
import { createServer, type Server } from 'node:net';
import type { NodeSettings } from '../../foundation/settings/index.js';
import { boundAddress, parseAddress } from './address.js';
import { listenOn } from './listen.js';

/** An address that can't be bound is left unchanged, so that the node reports the error when it listens. */
export async function withFreePorts(settings: NodeSettings): Promise<NodeSettings> {
  // All ports stay bound until the end, so that they are distinct.
  const servers: Server[] = [];
  const assign = async (address: string): Promise<string> => {
    const asked = parseAddress(address);
    if (asked.port !== 0) return address;
    const server = createServer((socket) => socket.destroy());
    const error = await new Promise((resolve) =>
      listenOn(server, { ...asked, backlog: 1 }, address, resolve),
    );
    if (error !== null) return address;
    servers.push(server);
    return boundAddress(asked, server.address());
  };
  const assigned = {
    ...settings,
    grpc: await assign(settings.grpc),
    peer: await assign(settings.peer),
    http: await assign(settings.http),
    resp: await Promise.all(
      settings.resp.map(async (listener) => ({ ...listener, address: await assign(listener.address) })),
    ),
  };
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  return assigned;
}

/** Listens at the addresses that the processes of a server share. It reads nothing from a connection. */
import { createServer, type Socket } from 'node:net';

import { parseAddress } from '../tcp/address.js';
import { listenOn } from '../tcp/listen.js';

const BACKLOG = 1024;

/** Resolves with the function that stops listening. Rejects as `listenOn` fails. `listener`: the place of the address. */
export async function listenShared(
  addresses: readonly string[],
  onConnection: (socket: Socket, listener: number) => void,
): Promise<() => void> {
  const servers = addresses.map((_, listener) =>
    createServer({ pauseOnConnect: true }, (socket) => {
      socket.on('error', () => undefined);
      onConnection(socket, listener);
    }),
  );
  for (const [i, server] of servers.entries()) {
    const address = addresses[i] as string;
    await new Promise<void>((resolve, reject) =>
      listenOn(server, { ...parseAddress(address), backlog: BACKLOG }, address, (error) =>
        error === null ? resolve() : reject(error),
      ),
    );
  }
  return () => servers.forEach((server) => server.close());
}

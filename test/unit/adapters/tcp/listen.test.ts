/** What all listeners do with a new connection. */
import { once } from 'node:events';
import { connect, createServer, Socket, type AddressInfo } from 'node:net';
import { expect, it, onTestFinished, vi } from 'vitest';

import { adoptConnection, listenOn } from '../../../../src/adapters/tcp/listen.js';

it('turns on TCP keep-alive for accepted connections, and for those that a supervisor passes on', async () => {
  const setKeepAlive = vi.spyOn(Socket.prototype, 'setKeepAlive');
  const server = createServer((socket) => socket.destroy());
  onTestFinished(() => {
    setKeepAlive.mockRestore();
    server.close();
  });
  await new Promise((resolve) =>
    listenOn(server, { host: '127.0.0.1', port: 0, backlog: 1 }, 'own', resolve),
  );
  connect((server.address() as AddressInfo).port, '127.0.0.1').on('error', () => undefined);
  const [accepted] = (await once(server, 'connection')) as [Socket];
  const adopted = new Socket();
  adoptConnection('own', adopted);
  for (const socket of [accepted, adopted])
    expect(setKeepAlive.mock.calls[setKeepAlive.mock.contexts.indexOf(socket)]).toEqual([true, 300_000]);
});

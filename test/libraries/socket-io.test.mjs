/** @socket.io/redis-adapter: a message that one server sends to a room reaches the clients of all servers. */
import { createAdapter, createShardedAdapter } from '@socket.io/redis-adapter';
import { createClient } from 'redis';
import { Server } from 'socket.io';
import { io as connect } from 'socket.io-client';
import { afterEach, expect, inject, it } from 'vitest';

const closing = [];
afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
});

/** A socket.io server whose messages go through the node, and one client of it. */
async function startServer({ url }, adapterOf) {
  const publisher = createClient({ url });
  const subscriber = publisher.duplicate();
  await Promise.all([publisher.connect(), subscriber.connect()]);
  const io = new Server({ adapter: adapterOf(publisher, subscriber) });
  io.on('connection', (socket) => socket.join('room'));
  io.listen(0);
  const socket = connect(`http://127.0.0.1:${io.httpServer.address().port}`, { transports: ['websocket'] });
  await new Promise((resolve) => socket.once('connect', resolve));
  closing.push(async () => {
    socket.disconnect();
    await io.close();
    await Promise.all([publisher.close(), subscriber.close()]);
  });
  return { io, socket };
}

it.each([
  ['messages', createAdapter],
  ['messages by shard', createShardedAdapter],
])('a room spans all servers: %s', async (_, adapterOf) => {
  const servers = await Promise.all(inject('nodes').map((node) => startServer(node, adapterOf)));
  await expect.poll(async () => (await servers[0].io.in('room').fetchSockets()).length).toBe(3);
  const heard = servers.map(({ socket }) => new Promise((resolve) => socket.once('hello', resolve)));
  servers[0].io.to('room').emit('hello', 'world');
  expect(await Promise.all(heard)).toEqual(['world', 'world', 'world']);

  for (const { socket } of servers) socket.on('ask', (reply) => reply('yes'));
  expect(await servers[1].io.timeout(90_000).emitWithAck('ask')).toEqual(['yes', 'yes', 'yes']);
});

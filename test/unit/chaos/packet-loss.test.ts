/** Packet loss: no packet gets through a port while the fault is active, and none is lost afterward. */
import { once } from 'node:events';
import net from 'node:net';
import { expect, it, onTestFinished } from 'vitest';

import { losePackets, whyNoPacketLoss } from '../../../chaos/cluster/packet-loss.js';
import { skipWithout } from '../../support/platforms/features.js';
import { observeQuiet } from '../../support/real-time.mjs';

it('packets are dropped only while the fault is active', async (context) => {
  skipWithout('a Unix shell', context);
  const reason = whyNoPacketLoss();
  if (reason !== null) context.skip(`packets can't be lost here: ${reason}`);
  const server = net.createServer((socket) => socket.end('here')).listen(0, '127.0.0.1');
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  const { port } = server.address() as net.AddressInfo;
  const end = await losePackets(port, 1);
  const client = net.connect(port, '127.0.0.1');
  const replied = once(client, 'data');
  await observeQuiet(300);
  expect(client.bytesRead).toBe(0);
  await end();
  expect(String((await replied)[0])).toBe('here');
});

it("the connections that the node opens lose packets too, but other nodes' connections don't", async (context) => {
  skipWithout('a Unix shell', context);
  const reason = whyNoPacketLoss();
  if (reason !== null) context.skip(`packets can't be lost here: ${reason}`);
  const listen = async (): Promise<number> => {
    const server = net.createServer((socket) => socket.end('here')).listen(0, '127.0.0.1');
    onTestFinished(() => void server.close());
    await once(server, 'listening');
    return (server.address() as net.AddressInfo).port;
  };
  const [ownPort, port] = [await listen(), await listen()];
  const end = await losePackets(ownPort, 1, { fromAddress: '127.0.1.1', toPorts: [ownPort, port] });
  const client = net.connect({ host: '127.0.0.1', port, localAddress: '127.0.1.1' });
  const replied = once(client, 'data');
  await once(net.connect({ host: '127.0.0.1', port, localAddress: '127.0.1.2' }), 'data');
  expect(client.connecting).toBe(true);
  await end();
  expect(String((await replied)[0])).toBe('here');
});

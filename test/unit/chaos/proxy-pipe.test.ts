/** Connections through the chaos harness' proxies, on real sockets. */
import net from 'node:net';
import { once } from 'node:events';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { ProxyPipe, type NetworkConditions } from '../../../chaos/cluster/proxy-pipe.js';

const FAST: NetworkConditions = { delayMs: 0, bytesPerSecond: Infinity };
const sockets: net.Socket[] = [];
let server: net.Server;

beforeEach(async () => {
  server = net.createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
});
afterEach(async () => {
  for (const socket of sockets.splice(0)) socket.destroy();
  await new Promise((resolve) => server.close(resolve));
});

/** Both ends of a connection. */
async function connection(): Promise<[near: net.Socket, far: net.Socket]> {
  const near = net.connect((server.address() as net.AddressInfo).port, '127.0.0.1');
  const [far] = (await once(server, 'connection')) as [net.Socket];
  sockets.push(near, far);
  return [near, far];
}

it('keeps the order of bytes when the network gets faster, and holds back what is cut', async () => {
  const [sender, source] = await connection();
  const [receiver, target] = await connection();
  let conditions: NetworkConditions = { delayMs: 40, bytesPerSecond: 100_000 };
  const pipe = new ProxyPipe(
    source,
    target,
    () => conditions,
    () => undefined,
  );
  let received = '';
  receiver.on('data', (bytes: Buffer) => (received += bytes.toString()));
  let passed = 0;
  source.on('data', (bytes: Buffer) => (passed += bytes.length));
  sender.write('late ');
  await expect.poll(() => passed).toBe(5);
  conditions = FAST;
  sender.write('early');
  await expect.poll(() => received).toBe('late early');
  pipe.cut(true);
  sender.write(' and after');
  pipe.cut(false);
  await expect.poll(() => received).toBe('late early and after');
});

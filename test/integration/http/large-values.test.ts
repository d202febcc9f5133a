/** Large values through the HTTP API of a real node, whose buffers are reused. */
import { once } from 'node:events';
import { connect } from 'node:net';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import '../../support/checked-buffers.js';
import { testCluster } from '../../../src/roots/testing.js';
import { bytesAllocatedBy } from '../../support/allocations.js';

let cluster: Awaited<ReturnType<typeof testCluster>>;
let url: string;

beforeAll(async () => {
  cluster = await testCluster({ nodes: 1 });
  url = `${cluster.nodes[0]?.httpUrl}/v1/keys/k`;
});
afterAll(() => cluster.close());

test.each([10_000, 200_000, 2_000_000])('concurrent requests get their own %i bytes', async (size) => {
  const check = async (name: string): Promise<void> => {
    const value = Buffer.alloc(size, name);
    await (await fetch(url + name, { method: 'PUT', body: value })).text();
    const whole = await fetch(url + name);
    const part = await fetch(url + name, { headers: { range: 'bytes=5-9004' } });
    await (await fetch(url + name, { method: 'PUT', body: Buffer.alloc(size, '#') })).text();
    expect(value.equals(await whole.bytes())).toBe(true);
    expect(value.subarray(5, 9005).equals(await part.bytes())).toBe(true);
  };
  await Promise.all(['abc', 'defg', 'hijklmn'].map(check));
});

// Node.js allocates each chunk of a request's body.
test.each([
  ['PUT', 1.4],
  ['GET', 0.2],
])('a %s of 200 KB allocates at most %d bytes for each byte', async (method, ratioMax) => {
  const value = Buffer.alloc(200_000, 'v').fill('}\n', 199_998);
  await (await fetch(url, { method: 'PUT', body: value })).text();
  const body = method === 'PUT' ? value : Buffer.alloc(0);
  const head = `${method} /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${body.length}\r\n\r\n`;
  const request = Buffer.concat([Buffer.from(head), body]);
  // The client reads into one buffer. Both responses end with a line feed, as the value does.
  const buffer = Buffer.alloc(1 << 20);
  const callback = (count: number): boolean => {
    const hasEnded = buffer[count - 1] === 10 && buffer[count - 2] !== 13;
    if (hasEnded) socket.emit('replied');
    return true;
  };
  const socket = connect({
    host: '127.0.0.1',
    port: Number(new URL(url).port),
    onread: { buffer, callback },
  });
  onTestFinished(() => void socket.destroy());
  const ask = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) {
      socket.write(request);
      await once(socket, 'replied');
    }
  };
  await ask(50);
  expect(buffer.toString('latin1', 0, 100)).toMatch(/^HTTP\/1.1 200|^v/);
  expect((await bytesAllocatedBy(() => ask(200))) / (200 * value.length)).toBeLessThan(ratioMax);
});

/** The HTTP listener holds a pooled body for as long as it needs it, and no longer. */
import { connect, type Socket } from 'node:net';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

import '../../support/checked-buffers.js';
import { createHttpListeners } from '../../../src/adapters/http/http-listener.js';
import { parseAddress } from '../../../src/adapters/tcp/address.js';
import { BUFFERS, InputBudget } from '../../../src/foundation/base/index.js';
import type { CloseListener, HttpListeners } from '../../../src/foundation/ports/index.js';

const VALUE = Buffer.alloc(2_000_000, 'abcdefg');
/** Their responses are more than a connection's buffers can hold. */
const GET_COUNT = 12;
const GETS = 'GET /value HTTP/1.1\r\nHost: x\r\n\r\n'.repeat(GET_COUNT);
const LAST_PUT = 'PUT /echo HTTP/1.1\r\nHost: x\r\nConnection: close\r\n';

let client: Socket;
let url: string;
let close: CloseListener;
let ownedCount: number;

const handle: Parameters<HttpListeners['listen']>[1] = (request, reply) => {
  const send = (body: string | Uint8Array): void => reply({ status: 200, contentType: 'text/plain', body });
  if (request.path === '/echo') return request.readBody(VALUE.length, send);
  const value = BUFFERS.copy(VALUE);
  send(request.path === '/part' ? value.subarray(7, 20_007) : value);
  BUFFERS.give(value);
};

beforeEach(async () => {
  ownedCount = BUFFERS.ownedCount;
  const input = new InputBudget(1e8, () => undefined);
  const address = await new Promise<string>((resolve) =>
    createHttpListeners({ connectionsMax: 8, unsentBytesMax: 1e8, input }).listen(
      '127.0.0.1:0',
      handle,
      (_error, bound, closeListener) => {
        close = closeListener;
        resolve(bound);
      },
    ),
  );
  url = `http://${address}`;
  client = connect(parseAddress(address)).on('error', () => undefined);
});

afterEach(async () => {
  client.destroy();
  await vi.waitFor(() => expect(BUFFERS.ownedCount).toBe(ownedCount), 10_000);
  await new Promise<void>((resolve) => close(resolve));
});

const untilHeld = (): Promise<void> =>
  vi.waitFor(() => expect(BUFFERS.ownedCount).toBeGreaterThan(ownedCount), 10_000);

it('sends a slow reader its own bytes while other requests reuse buffers', async () => {
  client.write(`${GETS}${LAST_PUT}\r\n`);
  await untilHeld();
  const other = Buffer.alloc(VALUE.length, 'other');
  const echo = await fetch(`${url}/echo`, { method: 'PUT', body: other });
  expect(other.equals(await echo.bytes())).toBe(true);
  expect(await (await fetch(`${url}/part`)).text()).toBe(VALUE.toString('latin1', 7, 20_007));
  const bodies = String(Buffer.concat(await client.toArray())).split(/HTTP\/1\.1 200.*?\r\n\r\n/s);
  expect(bodies.filter((body) => body === String(VALUE)).length).toBe(GET_COUNT);
});

it.each([
  ['a download', GETS],
  ['an upload', `${LAST_PUT}Content-Length: 200000\r\n\r\n${'x'.repeat(100_000)}`],
])('gives back the buffer if the client leaves during %s', async (_, request) => {
  client.write(request);
  await untilHeld();
});

it('gives back the buffer of a body that turns out to be too large', async () => {
  const chunk = `${VALUE.length.toString(16)}\r\n${String(VALUE)}\r\n`;
  client.write(`${LAST_PUT}Transfer-Encoding: chunked\r\n\r\n${chunk}1\r\nx\r\n0\r\n\r\n`);
  expect((await client.toArray()).join('')).toContain('TOO_LARGE');
});

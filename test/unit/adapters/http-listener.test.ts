/**
 * The HTTP listener's responses, its limits on connections and unread responses, and the error for an address in use.
 */
import { once } from 'node:events';
import { IncomingMessage, request, ServerResponse } from 'node:http';
import { connect, Socket } from 'node:net';
import { afterEach, describe, expect, it } from 'vitest';
import {
  HttpExchange,
  HttpHolder,
  HttpOutput,
  UnsentResponses,
} from '../../../src/adapters/http/http-exchange.js';
import { createHttpListeners } from '../../../src/adapters/http/http-listener.js';
import { formatAddress, parseAddress } from '../../../src/adapters/tcp/address.js';
import {
  ClientMemory,
  HTTP_PIPELINED_MAX,
  InputBudget,
  QuorateError,
} from '../../../src/foundation/base/index.js';
import type { CloseListener } from '../../../src/foundation/ports/index.js';
import { FakeCaller } from '../../support/access.js';

const CONNECTIONS_MAX = 8;
/** More than a connection's buffers can hold. */
const LARGE = new Uint8Array(32 * 1024 * 1024);
const closers: CloseListener[] = [];
/** What the handler has done in this test. */
const steps: string[] = [];
/** The limits that were hit since the last `listen`. */
const hits: string[] = [];

function listen(
  address = '127.0.0.1:0',
  bodyMsMax = 600_000,
): Promise<{ error: (Error & { code?: string }) | null; bound: string }> {
  return new Promise((resolve) => {
    const input = new InputBudget(1024, () => undefined);
    hits.length = 0;
    createHttpListeners({
      onLimit: (limit) => hits.push(limit),
      connectionsMax: CONNECTIONS_MAX,
      unsentBytesMax: 1.5 * LARGE.length,
      input,
      bodyMsMax,
    }).listen(
      address,
      (request, reply) => {
        const { path } = request;
        const status = path === '/missing' ? 404 : 200;
        steps.push(`begin ${path}`);
        if (request.query !== '') request.caller.onLogin?.(request.query);
        if (path === '/never') return;
        if (path.startsWith('/header/'))
          return reply({
            status: 200,
            contentType: 'text/plain',
            body: `<${request.header(path.slice(8))}>`,
          });
        if (path === '/stream')
          return void request.openStream('text/plain', {
            onDrain: () => undefined,
            onClose: () => undefined,
          });
        if (path === '/ended')
          return request
            .openStream('text/plain', { onDrain: () => undefined, onClose: () => steps.push('closed') })
            .end((isWritten) => steps.push(`written ${isWritten}`));
        if (path === '/body')
          return request.readBody(8192, (body) => {
            steps.push(typeof body === 'string' ? body : 'body');
            reply({ status: 409, contentType: 'text/plain', body: 'enough' });
          });
        setImmediate(() => {
          steps.push(`answer ${path}`);
          reply({
            status,
            contentType: 'text/plain',
            body: path === '/large' ? LARGE : `you asked ${path} ü`,
          });
        });
      },
      (error, bound, close) => {
        if (error === null) closers.push(close);
        resolve({ error, bound });
      },
    );
  });
}

function ask(
  address: string,
  method: string,
  path: string,
): Promise<{ status: number; body: string; type: string }> {
  return new Promise((resolve, reject) => {
    const asked = request({ ...parseAddress(address), method, path }, (response) => {
      let body = '';
      response.setEncoding('utf8');
      response.on('data', (part: string) => (body += part));
      response.on('end', () =>
        resolve({ status: response.statusCode ?? 0, body, type: response.headers['content-type'] ?? '' }),
      );
    });
    asked.on('error', reject);
    asked.end();
  });
}

afterEach(async () => {
  steps.length = 0;
  for (const close of closers.splice(0)) await new Promise<void>((resolve) => close(resolve));
});

describe('the HTTP listener', () => {
  it('passes a GET to the handler without its query, and returns the response', async () => {
    const { bound } = await listen();
    expect(await ask(bound, 'GET', '/status?x=1')).toEqual({
      status: 200,
      body: 'you asked /status ü',
      type: 'text/plain',
    });
    expect((await ask(bound, 'GET', '/missing')).status).toBe(404);
  });

  it('reports that a streamed response was written before it reports the closed connection', async () => {
    await ask((await listen()).bound, 'GET', '/ended');
    expect(steps[1]).toBe('written true');
  });

  it('answers HEAD without a body', async () => {
    const { bound } = await listen();
    expect(await ask(bound, 'HEAD', '/')).toMatchObject({ status: 200, body: '' });
  });

  it('closes a connection that leaves its response unread when another response needs the memory', async () => {
    const { bound } = await listen();
    const slow = connect(parseAddress(bound)).on('error', () => undefined);
    slow.write('GET /large HTTP/1.1\r\nHost: x\r\n\r\n');
    await once(slow, 'readable');
    expect((await ask(bound, 'GET', '/large')).body).toHaveLength(LARGE.length);
    let receivedBytes = 0;
    await new Promise((resolve) =>
      slow.on('data', ({ length }) => (receivedBytes += length)).on('close', resolve),
    );
    expect(receivedBytes).toBeLessThan(LARGE.length);
  });

  it('closes the oldest idle connection to admit a new one at the limit', async () => {
    const { bound } = await listen();
    const closed: number[] = [];
    const silent = Array.from({ length: CONNECTIONS_MAX }, () => connect(parseAddress(bound)));
    silent.forEach((socket, i) => socket.on('close', () => closed.push(i)));
    await Promise.all(silent.map((socket) => once(socket, 'connect')));
    expect((await ask(bound, 'GET', '/healthz')).status).toBe(200);
    await expect.poll(() => closed).toHaveLength(1);
    for (const socket of silent) socket.destroy();
    expect(hits).toContain('http_connections');
  });

  it.each([
    ['connections without a login', '/stream'],
    ['connections of another user', '/stream?web'],
  ])('keeps a user’s stream open during a flood of %s', async (_what, path) => {
    const { bound } = await listen();
    const open = async (target: string): Promise<Socket> => {
      const socket = connect(parseAddress(bound)).on('error', () => undefined);
      socket.write(`GET ${target} HTTP/1.1\r\nHost: x\r\n\r\n`);
      await once(socket, 'data');
      return socket;
    };
    const sockets = [await open('/stream?admin'), await open(path)];
    const firstClosed = Promise.race(
      sockets.map((socket, i) => new Promise((resolve) => socket.on('close', () => resolve(i)))),
    );
    while (sockets.length <= CONNECTIONS_MAX) sockets.push(await open(path));
    expect(await firstClosed).toBe(1);
    for (const socket of sockets) socket.destroy();
  });

  it("unread responses to writes delay other clients only once they fill the node's memory", () => {
    const memory = new ClientMemory(100_000, new InputBudget(1024, () => undefined), () => undefined);
    const unsent = new UnsentResponses(() => 1000, memory);
    const first = unsent.keep(500_000);
    expect(memory.isFull).toBe(false);
    const second = unsent.keep(500_000);
    expect(memory.isFull).toBe(true);
    for (const account of [first, second]) account?.close();
    expect(memory.bytes).toBe(0);
  });

  it('closes the connection with the most unread bytes, and not a stream that has waited longer', () => {
    const unsent = new UnsentResponses(() => 1000);
    const sockets = [10, 900, 500].map((bytes) => {
      const socket = new Socket();
      unsent.add(socket, bytes);
      return socket;
    });
    expect(sockets.map(({ destroyed }) => destroyed)).toEqual([false, true, false]);
  });

  it.each([
    ['GET http://a/keys/../b?c HTTP/1.1\r\nHost: a', 'you asked /keys/../b ü'],
    ['GET HTTP://a:1/header/host HTTP/1.1\r\nHost: b', '<a:1>'],
    ['GET http://a HTTP/1.1\r\nHost: a', 'you asked / ü'],
    ['GET / HTTP/1.1\r\nHost: a\r\nHost: b', 'only one Host header'],
    ['GET /header/if-match HTTP/1.1\r\nHost: a\r\nIf-Match:', '<,>'],
    ['GET /header/if-match HTTP/1.1\r\nHost: a\r\nIf-Match: "1"\r\nIf-Match: "2"', '<"1", "2">'],
  ])('answers %j with %s', async (head, text) => {
    const client = connect(parseAddress((await listen()).bound));
    client.write(`${head}\r\nConnection: close\r\n\r\n`);
    expect((await client.toArray()).join('')).toContain(text);
  });

  it('serves pipelined requests one after the other', async () => {
    const client = connect(parseAddress((await listen()).bound));
    client.write('GET /a HTTP/1.1\r\nHost: x\r\n\r\nGET /b HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n');
    expect((await client.toArray()).join('')).toMatch(/you asked \/a.*you asked \/b/s);
    expect(steps).toEqual(['begin /a', 'answer /a', 'begin /b', 'answer /b']);
  });

  it('closes a connection with too many pipelined requests, and begins none that waited', async () => {
    const client = connect(parseAddress((await listen()).bound)).on('error', () => undefined);
    client.write('GET /never HTTP/1.1\r\nHost: x\r\n\r\n'.repeat(HTTP_PIPELINED_MAX + 5));
    await new Promise((resolve) => client.resume().on('close', resolve));
    expect(steps).toEqual(['begin /never']);
    expect(hits).toContain('http_pipeline');
  });

  it('keeps no chunk of a body, since a client can send millions of them', () => {
    const message = new IncomingMessage(new Socket());
    const deps = {
      input: new InputBudget(1024, () => undefined),
      unsent: new UnsentResponses(() => 1024),
      output: new HttpOutput(),
      holder: new HttpHolder(message.socket),
      bodyMsMax: 1,
    };
    const exchange = new HttpExchange(message, new ServerResponse(message), new FakeCaller('a:1'), deps);
    let body: unknown;
    exchange.readBody(10, (read) => (body = read));
    const chunk = Buffer.alloc(1);
    for (const byte of [1, 2, 3]) message.emit('data', chunk.fill(byte));
    message.emit('end');
    expect(body).toEqual(Uint8Array.of(1, 2, 3));
  });

  it.each(['/never', '/body'])('closes a connection whose body never arrives, at %s', async (path) => {
    const client = connect(parseAddress((await listen(undefined, 10)).bound)).on('error', () => undefined);
    client.write(`PUT ${path} HTTP/1.1\r\nHost: x\r\nContent-Length: 5000\r\n\r\nsome`);
    await new Promise((resolve) => client.resume().on('close', resolve));
    expect(steps).not.toContain('body');
  });

  it('drops the rest of a body that was answered early, so that its client can finish sending', async () => {
    const client = connect(parseAddress((await listen()).bound));
    client.write(`PUT /body HTTP/1.1\r\nHost: x\r\nContent-Length: ${LARGE.length}\r\n\r\n`);
    await new Promise((resolve) => client.write(LARGE, resolve));
    client.write('GET /b HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n');
    expect((await client.toArray()).join('')).toMatch(/409.*enough.*you asked \/b/s);
    expect(hits).toContain('http_body_bytes');
  });

  it('reports which address is in use', async () => {
    const { bound } = await listen();
    const { error } = await listen(bound);
    expect(error?.code).toBe('EADDRINUSE');
    expect(error?.message).toContain(bound);
  });
});

describe('addresses', () => {
  it('are HOST:PORT, with brackets around an IPv6 host', () => {
    expect(parseAddress('localhost:7600')).toEqual({ host: 'localhost', port: 7600 });
    expect(parseAddress('[::1]:0')).toEqual({ host: '::1', port: 0 });
    expect(formatAddress('::1', 80)).toBe('[::1]:80');
    for (const wrong of ['', 'x', 'x:', ':1', '::1:80', 'x:70000', 'a b:1', '[::1]', 'x:-1']) {
      expect(() => parseAddress(wrong), wrong).toThrow(QuorateError);
    }
  });
});

/** The limits of the gRPC listener, over real sockets: connections, first bytes, messages, and unread answers. */
import http2 from 'node:http2';
import net from 'node:net';
import { gzipSync } from 'node:zlib';
import { afterEach, describe, expect, it, vi } from 'vitest';

import {
  acceptGrpcConnections,
  LOGIN_MS,
  PREFACE_MS,
  type GrpcServerLimits,
} from '../../../../src/adapters/grpc/listeners.js';
import { addClientHolder, disconnectLargestClients } from '../../../../src/adapters/tcp/client-holders.js';
import {
  type Counter,
  encodeUtf8,
  InputBudget,
  MetricsRegistry,
} from '../../../../src/foundation/base/index.js';
import type { CacheHandler, CloseListener, MessageStream } from '../../../../src/foundation/ports/index.js';
import { GrpcClient } from '../../../support/clients/grpc-client.js';
import {
  FrameFlag,
  FrameType,
  grpcHeaders,
  headerBlock,
  http2Frame,
  PREFACE,
} from '../../../support/clients/raw-http2.js';
import { grpcServer, onlyCache } from '../../../support/clients/rpc-handlers.js';

const MIB = 1024 * 1024;
const STATUS_RESOURCE_EXHAUSTED = '8';

let closers: (() => Promise<void> | void)[] = [];
afterEach(async () => {
  for (const close of closers.reverse()) await close();
  closers = [];
});

interface World {
  readonly address: string;
  readonly port: number;
  readonly metrics: MetricsRegistry;
}

/** Answers every unary call with the result of `respond`, or never if that is null. */
function cacheThat(respond: () => Uint8Array | null, streams: MessageStream[] = []): CacheHandler {
  const open = (stream: MessageStream) => {
    streams.push(stream);
    return {
      onMessage: () => undefined,
      onDrain: () => undefined,
      onHalfClose: () => undefined,
      onClose: () => undefined,
    };
  };
  return {
    unary: (_method, _request, _deadlineMs, reply) => {
      const response = respond();
      if (response !== null) reply(null, response);
      return () => undefined;
    },
    pipeline: open,
    watch: open,
    watchShardMap: (_request, stream) => open(stream),
  };
}

function listen(
  cache: CacheHandler,
  limits: Partial<GrpcServerLimits> = {},
  input?: InputBudget,
): Promise<World> {
  const metrics = new MetricsRegistry();
  return new Promise((resolve, reject) => {
    grpcServer(limits, metrics, input).listen('127.0.0.1:0', onlyCache(cache), (error, address, close) => {
      if (error) return reject(error);
      closers.push(() => new Promise((closed) => close(closed)));
      resolve({ address, port: Number(address.split(':')[1]), metrics });
    });
  });
}

/** Accepts connections without serving them. `served` lists the connections that would be served. */
function accept(
  options: Partial<Parameters<typeof acceptGrpcConnections>[1]>,
): Promise<World & { served: net.Socket[] }> {
  const metrics = new MetricsRegistry();
  const served: net.Socket[] = [];
  return new Promise((resolve, reject) => {
    const connections = acceptGrpcConnections(
      '127.0.0.1:0',
      {
        connectionsMax: 10,
        prefaceMs: PREFACE_MS,
        loginMs: LOGIN_MS,
        needsLogin: () => false,
        metrics,
        admit: () => true,
        serve: (socket) => served.push(socket),
        ...options,
      },
      (error, address) =>
        error ? reject(error) : resolve({ address, port: Number(address.split(':')[1]), metrics, served }),
    );
    closers.push(() => {
      connections.stop();
      return new Promise((closed) => (connections.close as CloseListener)(closed));
    });
  });
}

function connect(port: number): Promise<net.Socket> {
  return new Promise((resolve, reject) => {
    const socket = net.connect(port, '127.0.0.1', () => resolve(socket));
    socket.once('error', reject);
    closers.push(() => void socket.destroy());
  });
}

function closing(socket: net.Socket): Promise<void> {
  socket.on('error', () => undefined);
  socket.resume();
  return new Promise((resolve) => socket.once('close', () => resolve()));
}

function session(port: number, options: http2.ClientSessionOptions = {}): http2.ClientHttp2Session {
  const client = http2.connect(`http://127.0.0.1:${port}`, options);
  client.on('error', () => undefined);
  closers.push(() => client.destroy());
  return client;
}

function openCall(
  client: http2.ClientHttp2Session,
  method: string,
  more: object = {},
): http2.ClientHttp2Stream {
  const stream = client.request({
    ':method': 'POST',
    ':path': `/quorate.v1.Cache/${method}`,
    'content-type': 'application/grpc',
    te: 'trailers',
    ...more,
  });
  stream.on('error', () => undefined);
  return stream;
}

function framed(body: Uint8Array, compressed = 0): Buffer {
  const head = Buffer.alloc(5);
  head.writeUInt8(compressed, 0);
  head.writeUInt32BE(body.length, 1);
  return Buffer.concat([head, body]);
}

function statusOf(stream: http2.ClientHttp2Stream): Promise<string> {
  stream.resume();
  return new Promise((resolve) => {
    const look = (headers: http2.IncomingHttpHeaders): void => {
      const status = headers['grpc-status'];
      if (status !== undefined) resolve(String(status));
    };
    stream.once('response', look);
    stream.once('trailers', look);
    stream.once('close', () => resolve('closed'));
  });
}

function counter(metrics: MetricsRegistry, name: string, reason: string): number {
  const family = metrics.list().find((one) => one.name === name);
  const cell = family?.cells.find((one) => one.labels['reason'] === reason)?.cell;
  return cell === undefined ? 0 : (cell as Counter).value;
}

function openConnections(metrics: MetricsRegistry): number {
  const rows =
    metrics
      .list()
      .find((one) => one.name === 'connections')
      ?.read?.() ?? [];
  return rows.find((row) => row.labels['protocol'] === 'grpc')?.value ?? NaN;
}

describe('the gRPC listener', () => {
  it('closes a connection beyond its limit, counts it, and serves the others', async () => {
    const world = await listen(
      cacheThat(() => new Uint8Array(0)),
      { grpcConnectionsMax: 2 },
    );
    const first = await connect(world.port);
    await connect(world.port);
    await expect.poll(() => openConnections(world.metrics)).toBe(2);
    await closing(await connect(world.port));
    expect(counter(world.metrics, 'connections_rejected_total', 'limit')).toBe(1);
    first.destroy();
    await expect.poll(() => openConnections(world.metrics)).toBe(1);
    const client = new GrpcClient(world.address);
    closers.push(() => client.close());
    expect((await client.call('Get', {})).code).toBe('OK');
  });

  it('closes a connection that does not start with the HTTP/2 preface', async () => {
    const world = await listen(cacheThat(() => null));
    for (const garbage of [
      'GET / HTTP/1.1\r\nhost: somebody\r\n\r\n',
      '*1\r\n$4\r\nPING\r\n*1\r\n$4\r\nPING\r\n',
    ]) {
      const socket = await connect(world.port);
      socket.write(garbage);
      await closing(socket);
    }
    expect(counter(world.metrics, 'connections_cut_off_total', 'protocol')).toBe(2);
    expect(openConnections(world.metrics)).toBe(0);
  });

  it('accepts the first bytes in pieces', async () => {
    const world = await listen(cacheThat(() => null));
    const socket = await connect(world.port);
    const bytes = encodeUtf8('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
    const replied = new Promise((resolve) => socket.once('data', resolve));
    for (const byte of bytes) {
      socket.write(Uint8Array.of(byte));
      await new Promise((resolve) => setImmediate(resolve));
    }
    socket.write(Uint8Array.of(0, 0, 0, 4, 0, 0, 0, 0, 0)); // empty settings
    await replied;
    expect(counter(world.metrics, 'connections_cut_off_total', 'protocol')).toBe(0);
  });

  it('closes a connection that sends nothing', async () => {
    const { port, metrics, served } = await accept({ prefaceMs: 20 });
    await closing(await connect(port));
    expect([served.length, counter(metrics, 'connections_cut_off_total', 'protocol')]).toEqual([0, 1]);
  });

  it('closes a connection that has no login for 30 seconds, even if it had one before', async () => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
    closers.push(() => void vi.useRealTimers());
    const loggedIn = new Set<string>();
    const { port, metrics, served } = await accept({ needsLogin: ({ address }) => !loggedIn.has(address) });
    const greet = async (): Promise<string> => {
      const count = served.length;
      const socket = await connect(port);
      socket.write(PREFACE);
      while (served.length === count) await new Promise((resolve) => setImmediate(resolve));
      return `127.0.0.1:${socket.localPort}`;
    };
    const closedAfter = (ms: number): boolean[] => {
      vi.advanceTimersByTime(ms);
      return served.map(({ destroyed }) => destroyed);
    };
    loggedIn.add(await greet());
    await greet();
    expect(closedAfter(25_000)).toEqual([false, false]);
    expect(closedAfter(10_000)).toEqual([false, true]);
    loggedIn.clear();
    expect(closedAfter(25_000)).toEqual([false, true]);
    expect(closedAfter(10_000)).toEqual([true, true]);
    expect(counter(metrics, 'connections_cut_off_total', 'no_login')).toBe(2);
  });

  it('rejects a message over its limit, and one that inflates over it, as RESOURCE_EXHAUSTED', async () => {
    const world = await listen(
      cacheThat(() => new Uint8Array(0)),
      { grpcMessageBytesMax: MIB },
    );
    const client = session(world.port);
    const declared = openCall(client, 'Get');
    declared.write(framed(new Uint8Array(0)).fill(0xff, 1, 5)); // declares a length of 4 GiB
    expect(await statusOf(declared)).toBe(STATUS_RESOURCE_EXHAUSTED);
    const bomb = gzipSync(Buffer.alloc(64 * MIB));
    expect(bomb.length).toBeLessThan(MIB);
    const inflating = openCall(client, 'Get', { 'grpc-encoding': 'gzip' });
    inflating.end(framed(bomb, 1));
    expect(await statusOf(inflating)).toBe(STATUS_RESOURCE_EXHAUSTED);
    const fine = openCall(client, 'Get', { 'grpc-encoding': 'gzip' });
    fine.end(framed(gzipSync(Buffer.alloc(1000)), 1));
    expect(await statusOf(fine)).toBe('0');
  });

  it('keeps half-sent messages within its budget, serves other calls, and rejects slow senders', async () => {
    const checks: (() => void)[] = [];
    const budget = new InputBudget(4 * MIB, (_ms, run) => void checks.push(run));
    const world = await listen(
      cacheThat(() => new Uint8Array(0)),
      {},
      budget,
    );
    const client = session(world.port, { maxSessionMemory: 1000 });
    const message = framed(new Uint8Array(8 * MIB));
    const silent = openCall(client, 'Set');
    const rejected = statusOf(silent);
    silent.write(message.subarray(0, 6 * MIB));
    await expect.poll(() => budget.bytes).toBe(6 * MIB - 5);
    const calls = Array.from({ length: 10 }, () => openCall(client, 'Set'));
    const replies = calls.map(statusOf);
    for (const call of calls) call.end(message);
    await expect.poll(() => checks.length).toBe(1);
    const fine = openCall(client, 'Get');
    fine.end(framed(new Uint8Array(1000)));
    expect(await statusOf(fine)).toBe('0');
    expect(budget.bytes).toBeLessThan(8 * MIB);
    for (let i = 0; i < 2; i++) {
      await expect.poll(() => checks.length).toBe(1);
      checks.shift()?.();
    }
    expect(await rejected).toBe(STATUS_RESOURCE_EXHAUSTED);
    expect(await Promise.all(replies)).toEqual(calls.map(() => '0'));
    expect(budget.bytes).toBe(0);
  });

  it('tells clients how many calls a connection may have open', async () => {
    const world = await listen(
      cacheThat(() => null),
      { grpcStreamsMax: 7 },
    );
    const client = session(world.port);
    const settings = await new Promise<http2.Settings>((resolve) => client.once('remoteSettings', resolve));
    expect(settings.maxConcurrentStreams).toBe(7);
  });

  it('cuts off a connection whose client leaves the answers of its calls unread', async () => {
    const world = await listen(
      cacheThat(() => new Uint8Array(MIB)),
      { outputBytesMax: 8 * MIB },
    );
    const client = session(world.port, { settings: { initialWindowSize: 1000 } });
    const closed = new Promise((resolve) => client.once('close', resolve));
    for (let i = 0; i < 20; i++) openCall(client, 'Get').end(framed(new Uint8Array(0)));
    await closed;
    expect(counter(world.metrics, 'connections_cut_off_total', 'output_limit')).toBe(1);
  });

  it('gives a call less time than its client does, so that a late response arrives before the client resets the call', async () => {
    const deadlinesMs: number[] = [];
    const world = await listen({
      ...cacheThat(() => null),
      unary: (_method, _request, deadlineMs, reply) => {
        deadlinesMs.push(deadlineMs);
        reply(null, new Uint8Array(0));
        return () => undefined;
      },
    });
    const client = new GrpcClient(world.address);
    closers.push(() => client.close());
    for (const deadlineMs of [60_000, 1000])
      await client.call('Get', { key: Buffer.from('k') }, { deadlineMs });
    expect(deadlinesMs[0]).toBeLessThanOrEqual(59_800);
    expect(deadlinesMs[1]).toBeLessThanOrEqual(900);
  });

  it('does not count answers that were read', async () => {
    const world = await listen(
      cacheThat(() => new Uint8Array(MIB)),
      { outputBytesMax: 3 * MIB },
    );
    const client = session(world.port);
    for (let i = 0; i < 10; i++) {
      const call = openCall(client, 'Get');
      call.end(framed(new Uint8Array(0)));
      expect(await statusOf(call)).toBe('0');
    }
    expect(counter(world.metrics, 'connections_cut_off_total', 'output_limit')).toBe(0);
  });

  it('closes although streams are open', async () => {
    const streams: MessageStream[] = [];
    const world = await listen(cacheThat(() => null, streams));
    const client = session(world.port);
    const gone = new Promise((resolve) => client.once('close', resolve));
    openCall(client, 'Pipeline').resume();
    await expect.poll(() => streams.length).toBe(1);
    await closers.shift()?.();
    await gone;
    await expect.poll(() => openConnections(world.metrics)).toBe(0);
  });
});

it.each([
  ['an unknown method', grpcHeaders('/no/such')],
  ['a wrong content type', { ...grpcHeaders('/quorate.v1.Cache/Get'), 'content-type': 'text/plain' }],
])('a call with %s that is reset in the first packet throws nothing', async (_, headers) => {
  const { port } = await listen(cacheThat(() => null));
  const socket = await connect(port);
  const thrown: Error[] = [];
  const note = (error: Error): void => void thrown.push(error);
  process.on('uncaughtExceptionMonitor', note);
  closers.push(() => void process.off('uncaughtExceptionMonitor', note));
  socket.end(
    Buffer.concat([
      Buffer.from(PREFACE),
      http2Frame(FrameType.settings, 0, 0),
      http2Frame(FrameType.headers, FrameFlag.endHeaders, 1, headerBlock(headers)),
      http2Frame(FrameType.reset, 0, 1, Uint8Array.of(0, 0, 0, http2.constants.NGHTTP2_INTERNAL_ERROR)),
    ]),
  );
  await closing(socket);
  expect(thrown).toEqual([]);
});

it('L12 a client that sends much while its password is checked waits for a window, and loses no call', async () => {
  const { logIn: give, ...handlers } = onlyCache(cacheThat(() => new Uint8Array(0)));
  const CALLS = 20;
  let waiting: (() => void)[] | null = [];
  const logIn: typeof give = (...given) => {
    if (waiting === null) return give(...given);
    if (waiting.push(() => give(...given)) < CALLS) return;
    for (const reply of waiting) setImmediate(reply);
    waiting = null;
  };
  const address = await new Promise<string>((resolve) =>
    grpcServer().listen(
      '127.0.0.1:0',
      { ...handlers, logIn, needsLogin: () => true },
      (_error, bound, close) => {
        closers.push(() => new Promise((closed) => close(closed)));
        resolve(bound);
      },
    ),
  );
  const client = new GrpcClient(address);
  closers.push(() => client.close());
  const calls = Array.from({ length: CALLS }, () =>
    client.call('Set', { key: Buffer.from('k'), value: Buffer.alloc(MIB) }),
  );
  expect((await Promise.all(calls)).map(({ message }) => message)).toEqual(calls.map(() => ''));
});

it('serves no new connection while clients are paused near the memory limit', async () => {
  const { port, served } = await accept({});
  const [early, late] = [await connect(port), await connect(port)];
  early.write(PREFACE);
  await expect.poll(() => served.length).toBe(1);
  vi.useFakeTimers({ toFake: ['setTimeout'] });
  closers.push(() => void vi.useRealTimers());
  addClientHolder(served[0] as net.Socket, { heldBytes: 100 * MIB, disconnect: () => undefined });
  expect(disconnectLargestClients(100 * MIB, new Map())).toBe(1);
  late.write(PREFACE);
  for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate);
  expect(served).toHaveLength(1);
  vi.advanceTimersByTime(1000);
  vi.useRealTimers();
  await expect.poll(() => served.length).toBe(2);
});

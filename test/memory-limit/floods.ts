/** The clients that try to take a node to its memory limit. Each flood connects all of its clients before any of them sends. */
import { randomBytes } from 'node:crypto';
import http2 from 'node:http2';
import net from 'node:net';
import tls from 'node:tls';

import type { Ports } from '../../chaos/processes/process-cluster.js';
import { must } from '../../src/foundation/base/index.js';
import {
  FrameFlag,
  FrameType,
  grpcHeaders,
  headerBlock,
  http2Frame,
  PREFACE,
} from '../support/clients/raw-http2.js';
import { pace } from '../support/real-time.mjs';

const KIB = 1024;
const MIB = 1024 * KIB;
/** More at once would overflow the listener's backlog. */
const CONNECTS_AT_ONCE = 200;

/** The keys that the floods read, and the sizes of their values. */
export const VALUES = { small: 40 * KIB, medium: 100 * KIB, large: 4 * MIB } as const;

type Word = string | Buffer;

function command(...words: Word[]): Buffer {
  const parts = words.flatMap((word) => [`$${word.length}\r\n`, word, '\r\n']);
  return Buffer.concat([`*${words.length}\r\n`, ...parts].map((part) => Buffer.from(part)));
}

const repeat = (count: number, ...parts: Buffer[]): Buffer =>
  Buffer.concat(Array.from({ length: count }, () => parts).flat());

/** A gRPC message whose fields 2 and 3 are the key and the value. */
function keyMessage(...fields: Buffer[]): Buffer {
  const parts = fields.flatMap((bytes, i) => {
    const head = [((i + 2) << 3) | 2];
    let rest = bytes.length;
    for (; rest > 127; rest >>= 7) head.push((rest & 127) | 128);
    return [Buffer.of(...head, rest), bytes];
  });
  const message = Buffer.concat([Buffer.alloc(5), ...parts]);
  message.writeUInt32BE(message.length - 5, 1);
  return message;
}

/** One flood's connections. None of them reads. */
export class Clients {
  private readonly sockets: net.Socket[] = [];

  /** `ca` is undefined without TLS. */
  constructor(
    private readonly nodes: readonly Ports[],
    private readonly ca: string | undefined,
  ) {}

  async connect(listener: 'resp' | 'grpc' | 'http', count: number): Promise<net.Socket[]> {
    const opened: net.Socket[] = [];
    while (opened.length < count) {
      const length = Math.min(CONNECTS_AT_ONCE, Math.ceil(count) - opened.length);
      const ports = Array.from({ length }, (_, i) => this.nodes[i % this.nodes.length]?.[listener] ?? 0);
      opened.push(...(await Promise.all(ports.map((port) => this.open(port, listener === 'grpc')))));
    }
    return opened.filter((socket) => !socket.destroyed);
  }

  async send(listener: 'resp' | 'http', count: number, bytes: Buffer): Promise<void> {
    for (const socket of await this.connect(listener, count)) socket.pause().write(bytes);
  }

  async call(method: string, count: number, callsEach: number, message: Buffer): Promise<void> {
    for (const socket of await this.connect('grpc', count)) {
      const options = { createConnection: () => socket, maxSessionMemory: 1024 };
      const session = http2.connect('http://node', options).on('error', () => undefined);
      for (let i = 0; i < callsEach; i++) {
        const stream = session.request(grpcHeaders(`/quorate.v1.Cache/${method}`));
        stream.on('error', () => undefined).end(message);
      }
    }
  }

  close(): void {
    for (const socket of this.sockets) socket.destroy();
  }

  /** Also resolves if the node rejects the connection. */
  private open(port: number, isHttp2: boolean): Promise<net.Socket> {
    const to = { host: '127.0.0.1', port };
    const { ca } = this;
    const socket =
      ca === undefined ? net.connect(to) : tls.connect({ ...to, ca, ALPNProtocols: isHttp2 ? ['h2'] : [] });
    this.sockets.push(socket);
    return new Promise((resolve) => {
      for (const event of [ca === undefined ? 'connect' : 'secureConnect', 'error', 'close'])
        socket.on(event, () => resolve(socket));
    });
  }
}

/** Also resolves if the node closes the connection. */
function firstReply(socket: net.Socket, request: Buffer): Promise<unknown> {
  return new Promise((resolve) => {
    const end = (): void => resolve(socket.off('data', end).off('close', end));
    socket.on('data', end).on('close', end).write(request);
  });
}

/** `scale` multiplies the number of clients. */
type Flood = (clients: Clients, scale: number) => Promise<unknown>;

const resp =
  (count: number, request: () => Buffer): Flood =>
  (clients, scale) =>
    clients.send('resp', Math.ceil(count * scale), request());

const pairs = (count: number, bytes: number): Word[] =>
  Array.from({ length: count }, (_, i) => [`{a}${i}`, randomBytes(bytes)]).flat();

/** These connections are closed normally, so the kernel keeps their unsent replies. */
const poppingReaders = resp(1000, () =>
  Buffer.concat([
    command('RPUSH', 'jobs', 'job'),
    command('LPOP', 'jobs'),
    repeat(60, command('GET', 'medium')),
  ]),
);
const WAVE_MS = 2000;

const writers = resp(300, () => command('SET', 'written', randomBytes(8 * MIB)));
const readers = resp(2000, () => repeat(60, command('GET', 'medium')));

/** Each uses as much memory as it may: in long strings, in small tables, and in short strings. */
const GREEDY_SCRIPTS = [
  "local t, s = {}, string.rep('x', 1e6) for i = 1, 1e4 do t[i] = s .. i end",
  'local t = {} for i = 1, 1e8 do t[i] = { i } end',
  "local t, s = {}, string.rep('x', 200) for i = 1, 1e8 do t[i] = s .. i end",
];
const COMPILED_SCRIPTS = 600;

/** Fills the cache of compiled scripts first. It ends when the last script has its reply. */
async function scripts(clients: Clients): Promise<void> {
  const socket = must((await clients.connect('resp', 1))[0], 'a connection');
  const body = Array.from({ length: 1500 }, (_, i) => `x = x + ${i} * y[${i}]`).join('\n');
  for (let i = 0; i < COMPILED_SCRIPTS; i++)
    await firstReply(socket, command('EVAL', `local x, y = ${i} if x < 0 then ${body} end`, '0'));
  for (const script of GREEDY_SCRIPTS) await firstReply(socket, command('EVAL', script, '1', 'written'));
}

export const FLOODS = {
  readers,
  'small-readers': resp(2000, () => repeat(100, command('GET', 'small'))),
  'large-readers': resp(500, () => repeat(4, command('GET', 'large'))),
  // These values take almost no memory until they are read.
  async 'compressed-readers'(clients, scale) {
    const keys = ['zeros:a', 'zeros:b', 'zeros:c', 'zeros:d'];
    const socket = must((await clients.connect('resp', 1))[0], 'a connection');
    for (const key of keys) await firstReply(socket, command('SET', key, Buffer.alloc(8 * MIB)));
    const reads = [
      command('GET', 'zeros:a'),
      command('MGET', ...keys),
      command('BITCOUNT', 'zeros:b'),
      command('DUMP', 'zeros:c'),
    ];
    await Promise.all(reads.map((read) => clients.send('resp', 100 * scale, repeat(2, read))));
  },
  // A read that a write follows can't be dropped and repeated.
  'mixed-readers': resp(1000, () => repeat(20, command('GET', 'medium'), command('DEL', 'missing'))),
  'write-readers': resp(300, () => repeat(2, command('GETEX', 'large', 'PERSIST'))),
  'transaction-readers': resp(300, () =>
    repeat(2, command('MULTI'), command('GET', 'large'), command('EXEC')),
  ),
  'popping-readers': poppingReaders,
  async 'returning-readers'(clients, scale) {
    for (let wave = 0; wave < 8; wave++) {
      await poppingReaders(clients, scale);
      await pace(WAVE_MS);
    }
  },
  writers,
  scripts,
  'scripts-and-clients': (clients, scale) =>
    Promise.all([scripts(clients), readers(clients, scale / 2), writers(clients, scale)]),
  'small-writers': resp(3000, () => repeat(2, command('SET', 'written', randomBytes(200 * KIB)))),
  'largest-commands': resp(8, () => command('MSET', ...pairs(6, 10 * MIB))),
  'large-commands': resp(16, () => command('MSET', ...pairs(3, 8 * MIB))),
  'unfinished-writers': resp(3000, () => command('SET', 'written', randomBytes(MIB)).subarray(0, 100 * KIB)),
  async subscribers(clients, scale) {
    await clients.send('resp', 1000 * scale, command('SUBSCRIBE', 'news'));
    await clients.send('resp', 4, repeat(50, command('PUBLISH', 'news', randomBytes(200 * KIB))));
  },
  // A connection keeps some of its buffers while it is idle.
  'used-connections': resp(5000, () =>
    Buffer.concat([repeat(40, command('GET', 'missing')), command('EXISTS', 'x'.repeat(30 * KIB))]),
  ),
  async idle(clients, scale) {
    await clients.send('resp', 9000 * scale, command('PING'));
    await clients.call('Get', 2000 * scale, 1, keyMessage(Buffer.from('missing')));
  },
  'grpc-readers': (clients, scale) =>
    clients.call('Get', 100 * scale, 100, keyMessage(Buffer.from('medium'))),
  'grpc-large-readers': (clients, scale) =>
    clients.call('Get', 100 * scale, 8, keyMessage(Buffer.from('large'))),
  async 'grpc-calls'(clients, scale) {
    const headers = headerBlock(grpcHeaders('/quorate.v1.Cache/Get'));
    const calls = Array.from({ length: 250 }, (_, i) => [
      http2Frame(FrameType.headers, FrameFlag.endHeaders, 2 * i + 1, headers),
      http2Frame(FrameType.data, FrameFlag.endStream, 2 * i + 1, keyMessage(Buffer.from('small'))),
    ]);
    const request = Buffer.concat(calls.flat());
    const sockets = await clients.connect('grpc', 350 * scale);
    const start = Buffer.concat([Buffer.from(PREFACE), http2Frame(FrameType.settings, 0, 0)]);
    await Promise.all(sockets.map((socket) => firstReply(socket, start)));
    for (const socket of sockets) socket.pause().write(request);
  },
  'http-pipelines': (clients) =>
    clients.send('http', 250, repeat(1500, Buffer.from('GET /v1/keys/small HTTP/1.1\r\nhost: a\r\n\r\n'))),
  'grpc-writers': (clients, scale) =>
    clients.call('Set', 100 * scale, 40, keyMessage(Buffer.from('written'), randomBytes(8 * MIB))),
  'http-readers': (clients) =>
    clients.send(
      'http',
      250,
      repeat(8, Buffer.from('GET /v1/keys/large HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n')),
    ),
  'http-writers': (clients, scale) => {
    const head = `PUT /v1/keys/written HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: ${8 * MIB}\r\n\r\n`;
    return clients.send(
      'http',
      Math.min(250, 250 * scale),
      Buffer.concat([Buffer.from(head), randomBytes(8 * MIB)]),
    );
  },
} satisfies Record<string, Flood>;

export type FloodName = keyof typeof FLOODS;

/** The proxy's buffers: it keeps none that a stream lends it, returns all that it takes, and allocates few. */
import { afterEach, beforeEach, expect, it } from 'vitest';

import '../../support/checked-buffers.js';
import { crc32, createSha1 } from '../../../src/adapters/hashes.js';
import { BUFFERS, MetricsRegistry, must, Prng } from '../../../src/foundation/base/index.js';
import {
  COPIED_WRITE_BYTES,
  type ByteStream,
  type StreamHandler,
} from '../../../src/foundation/ports/index.js';
import { PROXY_DEFAULTS, RespProxy } from '../../../src/proxy/index.js';
import { SimLoop } from '../../sim/world/loop.js';
import { KeptLog, NodeClock, NodeTimers, SeededEntropy } from '../../sim/world/ports.js';
import { bytesAllocatedBy } from '../../support/allocations.js';

const SIZES = [10, 10_000, 200_000, 30, 2_000_000, 70_000, 3_000_000];
const received = Buffer.alloc(65_536);

/** The far end of one of the proxy's streams. */
class Peer implements ByteStream {
  readonly id = 1;
  readonly remoteAddress = '';
  readonly localAddress = '';
  handler!: StreamHandler;
  /** Null while writes are only counted. */
  written: Buffer[] | null = [];
  writtenBytes = 0;

  write(bytes: Uint8Array): boolean {
    // A stream would keep a longer write.
    expect(bytes.length).toBeLessThan(COPIED_WRITE_BYTES);
    this.written?.push(Buffer.from(bytes));
    this.writtenBytes += bytes.length;
    return true;
  }

  bufferedBytes = (): number => 0;
  pause(): void {}
  resume(): void {}
  end(): void {}
  destroy(): void {}

  /** Delivers the bytes in chunks that are overwritten after each call. */
  send(bytes: Buffer, chunkBytes = received.length): void {
    for (let at = 0; at < bytes.length; at += chunkBytes) {
      const count = bytes.copy(received, 0, at, at + chunkBytes);
      this.handler.onData(new Uint8Array(received.buffer, 0, count));
      received.fill('#', 0, count);
    }
  }

  /** What the proxy has written since the last call, without its own commands. */
  take(): Buffer {
    const text = Buffer.concat(this.written?.splice(0) ?? []).toString('latin1');
    return Buffer.from(text.replace(/\*\d+\r\n\$7\r\nSESSION\r\n(\$\d+\r\n\w+\r\n)+/g, ''), 'latin1');
  }
}

const bulk = (text: string): string => `$${text.length}\r\n${text}\r\n`;
const valueOf = (size: number): string => ''.padEnd(size, `${size}abcdefg`);
const set = (size: number): Buffer => Buffer.from(`*3\r\n${['SET', 'k', valueOf(size)].map(bulk).join('')}`);
const reply = (size: number): Buffer => Buffer.from(bulk(valueOf(size)));
const GET = Buffer.from('GET k\r\n');
const OK = Buffer.from('+OK\r\n');

let links: Peer[];
let client: Peer;
let ownedCount: number;

beforeEach(() => {
  const loop = new SimLoop();
  const clock = new NodeClock(loop, 1, 0);
  links = [];
  ownedCount = BUFFERS.ownedCount;
  const proxy = new RespProxy(
    {
      clock,
      timers: new NodeTimers(loop, loop.owner(), clock, 'proxy'),
      entropy: new SeededEntropy(new Prng(1)),
      logger: new KeptLog(loop, 'proxy', null, () => undefined).logger(),
      metrics: new MetricsRegistry(),
      crc32,
      createSha1,
      connect(_address, handler) {
        links.push(Object.assign(new Peer(), { handler }));
        return links.at(-1) as Peer;
      },
    },
    { ...PROXY_DEFAULTS, seeds: ['node:7379'], discovers: false },
  );
  client = new Peer();
  client.handler = proxy.accept(client);
});

afterEach(() => {
  (client.handler as StreamHandler & { abort(reason: 'shutdown'): void }).abort('shutdown');
  expect(BUFFERS.ownedCount).toBe(ownedCount);
});

/** Answers SESSION HEALTH, CLUSTER and BEGIN on the newest link. */
function greet(): Peer {
  const link = must(links.at(-1), 'a link');
  link.send(Buffer.from('+OK\r\n:1\r\n+OK\r\n'));
  return link;
}

it.each([65_536, 9001, 700])('resends the same commands, which arrived in chunks of %i', (chunkBytes) => {
  // They exceed the queue's limit, so the last ones wait as chunks.
  const commands = [...SIZES, ...SIZES].map(set);
  client.send(Buffer.concat(commands), chunkBytes);
  const first = greet();
  first.send(Buffer.concat([OK, OK]));
  expect(first.take().equals(Buffer.concat(commands.slice(0, SIZES.length)))).toBe(true);
  first.handler.onClose();
  const second = greet();
  for (let i = 2; i < commands.length; i++) second.send(OK);
  expect(second.take().equals(Buffer.concat(commands.slice(2)))).toBe(true);
  expect(String(client.take())).toBe(String(OK).repeat(commands.length));
});

it.each([65_536, 9001, 700])('passes on replies that arrive in chunks of %i, on two links', (chunkBytes) => {
  const replies = SIZES.map(reply);
  for (const _ of SIZES) client.send(GET);
  const first = greet();
  first.send(Buffer.concat(replies).subarray(0, 1_500_000), chunkBytes);
  first.handler.onClose();
  greet().send(Buffer.concat(replies.slice(4)), chunkBytes);
  expect(client.take().equals(Buffer.concat(replies))).toBe(true);
});

it('returns its buffers if it closes a client with incomplete and waiting commands and replies', () => {
  client.send(Buffer.concat([GET, ...[...SIZES, ...SIZES].map(set)]).subarray(0, -100));
  greet().send(reply(200_000).subarray(0, -100));
  expect(BUFFERS.ownedCount).toBeGreaterThan(ownedCount);
});

it.each([
  ['GET', 10_000],
  ['GET', 200_000],
  ['GET', 2_000_000],
  ['SET', 10_000],
  ['SET', 200_000],
  ['SET', 2_000_000],
])('allocates at most 0.05 bytes for each byte of a %s of %i bytes', async (name, size) => {
  const [command, answer] = name === 'GET' ? [GET, reply(size)] : [set(size), OK];
  const count = Math.min(200, 2e7 / size);
  client.send(command);
  const link = greet();
  link.send(answer);
  link.written = client.written = null;
  const bytes = await bytesAllocatedBy(async () => {
    for (let i = 0; i < count; i++) {
      client.send(command);
      link.send(answer);
    }
  });
  expect(link.writtenBytes + client.writtenBytes).toBeGreaterThan((count + 1) * size);
  expect(bytes / (count * size)).toBeLessThan(0.05);
});

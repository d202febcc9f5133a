/**
 * Tests malicious peers and gRPC clients against a live node. Memory stays bounded, and only their own connections are
 * affected.
 */
import http2 from 'node:http2';
import net from 'node:net';
import { gzipSync } from 'node:zlib';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';

import { Prng } from '../../../src/foundation/base/index.js';
import {
  figureOf,
  peakResidentBytes,
  residentBytes,
  startSingle,
} from '../../support/processes/live-node.js';
import {
  isAlive,
  Sandbox,
  statusOf,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import {
  FrameFlag,
  FrameType,
  grpcHeaders,
  headerBlock,
  http2Frame,
  RawHttp2,
} from '../../support/clients/raw-http2.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';

const MIB = 1024 * 1024;
const STATUS_PATH = '/quorate.v1.Control/Status';
/** gRPC's RESOURCE_EXHAUSTED. */
const RESOURCE_EXHAUSTED = '8';
const GROWTH_BYTES_MAX = 400 * MIB;

let sandbox: Sandbox;
let node: ServerNode;
const opened: { close: () => void }[] = [];

beforeAll(async () => {
  sandbox = new Sandbox();
  node = await startSingle(sandbox);
});
afterEach(() => {
  for (const connection of opened.splice(0)) connection.close();
});
afterAll(() => sandbox.close());

async function raw(): Promise<RawHttp2> {
  const connection = await RawHttp2.open(node.ports.grpc);
  opened.push(connection);
  return connection;
}

/** Checks that every listener still works and that the process hasn't restarted. */
async function expectServes(): Promise<void> {
  expect(isAlive(node.running?.pid ?? 0)).toBe(true);
  expect((await statusOf(node.grpc))?.ready).toBe(true);
  const client = await RespClient.connect(node.resp);
  opened.push(client);
  expect(await client.call('SET', 'served', 'yes')).toBe('OK');
  expect(await client.call('GET', 'served')).toBe('yes');
}

interface Reply {
  readonly status: string;
  readonly message: string;
}

/** Makes one gRPC call with these bytes. Resolves with its status, or with the reason that it was closed. */
function call(
  path: string,
  body: readonly Uint8Array[],
  headers: Readonly<Record<string, string>> = {},
): Promise<Reply> {
  const session = http2.connect(`http://${node.grpc}`);
  session.on('error', () => undefined); // reported by the stream
  opened.push({ close: () => session.destroy() });
  return new Promise((resolve) => {
    let reply: Reply = { status: 'none', message: '' };
    const note = (told: http2.IncomingHttpHeaders): void => {
      const status = told['grpc-status'];
      if (typeof status === 'string') reply = { status, message: String(told['grpc-message'] ?? '') };
    };
    const stream = session.request({
      ':method': 'POST',
      ':path': path,
      'content-type': 'application/grpc',
      te: 'trailers',
      ...headers,
    });
    stream.on('response', note);
    stream.on('trailers', note);
    stream.on('error', (error) => (reply = { ...reply, message: error.message }));
    stream.on('close', () => resolve(reply));
    stream.resume();
    for (const part of body) stream.write(part);
    stream.end();
  });
}

/** A message's five-byte prefix: the compression flag and the length. */
function prefix(bytes: number, isCompressed = false): Buffer {
  const header = Buffer.alloc(5);
  header[0] = isCompressed ? 1 : 0;
  header.writeUInt32BE(bytes, 1);
  return header;
}

async function untilGone(connection: RawHttp2): Promise<void> {
  await until(() => connection.isOver, 'the node ends it');
}

describe('the gRPC port', () => {
  it('a message over the limit is rejected by its announced size, or by its size after decompression', async () => {
    const beforeBytes = residentBytes(node);
    const announced = await call(STATUS_PATH, [prefix(17 * MIB), Buffer.alloc(1000)]);
    expect(announced.status).toBe(RESOURCE_EXHAUSTED);
    const bomb = gzipSync(Buffer.alloc(256 * MIB));
    expect(bomb.length).toBeLessThan(MIB);
    const inflated = await call(STATUS_PATH, [prefix(bomb.length, true), bomb], { 'grpc-encoding': 'gzip' });
    expect(inflated.status).toBe(RESOURCE_EXHAUSTED);
    expect(peakResidentBytes(node) - beforeBytes).toBeLessThan(200 * MIB);
    // A small message succeeds on the same path, so the rejection was due to the size.
    const small = gzipSync(Buffer.alloc(0));
    const fine = await call(STATUS_PATH, [prefix(small.length, true), small], { 'grpc-encoding': 'gzip' });
    expect(fine.status).toBe('0');
    await expectServes();
  });

  it('a message in frames of one byte each costs bounded memory', async () => {
    const beforeBytes = residentBytes(node);
    const connection = await raw();
    const one = http2Frame(FrameType.data, 0, 1, Uint8Array.of(0));
    const many = Buffer.concat(Array.from({ length: 10_000 }, () => one));
    await connection.send(
      http2Frame(FrameType.headers, FrameFlag.endHeaders, 1, headerBlock(grpcHeaders(STATUS_PATH))),
    );
    await connection.send(http2Frame(FrameType.data, 0, 1, prefix(15 * MIB)));
    // A connection that exceeds its flow control window is closed.
    for (let i = 0; i < 100 && !connection.isOver; i++) await connection.send(many);
    await expectServes();
    expect(peakResidentBytes(node) - beforeBytes).toBeLessThan(GROWTH_BYTES_MAX);
  });

  it('a hundred thousand immediately reset calls affect only their own connection', async () => {
    const beforeBytes = residentBytes(node);
    const connection = await raw();
    const block = headerBlock(grpcHeaders(STATUS_PATH));
    const cancel = Uint8Array.of(0, 0, 0, 8);
    for (let round = 0; round < 100 && !connection.isOver; round++) {
      const frames: Buffer[] = [];
      for (let i = 0; i < 1000; i++) {
        const stream = (round * 1000 + i) * 2 + 1;
        frames.push(
          http2Frame(FrameType.headers, FrameFlag.endHeaders, stream, block),
          http2Frame(FrameType.reset, 0, stream, cancel),
        );
      }
      await connection.send(Buffer.concat(frames));
    }
    await untilGone(connection);
    await expectServes();
    expect(peakResidentBytes(node) - beforeBytes).toBeLessThan(GROWTH_BYTES_MAX);
  });

  it('endless headers affect only their own connection', async () => {
    const beforeBytes = residentBytes(node);
    const connection = await raw();
    await connection.send(http2Frame(FrameType.headers, 0, 1, headerBlock(grpcHeaders(STATUS_PATH))));
    const more = headerBlock(
      Object.fromEntries(Array.from({ length: 100 }, (_, i) => [`x-${i}`, 'v'.repeat(100)])),
    );
    const frame = http2Frame(FrameType.continuation, 0, 1, more);
    const many = Buffer.concat(Array.from({ length: 100 }, () => frame));
    for (let i = 0; i < 50 && !connection.isOver; i++) await connection.send(many);
    await untilGone(connection);
    await expectServes();
    expect(peakResidentBytes(node) - beforeBytes).toBeLessThan(GROWTH_BYTES_MAX);
  });

  it('invalid HTTP/2 affects only its own connection', async () => {
    const prng = new Prng(98);
    const garbage = [
      Buffer.from('GET / HTTP/1.1\r\nhost: x\r\n\r\n'),
      Buffer.from(Array.from({ length: 4096 }, () => prng.below(256))),
      Buffer.concat([Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'), Buffer.alloc(100_000, 0xff)]),
    ];
    for (const bytes of garbage) await untilClosed(node.ports.grpc, bytes);
    await expectServes();
  });
});

/** Sends bytes as an unknown peer, and resolves once the node closes the connection. */
function untilClosed(port: number, bytes: Uint8Array): Promise<void> {
  return new Promise((resolve) => {
    const socket = net.connect(port, '127.0.0.1');
    opened.push({ close: () => socket.destroy() });
    socket.on('error', () => undefined);
    socket.on('data', () => undefined);
    socket.on('close', () => resolve());
    socket.write(bytes);
  });
}

describe('the peer port', () => {
  it('garbage, an oversized length and silence each close the connection, and the node keeps serving', async () => {
    const beforeBytes = residentBytes(node);
    const beforeRejected = await figureOf(node, 'quorate_peer_authentication_failures_total');
    const prng = new Prng(100);
    const lengths = Buffer.alloc(64);
    lengths.writeUInt32LE(0xffffffff, 0);
    const garbage = [
      Buffer.from('GET / HTTP/1.1\r\nhost: x\r\n\r\n'),
      Buffer.from(Array.from({ length: 70_000 }, () => prng.below(256))),
      Buffer.alloc(64, 0xff),
      lengths,
    ];
    for (let round = 0; round < 20; round++) {
      await Promise.all(garbage.map((bytes) => untilClosed(node.ports.peer, bytes)));
    }
    // Silent unknown peers are dropped, no matter how many there are.
    await Promise.all(Array.from({ length: 400 }, () => untilClosed(node.ports.peer, new Uint8Array(0))));
    expect(
      (await figureOf(node, 'quorate_peer_authentication_failures_total')) - beforeRejected,
    ).toBeGreaterThanOrEqual(80);
    expect(peakResidentBytes(node) - beforeBytes).toBeLessThan(GROWTH_BYTES_MAX);
    await expectServes();
  });
});

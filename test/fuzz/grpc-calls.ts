/**
 * Finds the gRPC calls in recorded connections, and turns them into inputs with mutated messages, metadata or frames.
 */
import { createServer } from 'node:http2';
import { Duplex } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { gzipSync } from 'node:zlib';

import type { Prng } from '../../src/foundation/base/index.js';
import { FrameFlag, FrameType, headerBlock, http2Frame, PREFACE } from '../support/clients/raw-http2.js';
import type { Input } from './input.js';
import { splitter } from './length-prefixed.js';
import { bytesOf, mutateBytes, mutateList, mutateText } from './mutations.js';
import { mutateMessage } from './protobuf-mutations.js';

export interface Call {
  readonly path: string;
  readonly headers: readonly (readonly [string, string])[];
  readonly messages: Buffer[];
}

const FRAME = { headerBytes: 9, lengthAt: 0, lengthBytes: 3 };
const MESSAGE = { headerBytes: 5, lengthAt: 1, lengthBytes: 4 };
const WATCH_PATH = '/quorate.v1.Cache/Watch';
const FRAME_BYTES_MAX = 16_384;
const OF_CALLS: readonly unknown[] = [FrameType.headers, FrameType.continuation, FrameType.data];
/** Opens both flow control windows by 1 GiB, so that no response has to wait. */
const GREETING = Buffer.concat([
  bytesOf(PREFACE),
  http2Frame(FrameType.settings, 0, 0, Buffer.from('000440000000', 'hex')),
  http2Frame(FrameType.windowUpdate, 0, 0, Buffer.from('40000000', 'hex')),
]);

export function isHttp2(bytes: Buffer): boolean {
  return bytes.toString('latin1', 0, PREFACE.length) === PREFACE;
}

/** Returns one list of calls per method. A Node.js server decodes them, because the headers are compressed. */
export async function callsIn(connections: readonly Buffer[]): Promise<Call[][]> {
  const calls: Call[] = [];
  const server = createServer().on('stream', (stream, received) => {
    const headers = Object.entries(received).map(([name, value]) => [name, String(value)] as const);
    const call: Call = { path: received[':path'] ?? '', headers, messages: [] };
    calls.push(call);
    const split = splitter(MESSAGE);
    stream.on('data', (bytes: Buffer) =>
      call.messages.push(...split(bytes).map((message) => message.subarray(MESSAGE.headerBytes))),
    );
    stream.on('error', () => undefined); // no call is answered
  });
  for (const bytes of connections.filter(isHttp2)) {
    const socket = new Duplex({ read: () => undefined, write: (_bytes, _encoding, done) => done() });
    server.emit('connection', socket);
    const frames = splitter(FRAME)(bytes.subarray(PREFACE.length)).filter((frame) =>
      OF_CALLS.includes(frame[3]),
    );
    for (const part of [GREETING, ...frames]) {
      socket.push(part);
      await nextTurn();
    }
    socket.destroy();
  }
  const paths = [...new Set(calls.map(({ path }) => path))].sort();
  return paths.map((path) => calls.filter((call) => call.path === path));
}

export function drawCalls(prng: Prng, methods: readonly Call[][], port: number): Input {
  const calls = Array.from({ length: prng.between(1, 6) }, () => prng.pick(prng.pick(methods)));
  const frames = calls.flatMap((call, i) => mutatedFrames(prng.stream(`call ${i}`), call, 2 * i + 1));
  const hasReply = awaitReplies(calls);
  if (prng.chance(0.7)) return { port, bytes: Buffer.concat([GREETING, ...frames]), isWhole: true, hasReply };
  const odd = http2Frame(
    prng.below(11),
    prng.below(64),
    prng.below(6),
    Buffer.alloc(prng.below(9), prng.below(256)),
  );
  const reset = http2Frame(FrameType.reset, 0, 1, Buffer.alloc(4));
  return {
    port,
    hasReply,
    bytes: Buffer.concat(
      mutateList(prng, [GREETING, ...frames], [odd, reset, prng.pick(frames)], mutateBytes),
    ),
  };
}

function mutatedFrames(prng: Prng, call: Call, stream: number): Buffer[] {
  let { headers, messages } = call;
  const isCompressed = prng.chance(0.1);
  if (isCompressed) headers = [...headers, ['grpc-encoding', 'gzip']];
  if (prng.chance(0.3)) {
    headers = mutateList(
      prng,
      headers,
      [['grpc-timeout', '1m']],
      (_, [name, value]) => [name, mutateText(prng, value).slice(0, FRAME_BYTES_MAX / 2)] as const,
    );
  }
  for (let left = prng.below(4); left > 0; left--)
    messages = mutateList(prng, messages, messages, mutateMessage);
  let body: Buffer = Buffer.concat(
    messages.flatMap((message) => {
      const bytes = isCompressed ? gzipSync(message) : message;
      const header = Buffer.alloc(MESSAGE.headerBytes, Number(isCompressed));
      header.writeUInt32BE(bytes.length, MESSAGE.lengthAt);
      return [header, bytes];
    }),
  );
  if (prng.chance(0.1)) body = mutateBytes(prng, body);
  const frames = [
    http2Frame(FrameType.headers, FrameFlag.endHeaders, stream, headerBlock(Object.fromEntries(headers))),
  ];
  for (let at = 0; at < body.length; at += FRAME_BYTES_MAX) {
    frames.push(http2Frame(FrameType.data, 0, stream, body.subarray(at, at + FRAME_BYTES_MAX)));
  }
  return [...frames, http2Frame(FrameType.data, FrameFlag.endStream, stream)];
}

/**
 * Watch calls never finish. A key watch counts as answered after its first response, and other watches may stay silent.
 */
function awaitReplies(calls: readonly Call[]): (received: Buffer) => boolean {
  const streams = new Map(calls.map(({ path }, i) => [2 * i + 1, path]));
  for (const [stream, path] of streams)
    if (path.includes('/Watch') && path !== WATCH_PATH) streams.delete(stream);
  const split = splitter(FRAME);
  return (received) => {
    for (const frame of split(received)) {
      const isLast = (frame.readUInt8(4) & FrameFlag.endStream) !== 0;
      const stream = frame.readUInt32BE(5);
      const isWatching = frame[3] === FrameType.data && streams.get(stream) === WATCH_PATH;
      if (isLast || isWatching || frame[3] === FrameType.reset) streams.delete(stream);
      if (frame[3] === FrameType.goaway) streams.clear();
    }
    return streams.size === 0;
  };
}

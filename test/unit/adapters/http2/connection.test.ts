/** One HTTP/2 connection with gRPC calls on it, frame by frame, over a socket in memory. */
import { Duplex } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { gzipSync } from 'node:zlib';
import { describe, expect, it, onTestFinished, vi } from 'vitest';

import { ServerCall } from '../../../../src/adapters/grpc/server-call.js';
import { Http2Connection, type Http2Options } from '../../../../src/adapters/http2/connection.js';
import { FrameReader } from '../../../../src/adapters/http2/frame-reader.js';
import { ErrorCode, Flag, FrameType, Setting } from '../../../../src/adapters/http2/frames.js';
import { HELD_DATA_BYTES_MAX, HELD_HEADER_BYTES_MAX } from '../../../../src/adapters/http2/held-input.js';
import { HeaderDecoder } from '../../../../src/adapters/http2/hpack.js';
import { InputBudget, Prng } from '../../../../src/base/index.js';
import { mutateBytes } from '../../../fuzz/mutations.js';
import { grpcHeaders, headerBlock, http2Frame } from '../../../support/clients/raw-http2.js';

const KIB = 1024;
const u32 = (value: number): Buffer => Buffer.from(value.toString(16).padStart(8, '0'), 'hex');
const setting = (id: number, value: number): Buffer =>
  http2Frame(FrameType.settings, 0, 0, Buffer.concat([Uint8Array.of(0, id), u32(value)]));
const begin = (id: number, more: object = {}): Buffer =>
  http2Frame(FrameType.headers, Flag.endHeaders, id, headerBlock({ ...grpcHeaders('/echo'), ...more }));
const data = (id: number, bytes: Uint8Array, flags = 0): Buffer =>
  http2Frame(FrameType.data, flags, id, bytes);
const widen = (id: number, bytes: number): Buffer => http2Frame(FrameType.windowUpdate, 0, id, u32(bytes));
const reset = (id: number): Buffer => http2Frame(FrameType.reset, 0, id, u32(8));
const ping = http2Frame(FrameType.ping, 0, 0, new Uint8Array(8));
const framed = (body: Uint8Array, isCompressed = false): Buffer =>
  Buffer.concat([Uint8Array.of(Number(isCompressed)), u32(body.length), body]);
const times = (count: number, make: (id: number) => Buffer): Buffer[] =>
  Array.from({ length: count }, (_, i) => make(2 * i + 1));

/** The client's side of a connection whose calls send each message back. */
class Peer {
  readonly frames: { type: number; streamId: number; payload: Buffer }[] = [];
  readonly calls: ServerCall[] = [];
  readonly budget = new InputBudget(Infinity, () => undefined);
  readonly connection: Http2Connection;
  closedCount = 0;
  isReading = true;
  /** Completes the write that the client has not read. */
  readOn = (): void => undefined;
  private readonly reader = new FrameReader(({ type, streamId, bytes, start, end }) =>
    this.frames.push({ type, streamId, payload: Buffer.from(bytes.subarray(start, end)) }),
  );
  readonly socket = new Duplex({
    read: () => undefined,
    write: (bytes: Buffer, _encoding, done) => {
      this.reader.read(bytes);
      if (this.isReading) done();
      else this.readOn = done;
    },
  });

  constructor(options: Partial<Http2Options> = {}) {
    const caller = { address: 'test', subject: '', onClose: () => undefined };
    this.connection = new Http2Connection(this.socket, {
      streamsMax: 4,
      outputBytesMax: 1024 * KIB,
      ...options,
      onCutOff: () => undefined,
      onStream: (stream, headers) => {
        const origin = {
          connection: this.connection,
          caller,
          input: this.budget,
          messageBytesMax: 256 * KIB,
        };
        const call = new ServerCall(origin, stream, headers);
        this.calls.push(call);
        call.listen({
          onMessage: (bytes) => void call.write(bytes),
          onHalfClose: () => call.finish(0, ''),
          onDrain: () => undefined,
          onClose: () => void this.closedCount++,
        });
      },
    });
    this.socket.push(http2Frame(FrameType.settings, 0, 0));
    onTestFinished(() => void this.socket.destroy());
  }

  async send(...pieces: Uint8Array[]): Promise<this> {
    for (const piece of pieces) this.socket.push(piece);
    for (let i = 0; i < 3; i++) await nextTurn();
    return this;
  }

  payloads(type: number, streamId: number): Buffer[] {
    return this.frames
      .filter((one) => one.type === type && one.streamId === streamId)
      .map((one) => one.payload);
  }

  body(streamId: number): Buffer {
    return Buffer.concat(this.payloads(FrameType.data, streamId));
  }

  trailer(streamId: number, name = 'grpc-status'): string | undefined {
    const block = this.payloads(FrameType.headers, streamId).at(-1) ?? new Uint8Array(0);
    return new HeaderDecoder().decode(block, 0, block.length).get(name);
  }

  get goawayCode(): number | undefined {
    return this.payloads(FrameType.goaway, 0)[0]?.readUInt32BE(4);
  }
}

const MESSAGES = Buffer.concat([0, 1, 300, 20_000, 7].map((bytes) => framed(Buffer.alloc(bytes, 'abc'))));

/** A right conversation with padding, priorities, a header block in pieces, and messages across frames. */
function conversation(): Buffer[] {
  const block = headerBlock(grpcHeaders('/echo'));
  return [
    setting(Setting.headerTableSize, 0),
    http2Frame(
      FrameType.headers,
      Flag.padded | Flag.priority,
      1,
      Buffer.concat([Buffer.from([2, 0, 0, 0, 0, 9]), block.subarray(0, 9), Buffer.alloc(2)]),
    ),
    http2Frame(FrameType.continuation, Flag.endHeaders, 1, block.subarray(9)),
    data(1, Buffer.concat([Uint8Array.of(3), MESSAGES.subarray(0, 7), Buffer.alloc(3)]), Flag.padded),
    begin(3, { 'grpc-encoding': 'gzip', 'grpc-timeout': '1H' }),
    ping,
    http2Frame(77, 0, 0, u32(0)),
    data(1, MESSAGES.subarray(7, 10_000)),
    widen(1, 10),
    data(3, framed(gzipSync('hello'), true), Flag.endStream),
    data(1, MESSAGES.subarray(10_000), Flag.endStream),
    begin(5),
    reset(5),
  ];
}

function cut(prng: Prng, bytes: Buffer, bytesMax: number): Buffer[] {
  const pieces: Buffer[] = [];
  for (let at = 0; at < bytes.length; at += (pieces.at(-1) as Buffer).length)
    pieces.push(bytes.subarray(at, at + prng.between(1, bytesMax)));
  return pieces;
}

describe('a connection', () => {
  it.each([1, 11, 5000, 100_000])('serves the same in pieces of up to %i bytes', async (bytesMax) => {
    const peer = await new Peer().send(...cut(new Prng(52), Buffer.concat(conversation()), bytesMax));
    expect(peer.body(1).equals(MESSAGES)).toBe(true);
    expect(peer.body(3)).toEqual(framed(Buffer.from('hello')));
    expect([peer.trailer(1), peer.trailer(3), peer.goawayCode, peer.closedCount]).toEqual([
      '0',
      '0',
      undefined,
      3,
    ]);
    expect(peer.payloads(FrameType.headers, 1)[0]?.[0]).toBe(0x20); // confirms the size of the client's table
  });

  it('keeps to the windows of the stream and of the connection', async () => {
    const peer = await new Peer().send(setting(Setting.initialWindowSize, 10), begin(1));
    peer.calls[0]?.answer(new Uint8Array(200 * KIB));
    const sentAfter = async (...frames: Buffer[]): Promise<number> =>
      (await peer.send(...frames)).body(1).length;
    expect(await sentAfter()).toBe(10);
    expect(await sentAfter(setting(Setting.initialWindowSize, 0), widen(1, 15))).toBe(15);
    expect(await sentAfter(setting(Setting.initialWindowSize, 1000 * KIB))).toBe(65_535);
    expect(peer.trailer(1)).toBeUndefined();
    expect(await sentAfter(widen(0, 1000 * KIB))).toBe(200 * KIB + 5);
    expect(peer.trailer(1)).toBe('0');
  });

  it('gives a paused call no window and no message, and both when it goes on', async () => {
    const peer = await new Peer().send(begin(1));
    peer.calls[0]?.pause();
    await peer.send(...times(4, () => data(1, framed(new Uint8Array(16_000)))));
    expect([peer.payloads(FrameType.windowUpdate, 1), peer.body(1).length]).toEqual([[], 0]);
    peer.calls[0]?.resume();
    await peer.send();
    expect([peer.payloads(FrameType.windowUpdate, 1), peer.body(1).length]).toEqual([[u32(64_020)], 64_020]);
    peer.calls[0]?.pause();
    await peer.send(...times(5, () => data(1, framed(new Uint8Array(16_000)))));
    expect([peer.goawayCode, peer.budget.bytes]).toEqual([ErrorCode.flowControl, 0]);
  });

  it('keeps the order of messages while a large one is inflated', async () => {
    const messages = [Buffer.alloc(100 * KIB, 'a'), Buffer.from('b')];
    const request = Buffer.concat(messages.map((message) => framed(gzipSync(message), true)));
    const peer = await new Peer().send(setting(Setting.initialWindowSize, 2 ** 20), widen(0, 2 ** 20));
    await peer.send(begin(1, { 'grpc-encoding': 'gzip' }), data(1, request, Flag.endStream));
    while (peer.closedCount === 0) await nextTurn();
    expect(peer.body(1).equals(Buffer.concat(messages.map((message) => framed(message))))).toBe(true);
  });

  it.each([
    ['a malformed deadline', { 'grpc-timeout': 'soon' }, framed(u32(0)), '13'],
    ['an unknown compression', { 'grpc-encoding': 'snappy' }, framed(u32(0), true), '12'],
    ['bytes that are not compressed', { 'grpc-encoding': 'gzip' }, framed(u32(0), true), '13'],
    ['half a message', {}, framed(u32(0)).subarray(0, 7), '13'],
  ])('ends only the call that has %s', async (_what, headers, body, status) => {
    const peer = await new Peer().send(begin(1, headers), data(1, body, Flag.endStream));
    expect([peer.trailer(1), peer.goawayCode]).toEqual([status, undefined]);
  });

  it('ends a call at its deadline, and tells the client to send no more', async () => {
    const peer = await new Peer().send(begin(1, { 'grpc-timeout': '1m' }));
    while (peer.closedCount === 0) await nextTurn();
    expect([peer.trailer(1), peer.payloads(FrameType.reset, 1)]).toEqual(['4', [u32(ErrorCode.none)]]);
  });

  it('sends a message of any length and in any script with the status', async () => {
    const peer = await new Peer().send(begin(1));
    const message = ` 100 % größer\n${'x'.repeat(20_000)} `;
    peer.calls[0]?.finish(3, message);
    const sent = (await peer.send()).trailer(1, 'grpc-message') ?? '';
    expect([decodeURIComponent(sent), /^[!-~][ -~]*[!-~]$/.test(sent)]).toEqual([message, true]);
  });

  it('refuses calls beyond its limit and after GOAWAY, and ends when the others are done', async () => {
    const peer = await new Peer().send(...times(5, begin));
    peer.connection.drain();
    await peer.send(reset(1), begin(11));
    expect([9, 11].map((id) => peer.payloads(FrameType.reset, id))).toEqual([[u32(7)], [u32(7)]]);
    expect(peer.payloads(FrameType.goaway, 0)).toEqual([Buffer.concat([u32(7), u32(0)])]);
    expect(peer.socket.writableEnded).toBe(false);
    await peer.send(...[3, 5, 7].map((id) => data(id, framed(u32(id)), Flag.endStream)));
    expect([peer.trailer(7), peer.socket.writableEnded]).toEqual(['0', true]);
  });

  it('pings a silent client after 30 s, and closes it after 50 s', async () => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
    onTestFinished(() => void vi.useRealTimers());
    const peer = await new Peer().send();
    vi.advanceTimersByTime(30_000);
    expect((await peer.send()).payloads(FrameType.ping, 0)).toHaveLength(1);
    await peer.send(http2Frame(FrameType.ping, Flag.ack, 0, new Uint8Array(8)));
    vi.advanceTimersByTime(45_000);
    expect(peer.socket.destroyed).toBe(false);
    vi.advanceTimersByTime(5_000);
    expect(peer.socket.destroyed).toBe(true);
  });
});

describe('a hostile client', () => {
  const openBlock = http2Frame(FrameType.headers, 0, 1);
  const more = (bytes: number): Buffer => http2Frame(FrameType.continuation, 0, 1, new Uint8Array(bytes));

  it.each([
    [
      'resets calls rapidly',
      times(1100, (id) => Buffer.concat([begin(id), reset(id)])),
      ErrorCode.enhanceYourCalm,
    ],
    ['ignores the limit for calls', times(1100, begin), ErrorCode.enhanceYourCalm],
    [
      'floods with settings',
      times(1100, () => setting(Setting.initialWindowSize, 1)),
      ErrorCode.enhanceYourCalm,
    ],
    [
      'continues headers with empty frames',
      [openBlock, ...times(17, () => more(0))],
      ErrorCode.enhanceYourCalm,
    ],
    [
      'continues headers with full frames',
      [openBlock, ...times(3, () => more(16_384))],
      ErrorCode.enhanceYourCalm,
    ],
    ['interrupts headers', [openBlock, ping], ErrorCode.protocol],
    ['has the server reset its call', [begin(1), widen(1, 0)], ErrorCode.protocol],
    ['overflows a window', [begin(1), widen(1, 2 ** 31 - 1)], ErrorCode.flowControl],
    ['sends data on a stream that never began', [data(1, u32(0))], ErrorCode.protocol],
    [
      'sends data behind the end',
      [begin(1), data(1, u32(0).subarray(4), Flag.endStream), data(1, u32(0))],
      ErrorCode.streamClosed,
    ],
    ['pads more than it sends', [begin(1), data(1, Uint8Array.of(1), Flag.padded)], ErrorCode.protocol],
    ['sends too large a frame', [data(1, new Uint8Array(16_385))], ErrorCode.frameSize],
    ["uses a server's stream", [begin(2)], ErrorCode.protocol],
  ])('E98 that %s loses its connection, and leaves no call', async (_what, frames, code) => {
    vi.useFakeTimers({ toFake: ['performance'] }); // the allowance doesn't grow back on a slow machine
    onTestFinished(() => void vi.useRealTimers());
    const peer = await new Peer().send(...frames);
    expect([peer.goawayCode, peer.socket.writableEnded, peer.closedCount]).toEqual([
      code,
      true,
      peer.calls.length,
    ]);
  });

  it('E98 that pings and does not read is not read either', async () => {
    const peer = new Peer();
    peer.isReading = false;
    await peer.send();
    await peer.send(...times(20, () => Buffer.concat(times(1000, () => ping))));
    expect(peer.connection.output.length).toBeLessThan(150 * KIB);
    peer.isReading = true;
    peer.readOn();
    expect((await peer.send()).payloads(FrameType.ping, 0)).toHaveLength(20_000);
  });

  it('E98 that changes, drops and repeats frames makes nothing throw, and leaves nothing behind', async () => {
    const prng = new Prng(98);
    let answeredCount = 0;
    for (let round = 0; round < 600; round++) {
      const frames = conversation().flatMap((frame, _, all) => {
        if (prng.chance(0.85)) return [frame];
        const changedHead = Buffer.from(frame);
        changedHead[prng.between(3, Math.min(16, frame.length - 1))] = prng.below(
          prng.chance(0.5) ? 10 : 256,
        );
        return prng.pick([
          [],
          [frame, prng.pick(all)],
          [mutateBytes(prng, frame)],
          [changedHead],
          [changedHead],
        ]);
      });
      const peer = await new Peer().send(...cut(prng, Buffer.concat(frames), 9000));
      if (peer.trailer(3) === '0') answeredCount++;
      // The server closes a failed connection by itself after a second.
      if (!peer.socket.closed) await new Promise((resolve) => peer.socket.destroy().once('close', resolve));
      expect([round, peer.closedCount, peer.budget.bytes]).toEqual([round, peer.calls.length, 0]);
    }
    expect(answeredCount).toBeGreaterThan(60);
  });
});

describe('L12 a connection without a login', () => {
  const WITHOUT_LOGIN = { lacksLogin: true, streamsMax: 256 };
  const PART = framed(new Uint8Array(100 * KIB)).subarray(0, 16 * KIB);
  const FILLING = times(HELD_DATA_BYTES_MAX / PART.length, (id) =>
    Buffer.concat([begin(id), data(id, PART)]),
  );
  const grantedTo = (peer: Peer): number =>
    peer.payloads(FrameType.windowUpdate, 0).reduce((sum, bytes) => sum + bytes.readUInt32BE(0), 65_535);

  it('has a small window, which grows only by what ended calls have held, and must not exceed it', async () => {
    const peer = await new Peer(WITHOUT_LOGIN).send(...FILLING);
    expect([grantedTo(peer), peer.goawayCode]).toEqual([HELD_DATA_BYTES_MAX, undefined]);
    await peer.send(reset(1), reset(3));
    expect(grantedTo(peer)).toBe(HELD_DATA_BYTES_MAX + 2 * PART.length);
    expect((await peer.send(data(5, PART), data(7, PART))).goawayCode).toBeUndefined();
    expect((await peer.send(data(9, new Uint8Array(1)))).goawayCode).toBe(ErrorCode.flowControl);
  });

  it('gets the whole window with its login', async () => {
    const peer = await new Peer(WITHOUT_LOGIN).send(...FILLING);
    peer.connection.onLogin();
    await peer.send(data(1, PART));
    expect(grantedTo(peer) - HELD_DATA_BYTES_MAX).toBe(grantedTo(await new Peer().send()));
    expect(peer.goawayCode).toBeUndefined();
  });

  it('is refused calls beyond a limit for all their headers', async () => {
    const calls = times(100, (id) => begin(id, { filler: 'x'.repeat(15 * KIB) }));
    const peer = await new Peer(WITHOUT_LOGIN).send(...calls);
    expect(peer.calls).toHaveLength(Math.floor(HELD_HEADER_BYTES_MAX / (15.3 * KIB)));
    expect(peer.payloads(FrameType.reset, 199)).toEqual([u32(ErrorCode.refusedStream)]);
    expect((await new Peer({ streamsMax: 256 }).send(...calls)).calls).toHaveLength(100);
  });
});

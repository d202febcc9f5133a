/**
 * Tests the gRPC server with unusual and hostile clients over real sockets. The server's only method echoes each
 * message.
 */
import { once } from 'node:events';
import http2 from 'node:http2';
import net from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { gzipSync } from 'node:zlib';
import { describe, expect, it, onTestFinished, vi } from 'vitest';

import { reflectionMethods } from '../../../../src/adapters/grpc/reflection.js';
import type { ServerCall } from '../../../../src/adapters/grpc/server-call.js';
import {
  ANONYMOUS_BYTES_MAX,
  ANONYMOUS_TOTAL_BYTES_MAX,
  GrpcServer,
} from '../../../../src/adapters/grpc/server.js';
import { InputBudget, Prng } from '../../../../src/foundation/base/index.js';
import { mutateBytes } from '../../../fuzz/mutations.js';
import {
  FrameFlag,
  FrameType,
  grpcHeaders,
  headerBlock,
  http2Frame,
  PREFACE,
  RawHttp2,
} from '../../../support/clients/raw-http2.js';

const KIB = 1024;
const u32 = (value: number): Buffer => Buffer.from(value.toString(16).padStart(8, '0'), 'hex');
const initialWindow = (bytes: number): Buffer =>
  http2Frame(FrameType.settings, 0, 0, Buffer.concat([Uint8Array.of(0, 4), u32(bytes)]));
const begin = (id: number, more: object = {}): Buffer =>
  http2Frame(FrameType.headers, FrameFlag.endHeaders, id, headerBlock({ ...grpcHeaders('/echo'), ...more }));
const data = (id: number, bytes: Uint8Array, flags = 0): Buffer =>
  http2Frame(FrameType.data, flags, id, bytes);
const reset = (id: number, code = 8): Buffer => http2Frame(FrameType.reset, 0, id, u32(code));
const PING = http2Frame(FrameType.ping, 0, 0, new Uint8Array(8));
const framed = (body: Uint8Array, isCompressed = false): Buffer =>
  Buffer.concat([Uint8Array.of(Number(isCompressed)), u32(body.length), body]);
/** `make` gets the ids of a client's streams. */
const times = (count: number, make: (id: number) => Buffer | Buffer[]): Buffer[] =>
  Array.from({ length: count }, (_, i) => make(2 * i + 1)).flat();

async function until(isTrue: () => boolean): Promise<void> {
  while (!isTrue()) await nextTurn();
}

const untilOver = (peer: RawHttp2): Promise<void> => until(() => peer.isOver);

class World {
  readonly calls: ServerCall[] = [];
  readonly cutOffs: string[] = [];
  readonly sockets: net.Socket[] = [];
  readonly budget = new InputBudget(Infinity, () => undefined);
  closedCount = 0;
  port = 0;
  readonly limits = { grpcStreamsMax: 256, grpcMessageBytesMax: 256 * KIB, outputBytesMax: 32 * 1024 * KIB };
  readonly server = new GrpcServer(new Map([['/echo', (call) => this.echo(call)], ...reflectionMethods()]), {
    limits: this.limits,
    input: this.budget,
    onCutOff: (reason) => this.cutOffs.push(reason),
  });

  static async start({ hasLogin } = { hasLogin: true }): Promise<World> {
    const world = new World();
    const listener = net.createServer((socket) => {
      world.sockets.push(socket);
      world.server.serve(socket, { address: 'test', subject: '', onClose: () => undefined }, hasLogin);
    });
    await once(listener.listen(0, '127.0.0.1'), 'listening');
    world.port = (listener.address() as net.AddressInfo).port;
    onTestFinished(() => {
      for (const socket of world.sockets) socket.destroy();
      listener.close();
    });
    return world;
  }

  private echo(call: ServerCall): void {
    this.calls.push(call);
    if (call.connection.hasLogin) call.onLogin();
    call.listen({
      onMessage: (bytes) => void call.write(bytes),
      onHalfClose: () => call.finish(),
      onDrain: () => undefined,
      onClose: () => void this.closedCount++,
    });
  }

  async connect(...frames: Buffer[]): Promise<RawHttp2> {
    const peer = await RawHttp2.open(this.port);
    onTestFinished(() => peer.close());
    await until(() => peer.came.has(FrameType.settings));
    await send(peer, ...frames);
    return peer;
  }

  /** Starts a call with Node's client. */
  call(headers: object = {}) {
    const session = http2.connect(`http://127.0.0.1:${this.port}`).on('error', () => undefined);
    onTestFinished(() => session.destroy());
    const stream = session.request({ ...grpcHeaders('/echo'), ...headers });
    const pieces: Buffer[] = [];
    let trailers: http2.IncomingHttpHeaders = {};
    stream.on('data', (bytes: Buffer) => pieces.push(bytes)).on('error', () => undefined);
    for (const event of ['response', 'trailers'])
      stream.on(event, (received: http2.IncomingHttpHeaders) => (trailers = received));
    const outcome = new Promise((resolve) => stream.once('close', resolve)).then(() => ({
      status: trailers['grpc-status'],
      message: decodeURIComponent(String(trailers['grpc-message'])),
      body: Buffer.concat(pieces),
    }));
    return { session, stream, outcome };
  }
}

/** Resolves once the server has processed the frames, or has ended the connection. */
async function send(peer: RawHttp2, ...frames: Buffer[]): Promise<void> {
  const pingsBefore = peer.came.get(FrameType.ping);
  await peer.send(Buffer.concat([...frames, PING]));
  await until(() => peer.isOver || peer.came.get(FrameType.ping) !== pingsBefore);
}

describe('a call', () => {
  it.each([
    [KIB, 1024 * KIB],
    [1024 * KIB, KIB],
  ])('gets a large response after the output limit changes from %i to %i', async (before, after) => {
    const world = await World.start();
    world.limits.outputBytesMax = before;
    const { stream, outcome } = world.call();
    await until(() => world.calls.length === 1);
    world.limits.outputBytesMax = after;
    const [call] = world.calls as [ServerCall];
    call.write(Buffer.alloc(100 * KIB));
    expect(call.connection.caller.output?.fillRatio).toBe(call.queuedBytes / after);
    stream.end();
    expect([(await outcome).status, world.cutOffs]).toEqual(['0', []]);
  });

  it.each([1, 11, 5000])('gets the same messages from frames of %i bytes', async (frameBytes) => {
    const request = Buffer.concat([0, 1, 300, 6000, 7].map((bytes) => framed(Buffer.alloc(bytes, 'abc'))));
    const { stream, outcome } = (await World.start()).call();
    for (let at = 0; at < request.length; at += frameBytes)
      await new Promise((resolve) => stream.write(request.subarray(at, at + frameBytes), resolve));
    stream.end();
    const { status, body } = await outcome;
    expect([status, body.equals(request)]).toEqual(['0', true]);
  });

  it('gets no window and no message while it is paused, and both when it resumes', async () => {
    const world = await World.start();
    const peer = await world.connect(initialWindow(0), begin(1));
    const call = world.calls[0] as ServerCall;
    const windowsBefore = peer.came.get(FrameType.windowUpdate);
    call.pause();
    await send(peer, ...times(4, () => data(1, framed(new Uint8Array(16_000)))));
    await send(peer);
    expect([peer.came.get(FrameType.windowUpdate), call.queuedBytes]).toEqual([windowsBefore, 0]);
    call.resume();
    await until(() => peer.came.get(FrameType.windowUpdate) !== windowsBefore);
    expect(call.queuedBytes).toBe(64_000);
    call.pause();
    await send(peer, ...times(5, () => data(1, framed(new Uint8Array(16_000)))));
    await until(() => world.closedCount === 1);
    expect(world.budget.bytes).toBe(0);
  });

  it('keeps the order of messages while a large one is inflated', async () => {
    const messages = [Buffer.alloc(100 * KIB, 'a'), Buffer.from('b')];
    const { stream, outcome } = (await World.start()).call({ 'grpc-encoding': 'gzip' });
    stream.end(Buffer.concat(messages.map((message) => framed(gzipSync(message), true))));
    expect((await outcome).body.equals(Buffer.concat(messages.map((one) => framed(one))))).toBe(true);
  });

  it.each([
    ['a malformed deadline', { 'grpc-timeout': 'soon' }, framed(u32(0)), '13'],
    ['an unknown compression', { 'grpc-encoding': 'snappy' }, framed(u32(0), true), '12'],
    ['bytes that are not compressed', { 'grpc-encoding': 'gzip' }, framed(u32(0), true), '13'],
    ['half a message', {}, framed(u32(0)).subarray(0, 7), '13'],
  ])('with %s fails, and its connection stays open', async (_what, headers, body, status) => {
    const { session, stream, outcome } = (await World.start()).call(headers);
    stream.end(body);
    expect([(await outcome).status, session.closed]).toEqual([status, false]);
  });

  it('ends at its deadline, although the client is still sending', async () => {
    const world = await World.start();
    expect((await world.call({ 'grpc-timeout': '1m' }).outcome).status).toBe('4');
    await until(() => world.closedCount === 1);
  });

  it('has no deadline if its timeout is too long for a timer', async () => {
    const world = await World.start();
    await world.connect(begin(1, { 'grpc-timeout': '1000H' }));
    expect(world.calls[0]?.timeLeftMs).toBe(Infinity);
  });

  it('has a status message in any script, and a long one keeps its start and its end', async () => {
    const world = await World.start();
    const { outcome } = world.call();
    await until(() => world.calls.length === 1);
    const text = ` 100 % größer\n${'x'.repeat(20_000)} `;
    world.calls[0]?.fail({ code: 'INVALID_ARGUMENT', message: `${text}\ud800` });
    expect((await outcome).message).toMatch(/^ 100 % größer\nx{1000,}\.\.\.x{1000,} \ufffd$/);
  });

  it('is closed by a reset without an error code, although it has unsent output', async () => {
    const world = await World.start();
    const peer = await world.connect(initialWindow(0), begin(1), data(1, framed(u32(0))));
    await send(peer, reset(1, 0));
    await until(() => world.closedCount === 1);
    expect(world.calls[0]?.queuedBytes).toBe(0);
  });

  it('may finish after the server has begun to shut down', async () => {
    const world = await World.start();
    const { session, stream, outcome } = world.call();
    await until(() => world.calls.length === 1);
    const isDown = new Promise<void>((resolve) => world.server.shutDown(3_600_000, resolve));
    await once(session, 'goaway');
    stream.end(framed(u32(7)));
    expect(await outcome).toMatchObject({ status: '0', body: framed(u32(7)) });
    await isDown;
  });
});

describe('a hostile client', () => {
  const openBlock = http2Frame(FrameType.headers, 0, 1);
  /** One field of 4,000 bytes is added to the table, and then named by its index. */
  const headerBomb = Buffer.concat([
    headerBlock(grpcHeaders('/echo')),
    Uint8Array.of(0x40),
    headerBlock({ x: 'v'.repeat(4000) }).subarray(1),
    Buffer.alloc(100, 0x80 + 62),
  ]);

  it.each([
    ['resets calls rapidly', times(2000, (id) => [begin(id), reset(id)])],
    ['ignores the limit for calls', times(1400, begin)],
    ['floods with settings', times(1100, () => initialWindow(1))],
    ['floods with empty data', [begin(1), ...times(1100, () => data(1, new Uint8Array(0)))]],
    ['continues headers forever', [openBlock, ...times(17, () => http2Frame(FrameType.continuation, 0, 1))]],
    ['interrupts headers', [openBlock, PING]],
    ['sends data on a stream that never began', [data(1, u32(0))]],
    ['sends too large a frame', [begin(1), data(1, new Uint8Array(16_385))]],
    ["uses a server's stream", [begin(2)]],
  ])('that %s loses its connection, and leaves no call', async (_what, frames) => {
    vi.useFakeTimers({ toFake: ['performance'] }); // the allowance must not refill on a slow machine
    onTestFinished(() => void vi.useRealTimers());
    const world = await World.start();
    await untilOver(await world.connect(...frames));
    world.sockets[0]?.destroy(); // as the keepalive does if Node.js has only stopped reading
    await until(() => world.closedCount === world.calls.length);
  });

  it('that lets deadlines pass rapidly loses its connection', async () => {
    vi.useFakeTimers({ toFake: ['performance'] });
    onTestFinished(() => void vi.useRealTimers());
    const world = await World.start();
    const peer = await world.connect();
    for (let first = 0; first < 2400 && !peer.isOver; first += 400) {
      await send(peer, ...times(200, (id) => begin(first + id, { 'grpc-timeout': '1n' })));
      await until(() => world.closedCount === world.calls.length);
    }
    expect(world.cutOffs).toEqual(['protocol']);
  });

  it('that sends huge headers before it has acknowledged their limit gets no call', async () => {
    const world = await World.start();
    const socket = net.connect(world.port, '127.0.0.1').on('error', () => undefined);
    const headers = http2Frame(FrameType.headers, FrameFlag.endHeaders, 1, headerBomb);
    socket.resume().write(Buffer.concat([Buffer.from(PREFACE), initialWindow(0), headers]));
    await new Promise((resolve) => socket.once('close', resolve));
    expect([world.calls.length, world.cutOffs]).toEqual([0, ['protocol']]);
  });

  it('that floods with pings and does not read loses its connection', async () => {
    const world = await World.start();
    const socket = net.connect(world.port, '127.0.0.1').on('error', () => undefined);
    onTestFinished(() => void socket.destroy());
    socket.write(Buffer.concat([Buffer.from(PREFACE), initialWindow(0), ...times(20_000, () => PING)]));
    await until(() => world.cutOffs.length > 0);
  });

  it('that changes, drops and repeats frames causes no exception and no leak', async () => {
    const messages = Buffer.concat([0, 1, 300, 20_000, 7].map((bytes) => framed(Buffer.alloc(bytes, 'abc'))));
    const conversation = [
      initialWindow(1000),
      begin(1),
      data(1, messages.subarray(0, 7)),
      begin(3, { 'grpc-encoding': 'gzip', 'grpc-timeout': '1H' }),
      PING,
      data(1, messages.subarray(7, 10_000)),
      http2Frame(FrameType.windowUpdate, 0, 1, u32(10)),
      data(3, framed(gzipSync('hello'), true), FrameFlag.endStream),
      data(1, messages.subarray(10_000), FrameFlag.endStream),
      begin(5),
      reset(5),
    ];
    const prng = new Prng(98);
    const world = await World.start();
    for (let round = 0; round < 300; round++) {
      const frames = conversation.flatMap((frame, _, all) => {
        if (prng.chance(0.85)) return [frame];
        const changed = Buffer.from(frame);
        changed[prng.between(3, Math.min(16, frame.length - 1))] = prng.below(prng.chance(0.5) ? 10 : 256);
        return prng.pick([[], [frame, prng.pick(all)], [mutateBytes(prng, frame)], [changed], [changed]]);
      });
      const socket = net.connect(world.port, '127.0.0.1').on('error', () => undefined);
      socket.write(Buffer.concat([Buffer.from(PREFACE), ...frames]));
      await until(
        () => (world.sockets[round]?.bytesRead ?? 0) > 0 || world.sockets[round]?.destroyed === true,
      );
      for (let i = 0; i < 3; i++) await nextTurn();
      world.sockets[round]?.destroy();
      socket.destroy();
      await until(() => world.closedCount === world.calls.length);
      expect([round, world.budget.bytes]).toEqual([round, 0]);
    }
    expect(world.calls.length).toBeGreaterThan(200);
  });
});

describe('L12 calls without a login', () => {
  const WITHOUT_LOGIN = { hasLogin: false };
  const FILLER = { filler: 'x'.repeat(15 * KIB) };

  it('have small windows until the login', async () => {
    const world = await World.start(WITHOUT_LOGIN);
    const { session } = world.call();
    await until(() => world.calls.length === 1 && session.remoteSettings.initialWindowSize === KIB);
    world.calls[0]?.onLogin();
    await until(() => session.remoteSettings.initialWindowSize === 65_535);
  });

  it('lose their connection if they ignore these windows', async () => {
    const world = await World.start(WITHOUT_LOGIN);
    const part = framed(new Uint8Array(100 * KIB)).subarray(0, 16 * KIB);
    const socket = net.connect(world.port, '127.0.0.1').on('error', () => undefined);
    socket.resume().write(Buffer.concat([Buffer.from(PREFACE), initialWindow(0)]));
    // One call at a time, because Node.js itself closes a connection that exceeds the connection's window.
    for (let sent = 0; sent < 256 && world.cutOffs.length === 0; sent++) {
      socket.write(Buffer.concat([begin(2 * sent + 1), data(2 * sent + 1, part)]));
      await until(() => world.calls.length > sent || world.cutOffs.length > 0);
    }
    await until(() => socket.closed);
    expect(world.cutOffs).toEqual(['no_login']);
    expect(world.calls.length * part.length).toBeLessThanOrEqual(ANONYMOUS_BYTES_MAX);
  });

  it('lose their connection beyond a limit for all their headers', async () => {
    const calls = times(100, (id) => begin(id, FILLER));
    const anonymous = await World.start(WITHOUT_LOGIN);
    await untilOver(await anonymous.connect(...calls));
    expect(anonymous.cutOffs).toEqual(['no_login']);
    const known = await World.start();
    expect([(await known.connect(...calls)).isOver, known.calls.length]).toEqual([false, 100]);
  });

  it.each([false, true])(
    'lose their connection if they leave reflection responses unread (connection has a login: %s)',
    async (hasLogin) => {
      const world = await World.start({ hasLogin });
      const symbol = Buffer.from('quorate.v1.Admin');
      const request = framed(Buffer.concat([Uint8Array.of(0x22, symbol.length), symbol]));
      const path = { ':path': '/grpc.reflection.v1.ServerReflection/ServerReflectionInfo' };
      const calls = times(256, (id) => [begin(id, path), data(id, request)]);
      await untilOver(await world.connect(initialWindow(0), ...calls));
      expect(world.cutOffs).toEqual(['no_login']);
    },
  );

  it('lose their connection if they leave many tiny responses unread', async () => {
    const world = await World.start(WITHOUT_LOGIN);
    const requests = Buffer.concat(times(200, () => framed(new Uint8Array(0))));
    await world.connect(initialWindow(0), ...times(20, (id) => [begin(id), data(id, requests)]));
    expect(world.cutOffs).toEqual(['no_login']);
  });

  it('share one budget, and the connections that hold the most are closed', async () => {
    const world = await World.start(WITHOUT_LOGIN);
    const modest = await world.connect(begin(1));
    const calls = times(60, (id) => begin(id, FILLER));
    for (let i = 0; i < 40; i++) await world.connect(...calls);
    const openCount = 40 - world.cutOffs.length;
    expect(openCount * 60 * FILLER.filler.length).toBeLessThan(ANONYMOUS_TOTAL_BYTES_MAX);
    expect(openCount).toBeGreaterThan(20);
    await send(modest, data(1, framed(u32(0))));
    await until(() => modest.came.has(FrameType.data));
  });
});

describe('requests that no method serves', () => {
  it('get a short response, however long their path is', async () => {
    const world = await World.start();
    const { stream } = world.call({ ':path': `/${'x'.repeat(16 * KIB)}` });
    const [headers] = (await once(stream, 'response')) as [http2.IncomingHttpHeaders];
    expect(headers['grpc-status']).toBe('12');
    expect(headers['grpc-message']?.length).toBeLessThan(KIB);
  });

  it.each(['HEAD', 'GET'])('get status 405 if they use %s', async (method) => {
    const world = await World.start();
    const { stream } = world.call({ ':method': method });
    expect(await once(stream, 'response')).toContainEqual(expect.objectContaining({ ':status': 405 }));
    expect(world.calls).toEqual([]);
  });
});

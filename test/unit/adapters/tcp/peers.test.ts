/**
 * TCP-specific tests beyond the peer network's conformance suite: bytes from unknown peers, slow links, broken
 * connections, and the number of writes. They use real loopback sockets.
 */
import { connect } from 'node:net';
import { NameResolver } from '../../../../src/adapters/dns/name-resolver.js';
import { crc32 } from '../../../../src/adapters/hashes.js';
import { createTcpPeers } from '../../../../src/adapters/peers/network.js';
import { createSystemEntropy, systemClock, systemTimers } from '../../../../src/adapters/system.js';
import { DirectWriter } from '../../../../src/adapters/tcp/streams.js';
import { afterEach, describe, expect, it, vi } from 'vitest';
import {
  encodeHello,
  HandshakeGuard,
  PieceKind,
  PIECE_HEADER_BYTES,
  putPiece,
} from '../../../../src/replication/codec/index.js';
import { ByteWriter, Prng, MetricsRegistry } from '../../../../src/foundation/base/index.js';
import { realWorld } from '../../../conformance/world.js';
import { NodePort } from '../../../../src/adapters/peers/node-port.js';
import { TlsAcceptor } from '../../../../src/adapters/tls/tls-acceptor.js';
import { certificatesOf, TestAuthority } from '../../../support/certificates.js';
import { silentLogger } from '../../../support/silent-logger.js';
import { SlowRelay, startPeer, stopPeer, type TestPeer, type TestPeerOptions } from './peers-support.js';
import { skipWithout } from '../../../support/platforms/features.js';

const MIB = 1024 * 1024;
const peers: TestPeer[] = [];
const relays: SlowRelay[] = [];

async function peer(id: number, options: TestPeerOptions = {}): Promise<TestPeer> {
  const started = await startPeer(id, options);
  peers.push(started);
  return started;
}

/** Two peers that have each other's address. The first reaches the second through a relay. */
async function relayedPair(speed = 1): Promise<{ a: TestPeer; b: TestPeer; relay: SlowRelay }> {
  const [a, b] = [await peer(1, { speed }), await peer(2, { speed })];
  const relay = await SlowRelay.start(b.address);
  relays.push(relay);
  a.network.setAddress(2, relay.address);
  b.network.setAddress(1, a.address);
  return { a, b, relay };
}

async function up(a: TestPeer, to: number, channel: 'raft' | 'forward' | 'bulk', times = 1): Promise<void> {
  a.network.send(to, channel, new Uint8Array(0));
  const fact = `up ${to} ${channel}`;
  await realWorld.until(fact, () => a.events.filter((t) => t === fact).length >= times);
}

/** Opens an unauthenticated connection. Resolves with all received bytes once the other side closes it. */
function connectRaw(address: string, bytes: Uint8Array, end = false): Promise<Uint8Array> {
  const [host, port] = address.split(':');
  return new Promise((resolve) => {
    const parts: Uint8Array[] = [];
    const socket = connect({ host: host as string, port: Number(port) });
    socket.on('error', () => undefined);
    socket.on('data', (part: Buffer) => parts.push(part));
    socket.on('close', () => resolve(Buffer.concat(parts)));
    if (end) socket.end(bytes);
    else socket.write(bytes);
  });
}

function hello(id: number, channel: 'raft' | 'forward', wanted = 1): Uint8Array {
  const guard = new HandshakeGuard({ clusterId: 'alpha', nodeId: id, bootNumber: 1, nonce: `n${id}` });
  return piece(PieceKind.hello, encodeHello(new ByteWriter(), guard.hello(channel, wanted)).slice());
}

function piece(kind: PieceKind, payload: Uint8Array): Uint8Array {
  const target = new Uint8Array(PIECE_HEADER_BYTES + payload.length);
  putPiece(target, 0, kind, payload, crc32);
  return target;
}

const concat = (...parts: Uint8Array[]): Uint8Array => new Uint8Array(Buffer.concat(parts));

afterEach(async () => {
  vi.restoreAllMocks();
  for (const each of peers.splice(0)) await stopPeer(each);
  for (const each of relays.splice(0)) await each.stop();
});

describe('bytes from unknown peers', () => {
  it('garbage, wrong lengths and half a handshake close that connection only', async () => {
    const [a, b] = [await peer(1), await peer(2)];
    a.network.setAddress(2, b.address);
    b.network.setAddress(1, a.address);
    await up(b, 1, 'raft');
    const prng = new Prng(5);
    const wrongVersion = hello(3, 'raft');
    const garbage: [Uint8Array, boolean][] = [
      [new TextEncoder().encode('GET / HTTP/1.1\r\nhost: x\r\n\r\n'), false],
      [Uint8Array.from({ length: 5000 }, () => prng.below(256)), false],
      [new Uint8Array(100), false],
      [Uint8Array.of(0xff, 0xff, 0xff, 0xff, PieceKind.hello, 0, 0, 0, 0), false],
      [piece(PieceKind.whole, new Uint8Array(10)), false],
      [piece(PieceKind.hello, new Uint8Array(10)), false],
      [hello(3, 'raft').slice(0, 20), true],
      [wrongVersion.map((byte, i) => (i === 20 ? byte ^ 1 : byte)), false],
    ];
    for (const [bytes, end] of garbage) await connectRaw(a.address, bytes, end);
    expect(b.network.send(1, 'raft', new Uint8Array(77))).toBe(true);
    await realWorld.until('the good link works', () => a.frames.includes(77));
    expect(b.events).toEqual(['up 1 raft', 'up 1 forward']);
    expect(a.warnings.some((w) => w.includes('malformed'))).toBe(true);
  });

  it('garbage after a good handshake closes that connection only', async () => {
    const a = await peer(1);
    const reply = await connectRaw(
      a.address,
      concat(hello(3, 'raft'), piece(PieceKind.whole, new Uint8Array(5)), new Uint8Array(64).fill(0xab)),
    );
    expect(reply.length).toBeGreaterThan(0);
    expect(a.frames).toEqual([5]);
    const again = await connectRaw(a.address, concat(hello(3, 'raft'), hello(3, 'raft')));
    expect(again.length).toBeGreaterThan(0);
  });

  it('an oversized frame closes its connection before memory is taken for it', async () => {
    const a = await peer(1, { frameBytesMax: 1 * MIB });
    const first = new Uint8Array(1000);
    new DataView(first.buffer).setUint32(0, 2 * MIB);
    await connectRaw(a.address, concat(hello(3, 'raft'), piece(PieceKind.first, first)));
    expect(a.warnings.join()).toMatch(/frame of 2097152 bytes exceeds the limit of 1048576/);
  });

  it('refuses to send a frame that the other side would reject, and reports it', async () => {
    const [a, b] = [await peer(1, { frameBytesMax: 1 * MIB }), await peer(2, { frameBytesMax: 1 * MIB })];
    a.network.setAddress(2, b.address);
    await up(a, 2, 'raft');
    expect(a.network.send(2, 'raft', new Uint8Array(1 * MIB + 1))).toBe(false);
    expect(a.warnings.join()).toMatch(/too large/);
  });

  it('reports a rejection once, however often the peer reconnects', async () => {
    const a = await peer(1);
    for (let i = 0; i < 3; i++) await connectRaw(a.address, hello(3, 'raft', 9));
    expect(a.warnings.filter((w) => w.includes('WRONG_NODE')).length).toBe(1);
  });
});

describe('a slow link', () => {
  it('a vote overtakes an 8 MiB frame, whose pieces count as activity from the sender', async () => {
    const { a, b, relay } = await relayedPair();
    await up(a, 2, 'raft');
    await up(b, 1, 'raft');
    relay.rate = 20_000; // 20 MB/s: 8 MiB take about 0.4 s
    const large = new Uint8Array(8 * MIB);
    for (let i = 0; i < 3; i++) expect(a.network.send(2, 'raft', large)).toBe(true);
    const heard = b.heard();
    await realWorld.until('the large one is under way', () => b.heard() > heard + 2);
    expect(a.network.send(2, 'raft', new Uint8Array(99))).toBe(true);
    await realWorld.until('the small one', () => b.frames.includes(99));
    expect(b.frames.filter((size) => size === large.length).length).toBeLessThan(3);
    relay.rate = Infinity;
    await realWorld.until('all', () => b.frames.filter((size) => size === large.length).length === 3);
    expect(a.events).toEqual(['up 2 raft', 'up 2 forward']);
  });

  it('64 frames of 8 MiB at once: the queue takes its 32 MiB and rejects the rest', async () => {
    const { a, relay } = await relayedPair();
    await up(a, 2, 'raft');
    relay.rate = 1;
    const large = new Uint8Array(8 * MIB);
    let taken = 0;
    for (let i = 0; i < 64; i++) if (a.network.send(2, 'raft', large)) taken++;
    expect(taken).toBe(3);
  });

  it('frames with a body keep their order, are overtaken by other frames, and never use their queue space', async () => {
    const { a, b, relay } = await relayedPair();
    await up(a, 2, 'raft');
    relay.rate = 1;
    const [head, body] = [new Uint8Array(40), new Uint8Array(8 * MIB)];
    let taken = 0;
    while (a.network.sendLarge(2, head, body)) taken++;
    expect(taken).toBe(7);
    expect(a.network.sendLarge(2, head, body.subarray(0, 10))).toBe(true);
    expect(a.network.largeFramesQueued(2)).toBe(8);
    expect(a.network.send(2, 'raft', new Uint8Array(99))).toBe(true);
    relay.rate = Infinity;
    await realWorld.until('the last one', () => b.frames.includes(50));
    expect(b.frames.filter((size) => size > 0)).toEqual([99, ...Array<number>(7).fill(8 * MIB + 40), 50]);
    expect(a.network.largeFramesQueued(2)).toBe(0);
  });

  it('a flooded, stalled forward channel holds up neither raft nor its own end', async () => {
    const { a, b, relay } = await relayedPair();
    await up(a, 2, 'raft');
    await up(a, 2, 'forward');
    relay.rate = 50;
    let flooded = 0;
    while (a.network.send(2, 'forward', new Uint8Array(100_000))) flooded++;
    expect(flooded).toBeLessThanOrEqual(168);
    relay.rate = Infinity;
    expect(a.network.send(2, 'raft', new Uint8Array(42))).toBe(true);
    await realWorld.until('raft', () => b.frames.includes(42));
    await realWorld.until('drain', () => a.events.includes('drain 2 forward'));
  });
});

describe('the link that raft and forward frames share', () => {
  it('keeps forward frames of any size in order, while a raft frame passes those that wait', async () => {
    const { a, b } = await relayedPair();
    await up(a, 2, 'forward');
    const prng = new Prng(3);
    const sizes = Array.from({ length: 60 }, (_, i) => 100 + i + prng.pick([0, 0, 100_000, 300_000]));
    for (const size of sizes) {
      expect(a.network.send(2, 'forward', new Uint8Array(size))).toBe(true);
      if (prng.chance(0.1)) a.network.sendLarge(2, new Uint8Array(1), new Uint8Array(MIB));
    }
    a.network.send(2, 'raft', new Uint8Array(42));
    const forwarded = (): number[] => b.frames.filter((size) => sizes.includes(size));
    await realWorld.until('all', () => forwarded().length === sizes.length);
    expect(forwarded()).toEqual(sizes);
    expect(b.frames.slice(0, 10)).toContain(42);
  });
});

describe('a broken connection', () => {
  it('takes the whole link down on both sides, and up again, and stays up', async () => {
    const { a, b, relay } = await relayedPair();
    await up(a, 2, 'forward');
    await up(b, 1, 'forward');
    for (let round = 2; round <= 4; round++) {
      relay.cut();
      await up(a, 2, 'forward', round);
      await up(b, 1, 'forward', round);
    }
    await realWorld.observeQuiet();
    const count = (events: string[], word: string): number =>
      events.filter((t) => t.startsWith(word) && t.endsWith('forward')).length;
    expect([count(a.events, 'down'), count(b.events, 'down')]).toEqual([3, 3]);
    expect([count(a.events, 'up'), count(b.events, 'up')]).toEqual([4, 4]);
    expect(a.network.send(2, 'forward', new Uint8Array(8))).toBe(true);
    expect(b.network.send(1, 'forward', new Uint8Array(9))).toBe(true);
    await realWorld.until('both ways', () => a.frames.includes(9) && b.frames.includes(8));
  });
});

describe('a peer whose process has exited', () => {
  it('is reported as exited because its port is closed, unlike one that only lost its links', async () => {
    const { a, b, relay } = await relayedPair();
    await up(a, 2, 'raft');
    await up(b, 1, 'raft');
    relay.cut();
    await up(a, 2, 'raft', 2);
    expect(a.events).not.toContain('ended 2');
    await relay.stop();
    // It still sends on its own connection, so it is alive, whatever blocks the other direction.
    await realWorld.until('down', () => a.events.filter((t) => t === 'down 2 raft').length === 2);
    await stopPeer(b);
    await realWorld.until('ended', () => a.events.includes('ended 2'));
  });
});

describe('a silent connection', () => {
  it('is dropped on both sides after 5 s, although nothing closed it', async () => {
    const { a, b, relay } = await relayedPair(10);
    await up(a, 2, 'raft');
    await up(b, 1, 'raft');
    relay.stalled = true;
    const startMs = performance.now();
    await realWorld.until('down', () => a.events.includes('down 2 raft') && b.events.includes('down 1 raft'));
    expect(performance.now() - startMs).toBeGreaterThan(400);
    relay.stalled = false;
    await up(a, 2, 'raft', 2);
  });
});

describe('writing', () => {
  it('writes the raft and forward frames of one turn with one write', async () => {
    const [a, b] = [await peer(1), await peer(2)];
    a.network.setAddress(2, b.address);
    b.network.setAddress(1, a.address);
    await up(a, 2, 'forward');
    const write = vi.spyOn(DirectWriter.prototype, 'write');
    for (let i = 0; i < 500; i++) a.network.send(2, i % 2 === 0 ? 'raft' : 'forward', new Uint8Array(64));
    expect(write).toHaveBeenCalledTimes(0);
    await Promise.resolve();
    await realWorld.until('all', () => b.frames.filter((size) => size === 64).length === 500);
    const large = write.mock.calls.filter(([, length]) => length > 1000);
    expect(large.length).toBe(1);
  });
});

it('looks the name of a peer up with each dial', async (context) => {
  skipWithout('loopback addresses other than 127.0.0.1', context);
  let lookups = 0;
  const names = new NameResolver(null, () => Promise.resolve([lookups++ === 0 ? '127.0.0.9' : '127.0.0.1']));
  const [a, b] = [await peer(1, { names }), await peer(2)];
  a.network.setAddress(2, b.address.replace('127.0.0.1', 'node.example'));
  await up(a, 2, 'raft');
  expect(a.events.filter((fact) => fact.startsWith('ended'))).toEqual(['ended 2']);
  expect(lookups).toBe(2);
});

describe('slow DNS', () => {
  const silent = (): Promise<never> => new Promise(() => undefined);

  it("a lookup doesn't count toward the handshake's time limit", async () => {
    let answer = (_: string[]): void => undefined;
    const names = new NameResolver(null, () => new Promise((resolve) => (answer = resolve)));
    const resolve = vi.spyOn(names, 'resolve');
    const [a, b] = [await peer(1, { names, speed: 2 }), await peer(2, { speed: 2 })];
    a.network.setAddress(2, b.address.replace('127.0.0.1', 'node.example'));
    const linked = up(a, 2, 'raft');
    // This connection is younger than the link's, and is closed when its own handshake times out.
    await connectRaw(a.address, hello(3, 'raft').slice(0, 20));
    answer(['127.0.0.1']);
    await linked;
    expect(resolve).toHaveBeenCalledTimes(1);
  });

  it('a node that has never resolved a name connects back to where the peer connected from', async () => {
    const [a, b] = [await peer(1, { names: new NameResolver(null, silent) }), await peer(2)];
    a.network.setAddress(2, b.address.replace('127.0.0.1', 'node.example'));
    b.network.setAddress(1, a.address);
    await Promise.all([up(a, 2, 'raft'), up(b, 1, 'raft')]);
  });

  it("another node at a name's old address isn't taken for the name's new owner", async () => {
    let answer: Promise<string[]> = silent();
    const names = new NameResolver(null, () => answer);
    names.suggest('node.example', '127.0.0.1');
    const [a, other] = [await peer(1, { names }), await peer(3)];
    a.network.setAddress(2, other.address.replace('127.0.0.1', 'node.example'));
    a.network.send(2, 'raft', new Uint8Array(0));
    await realWorld.until('the rejection', () => a.warnings.some((text) => text.includes('rejected')));
    expect(a.events).not.toContain('other 3');
    answer = Promise.resolve(['127.0.0.1']);
    names.cancel();
    await realWorld.until('DNS confirms the address', () => a.events.includes('other 3'));
  });
});

describe('moving frames to one connection', () => {
  it('keeps their order although the old connection is slower, and starts over after a break', async () => {
    const [low, high] = [await peer(1, { speed: 2 }), await peer(2, { speed: 2 })];
    const relay = await SlowRelay.start(low.address);
    relays.push(relay);
    relay.rate = 100;
    low.network.setAddress(2, high.address);
    high.network.setAddress(1, relay.address);
    for (const times of [1, 2]) {
      await up(high, 1, 'forward', times);
      relay.passedBytes = low.frames.length = 0;
      const sent: number[] = [];
      const received = (): number[] => low.frames.filter((length) => length > 0);
      await realWorld.until('frames bypass the relay', () => {
        const length = 200 + sent.length;
        expect(high.network.send(1, 'forward', new Uint8Array(length))).toBe(true);
        sent.push(length);
        return received().reduce((sum, each) => sum + each, 0) > relay.passedBytes;
      });
      high.network.send(1, 'forward', new Uint8Array(MIB));
      await realWorld.until('the last frame', () => low.frames.includes(MIB));
      expect(received()).toEqual([...sent, MIB]);
      low.network.send(2, 'raft', new Uint8Array(times));
      await realWorld.until('the response', () => high.frames.includes(times));

      relay.cut();
      const isDown = ({ events }: TestPeer): boolean =>
        events.filter((each) => /^down . forward/.test(each)).length >= times;
      await realWorld.until('both report the break', () => isDown(low) && isDown(high));
    }
    expect([...low.warnings, ...high.warnings]).toEqual([]);
  });

  it.each([true, false])('needs the same certificate on both connections (same: %s)', async (isSame) => {
    const authority = await TestAuthority.create();
    const certificates = certificatesOf(await authority.issue(['127.0.0.1']));
    const other = certificatesOf(await authority.issue(['other.example']));
    const acceptor = new TlsAcceptor({
      listener: 'peer',
      certificates,
      isOptional: false,
      clientAuth: 'require',
      isForNodes: true,
      metrics: new MetricsRegistry(),
      logger: silentLogger,
    });
    const securePeer = (id: number, dialsWith: typeof certificates): Promise<TestPeer> => {
      const port = new NodePort((serve) => acceptor.protect(serve));

      return peer(id, { speed: 2, port, tls: { certificates: dialsWith, isOptional: false } });
    };
    const [low, high] = [
      await securePeer(1, isSame ? certificates : other),
      await securePeer(2, certificates),
    ];
    const relay = await SlowRelay.start(low.address);
    relays.push(relay);
    low.network.setAddress(2, high.address);
    high.network.setAddress(1, relay.address);
    await up(high, 1, 'forward');
    const heard = high.heard();
    await realWorld.until('several rounds of keep-alives', () => high.heard() >= heard + 8);
    high.network.send(1, 'forward', new Uint8Array(MIB));
    await realWorld.until('the frame', () => low.frames.includes(MIB));
    expect(relay.passedBytes < MIB).toBe(isSame);
  });

  it.each([
    ['from the node with the lower id', 1, 1],
    ['on a link that is not up', 3, 0],
  ])('a move %s closes the connection', async (_what, id, warningCount) => {
    const node = await peer(2);
    const pieces = [piece(PieceKind.move, new Uint8Array(0)), piece(PieceKind.whole, Uint8Array.of(1))];
    await connectRaw(node.address, concat(hello(id, 'raft', 2), ...pieces));
    expect(node.frames).toEqual([]);
    expect(node.warnings).toHaveLength(warningCount);
  });
});

it('drops frames until it has started, since clients can reach a node before its peers can', () => {
  const ports = { timers: systemTimers, clock: systemClock, entropy: createSystemEntropy() };
  const network = createTcpPeers({ crc32, logger: silentLogger, ...ports });
  network.setAddress(2, '127.0.0.1:1');
  const frame = new Uint8Array(1);
  expect([network.send(2, 'forward', frame), network.sendLarge(2, frame, frame)]).toEqual([false, false]);
});

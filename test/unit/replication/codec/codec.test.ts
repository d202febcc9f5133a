/**
 * Goal: every frame decodes to what was encoded, and any other byte sequence is rejected cleanly. Method: encode one of
 * each message, then truncate each frame at every byte, add an extra byte, and flip each bit.
 */
import { describe, expect, it } from 'vitest';
import { ByteWriter, InvariantError } from '../../../../src/foundation/base/index.js';
import {
  beginStreamFrame,
  BusFrameWriter,
  decodeBulkFrame,
  decodeForwardFrame,
  decodeHello,
  decodeRaftFrame,
  decodeWelcome,
  encodeBulkFrame,
  encodeHello,
  encodeMap,
  encodeAddressRecords,
  encodeReachability,
  encodeLeaving,
  encodeMapRequest,
  encodeMemoryReport,
  encodeRelayed,
  encodeUses,
  encodeUndelivered,
  encodeWelcome,
  ForwardRequestWriter,
  ForwardResponseWriter,
  GossipWriter,
  HandshakeGuard,
  MalformedFrame,
  RaftFrameWriter,
  RAFT_FRAME_HEADER_BYTES,
  type ForwardVisitor,
  type RaftFrameHeader,
} from '../../../../src/replication/codec/index.js';
import type { Message } from '../../../../src/replication/raft/index.js';
import { BULK_FRAMES, HEADER, MESSAGES as BASIC_MESSAGES, READ_MESSAGES } from './samples.js';

const MESSAGES = [...BASIC_MESSAGES, ...READ_MESSAGES];

function raftFrame(messages: readonly Message[] = MESSAGES): Uint8Array {
  const writer = new RaftFrameWriter();
  writer.begin(HEADER);
  messages.forEach((message, i) => writer.add(i * 1000, message));
  return writer.finish().slice();
}

/** Decodes a Raft frame into plain data. */
function readRaft(bytes: Uint8Array): unknown[] {
  const seen: unknown[] = [];
  decodeRaftFrame(bytes, {
    onHeader: (header) => seen.push(header),
    onMessage: (group, message) => seen.push([group, message]),
  });
  return seen;
}

/** Decodes a forward frame into plain data. */
function readForward(bytes: Uint8Array): unknown[] {
  const seen: unknown[] = [];
  const visitor: ForwardVisitor = {
    onRequests: (mapVersion, count) => seen.push(['requests', mapVersion, count]),
    onRequest: ({ id, shard, hops, remainingMs, bytes: b, start, end }) =>
      seen.push([id, shard, hops, remainingMs, [...b.subarray(start, end)]]),
    onResponses: (mapVersion, count) => seen.push(['responses', mapVersion, count]),
    onResponse: (id, b, start, end) => seen.push([id, [...b.subarray(start, end)]]),
    onGossip: (node, mapVersion) => seen.push(['gossip', node, mapVersion]),
    onGossipGroup: (group, term, version, leader) => seen.push([group, term, version, leader]),
    onMemory: (report) => seen.push(['memory', report]),
    onUses: (message) => seen.push(['uses', message]),
    onReachability: (statements) => seen.push(['hearing', statements]),
    onAddresses: (records) => seen.push(['addresses', records]),
    onLeaving: (node) => seen.push(['leaving', node]),
    onRelayed: (from, to, batch, b, start, end) =>
      seen.push(['relayed', from, to, batch, [...b.subarray(start, end)]]),
    onStream: (bytes, start, end) => seen.push(['stream', [...bytes.subarray(start, end)]]),
    onUndelivered: (to, batch) => seen.push(['undelivered', to, batch]),
    onBusFrame: (number) => seen.push(['bus', number]),
    onBusMessage: (topic, b, start, end) => seen.push([topic, [...b.subarray(start, end)]]),
    onMapRequest: (known) => seen.push(['map request', known]),
    onMap: (version, b, start, end) => seen.push(['map', version, [...b.subarray(start, end)]]),
  };
  decodeForwardFrame(bytes, visitor);
  return seen;
}

function requestFrame(): Uint8Array {
  const writer = new ForwardRequestWriter();
  writer.begin(9);
  writer.add(0xffffffff, 16, 2, 4999.9, Uint8Array.of(0, 1, 2, 3), 1, 3);
  writer.add(5, 1, 0, 0, new Uint8Array(0));
  return writer.finish().slice();
}

function busFrame(): Uint8Array {
  const writer = new BusFrameWriter();
  writer.begin(2 ** 32 - 1);
  writer.add(3, Uint8Array.of(0, 1, 2, 3), 1, 3);
  writer.add(5, new Uint8Array(0), 0, 0);
  return writer.finish().slice();
}

function responseFrame(): Uint8Array {
  const writer = new ForwardResponseWriter();
  writer.begin(10);
  writer.add(5, Uint8Array.of(9, 8, 7), 0, 2);
  return writer.finish().slice();
}

function gossipFrame(): Uint8Array {
  const writer = new GossipWriter();
  writer.begin(2, 11);
  writer.add(1, 2 ** 52, 3, 2);
  writer.add(7, 1, 1, 0);
  return writer.finish().slice();
}

const identity = { clusterId: 'c-1', nodeId: 1, bootNumber: 4, nonce: 'aa' };
const guard = new HandshakeGuard(identity);

/** Every frame with the function that reads it. */
const FRAMES: readonly [string, Uint8Array, (bytes: Uint8Array) => unknown][] = [
  ['raft', raftFrame(), readRaft],
  ['raft heartbeat', raftFrame([]), readRaft],
  ['requests', requestFrame(), readForward],
  ['responses', responseFrame(), readForward],
  ['gossip', gossipFrame(), readForward],
  ['bus', busFrame(), readForward],
  ['map request', encodeMapRequest(new ByteWriter(), 3).slice(), readForward],
  ['map', encodeMap(new ByteWriter(), 3, Uint8Array.of(1, 2)).slice(), readForward],
  ['hello', encodeHello(new ByteWriter(), guard.hello('bulk', 2)).slice(), decodeHello],
  [
    'welcome',
    encodeWelcome(
      new ByteWriter(),
      guard.welcome({ kind: 'rejected', reason: 'WRONG_NODE', text: 'x' }),
    ).slice(),
    decodeWelcome,
  ],
  ...BULK_FRAMES.map(
    (frame) =>
      [`bulk ${frame.kind}`, encodeBulkFrame(new ByteWriter(), frame).slice(), decodeBulkFrame] as const,
  ),
].map(([name, bytes, read]) => [name, bytes, read] as [string, Uint8Array, (b: Uint8Array) => unknown]);

describe('raft frames', () => {
  it('decode to the messages that were added, in order', () => {
    expect(readRaft(raftFrame())).toEqual([HEADER, ...MESSAGES.map((m, i) => [i * 1000, m])]);
  });

  it('without messages are heartbeats of 34 bytes', () => {
    expect(raftFrame([]).length).toBe(RAFT_FRAME_HEADER_BYTES);
    expect(readRaft(raftFrame([]))).toEqual([HEADER]);
    const short: RaftFrameHeader = { ...HEADER, isLowOnDisk: true };
    const writer = new RaftFrameWriter();
    writer.begin(short);
    expect(readRaft(writer.finish())).toEqual([short]);
  });

  it('copy entry data, so that a reused socket buffer does not change an entry', () => {
    const bytes = raftFrame();
    const [, first] = readRaft(bytes) as [unknown, [number, Message]];
    bytes.fill(0);
    expect(first[1]).toEqual(MESSAGES[0]);
  });

  it('can be written by a reused writer', () => {
    const writer = new RaftFrameWriter();
    writer.begin(HEADER);
    writer.add(1, MESSAGES[0] as Message);
    writer.finish();
    writer.begin(HEADER);
    expect(readRaft(writer.finish())).toEqual([HEADER]);
    expect(writer.count).toBe(0);
  });

  it('are not built from entries with a gap, or from a term that isn’t a safe integer', () => {
    const writer = new RaftFrameWriter();
    writer.begin(HEADER);
    const append = MESSAGES[0] as Extract<Message, { type: 'append' }>;
    expect(() => writer.add(1, { ...append, prevIndex: 7 })).toThrow(InvariantError);
    expect(() => writer.add(1, { ...append, term: 2 ** 53 })).toThrow(InvariantError);
    expect(() => writer.add(1, { ...append, to: -1 })).toThrow(InvariantError);
  });

  it('let errors of the visitor through', () => {
    const boom = new Error('mine');
    const visit = (): void =>
      decodeRaftFrame(raftFrame(), {
        onHeader: () => {
          throw boom;
        },
        onMessage: () => undefined,
      });
    expect(visit).toThrow(boom);
  });
});

describe('forward frames', () => {
  it('have requests with their deadlines rounded down', () => {
    expect(readForward(requestFrame())).toEqual([
      ['requests', 9, 2],
      [0xffffffff, 16, 2, 4999, [1, 2]],
      [5, 1, 0, 0, []],
    ]);
  });

  it('have responses, gossip and maps', () => {
    expect(readForward(responseFrame())).toEqual([
      ['responses', 10, 1],
      [5, [9, 8]],
    ]);
    expect(readForward(gossipFrame())).toEqual([
      ['gossip', 2, 11],
      [1, 2 ** 52, 3, 2],
      [7, 1, 1, 0],
    ]);
    const w = new ByteWriter();
    expect(readForward(encodeMapRequest(w, 3))).toEqual([['map request', 3]]);
    expect(readForward(encodeMap(w, 4, Uint8Array.of(1, 2)))).toEqual([['map', 4, [1, 2]]]);
  });
});

describe('bus frames', () => {
  it('have a number and messages, or only a number', () => {
    expect(readForward(busFrame())).toEqual([
      ['bus', 2 ** 32 - 1],
      [3, [1, 2]],
      [5, []],
    ]);
    const writer = new BusFrameWriter();
    writer.begin(7);
    expect(readForward(writer.finish())).toEqual([['bus', 7]]);
  });
});

describe('memory frames', () => {
  it('have limits, usage and accesses', () => {
    const rows = [
      {
        group: 3,
        charge: 2 ** 40,
        items: 7,
        budgetVersion: 2,
        budgetBytes: 2 ** 41,
        budgetItems: 0,
        orphanedBytes: 2 ** 38,
        evictableBytes: 2 ** 37,
        intakeBytes: 2 ** 36,
        intakeItems: 3,
        evictedBytes: 2 ** 35,
        evictedItems: 2,
        neededBytes: 2 ** 42,
        neededItems: 0,
        evictionValue: 0.25,
        offerValue: 4,
      },
      {
        group: 4,
        charge: 0,
        items: 0,
        budgetVersion: 0,
        budgetBytes: 0,
        budgetItems: 9,
        orphanedBytes: 0,
        evictableBytes: 0,
        intakeBytes: 0,
        intakeItems: 0,
        evictedBytes: 0,
        evictedItems: 0,
        neededBytes: 0,
        neededItems: 10,
        evictionValue: Infinity,
        offerValue: Infinity,
      },
    ];
    const report = { node: 2, bytesMax: 2 ** 42, itemsMax: 5, rows };
    const w = new ByteWriter(16);
    expect(readForward(encodeMemoryReport(w, report))).toEqual([['memory', report]]);
    for (const message of [
      { group: 7, topic: 'reads', table: 0, hashes: [1, -1] },
      { group: 7, topic: 'served', touched: [1, -1], cold: [2] },
      { group: 7, topic: 'request', table: 2 ** 32 - 1, cursor: 2 ** 33 },
      { group: 7, topic: 'usages', table: 0, cursor: 1, next: 2 ** 33, hashes: [1, -1], usages: [16, 127] },
      { group: 7, topic: 'nearHits', keys: [Uint8Array.of(1, 2), Uint8Array.of(3)] },
    ] as const) {
      expect(readForward(encodeUses(w, message))).toEqual([['uses', message]]);
      expect(() => readForward(encodeUses(w, message).slice(0, -1))).toThrow(MalformedFrame);
    }
  });
});

describe('the reachability frame', () => {
  it('survives the round trip, and is rejected when truncated', () => {
    const statements = [
      { node: 1, bootNumber: 2 ** 52, sequence: 3, unreachable: [2, 2 ** 32 - 1] },
      { node: 2, bootNumber: 1, sequence: 1, unreachable: [] },
    ];
    const frame = encodeReachability(new ByteWriter(8), statements).slice();
    expect(readForward(frame)).toEqual([['hearing', statements]]);
    for (let length = 0; length < frame.length; length++)
      expect(() => readForward(frame.subarray(0, length))).toThrow(MalformedFrame);
  });
});

describe('the address frame', () => {
  it('survives the round trip, and is rejected when truncated', () => {
    const addresses = {
      grpc: 'a:1',
      peer: 'b:2',
      resp: '',
      respMoved: 'c:3',
      respSentinel: 'e:5',
      http: '[::1]:4',
    };
    const records = [
      { node: 2 ** 32 - 1, bootNumber: 2 ** 52, addresses },
      { node: 1, bootNumber: 1, addresses: { ...addresses, resp: 'd:5' } },
    ];
    const frame = encodeAddressRecords(new ByteWriter(8), records).slice();
    expect(readForward(frame)).toEqual([['addresses', records]]);
    for (let length = 0; length < frame.length; length++)
      expect(() => readForward(frame.subarray(0, length))).toThrow(MalformedFrame);
  });
});

describe('the frame of a node that shuts down', () => {
  it('names the node, and its length is known in advance', () => {
    const frame = encodeLeaving(new ByteWriter(8), 2 ** 32 - 1);
    expect(readForward(frame)).toEqual([['leaving', 2 ** 32 - 1]]);
    expect(() => readForward(frame.slice(0, -1))).toThrow(MalformedFrame);
    expect(() => readForward(Uint8Array.of(...frame, 0))).toThrow(MalformedFrame);
  });
});

describe('frames that a third node forwards', () => {
  const frame = encodeRelayed(new ByteWriter(8), 1, 2 ** 32 - 1, 7, requestFrame()).slice();

  it('contain the original frame and its receiver', () => {
    expect(readForward(frame)).toEqual([['relayed', 1, 2 ** 32 - 1, 7, [...requestFrame()]]]);
    expect(readForward(encodeUndelivered(new ByteWriter(8), 3, 7))).toEqual([['undelivered', 3, 7]]);
  });

  it('have a length that is known in advance', () => {
    expect(() => readForward(frame.slice(0, -1))).toThrow(MalformedFrame);
    expect(() => readForward(Uint8Array.of(...frame, 0))).toThrow(MalformedFrame);
  });
});

describe('bulk frames', () => {
  it.each(BULK_FRAMES.map((frame) => [frame.kind, frame] as const))('%s decodes to itself', (_, frame) => {
    expect(decodeBulkFrame(encodeBulkFrame(new ByteWriter(), frame))).toEqual(frame);
  });
});

describe.each(FRAMES)('a %s frame', (_name, bytes, read) => {
  it('is rejected when truncated at any byte', () => {
    for (let end = 0; end < bytes.length; end++) {
      expect(() => read(bytes.slice(0, end)), `cut at ${end}`).toThrow(MalformedFrame);
    }
  });

  it('is rejected with an extra byte', () => {
    expect(() => read(Uint8Array.of(...bytes, 0))).toThrow(MalformedFrame);
  });

  it('with any flipped bit is rejected as malformed or decodes to another message', () => {
    for (let bit = 0; bit < bytes.length * 8; bit++) {
      const flipped = bytes.slice();
      flipped[bit >> 3] = (flipped[bit >> 3] as number) ^ (1 << (bit & 7));
      try {
        read(flipped);
      } catch (error) {
        expect(error, `bit ${bit}`).toBeInstanceOf(MalformedFrame);
      }
    }
  });
});

describe('announced counts', () => {
  it('are checked against the received bytes before anything is allocated', () => {
    const frame = raftFrame([]);
    frame.fill(0xff, 30, 34);
    expect(() => readRaft(frame)).toThrow(/4294967295 records cannot fit in 0 bytes/);
    const gossip = gossipFrame();
    gossip.fill(0xff, 14, 18);
    expect(() => readForward(gossip)).toThrow(/4294967295 records cannot fit/);
    const requests = requestFrame();
    requests.fill(0xff, 10, 14);
    expect(() => readForward(requests)).toThrow(/4294967295 records cannot fit/);
  });
});

it("a stream's frame is passed on whole, and is not reported as malformed", () => {
  const w = new ByteWriter();
  beginStreamFrame(w);
  w.bytes(Uint8Array.of(1, 2, 3));
  expect(readForward(w.view())).toEqual([['stream', [1, 2, 3]]]);
});

/**
 * Goal: the wire format doesn't change by accident, and messages from earlier releases stay readable. Method: compare
 * the samples with test/golden/wire-v1.json. A layout change needs a new version byte and a new golden file.
 */
import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { crc32 } from '../../../../src/adapters/hashes.js';
import { ByteWriter, copyBytes } from '../../../../src/foundation/base/index.js';
import {
  BusFrameWriter,
  configurationEntries,
  decodeBulkFrame,
  decodeForwardFrame,
  decodeHello,
  decodeRaftFrame,
  decodeWelcome,
  encodeBulkFrame,
  encodeHello,
  encodeAddressRecords,
  encodeReachability,
  encodeLeaving,
  encodeMap,
  encodeMapRequest,
  encodeMemoryReport,
  encodeRelayed,
  encodeUses,
  encodeUndelivered,
  encodeWelcome,
  FrameParser,
  PIECE_BYTES_MAX,
  PieceKind,
  putPiece,
  ForwardRequestWriter,
  ForwardResponseWriter,
  GossipWriter,
  HandshakeGuard,
  type ForwardVisitor,
  type MemoryReport,
  RaftFrameWriter,
} from '../../../../src/replication/codec/index.js';
import type { Message } from '../../../../src/replication/raft/index.js';
import {
  BULK_FRAMES,
  CONFIGURATION,
  ENDINGS,
  HEADER,
  MESSAGES,
  QUIET_MESSAGES,
  READ_MESSAGES,
} from './samples.js';
import { cutFrame } from '../../../support/pieces.js';

const golden = JSON.parse(
  readFileSync(new URL('../../../golden/wire-v1.json', import.meta.url), 'utf8'),
) as Record<string, string>;

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
const fromGolden = (name: string): Uint8Array => new Uint8Array(Buffer.from(golden[name] ?? '', 'hex'));

const MEMORY: MemoryReport = {
  node: 2,
  bytesMax: 2 ** 40,
  itemsMax: 0,
  rows: [
    {
      group: 3,
      charge: 2 ** 33,
      items: 7,
      budgetVersion: 9,
      budgetBytes: 2 ** 34,
      budgetItems: 8,
      orphanedBytes: 6,
      evictableBytes: 4,
      intakeBytes: 5,
      intakeItems: 1,
      evictedBytes: 3,
      evictedItems: 2,
      neededBytes: 2 ** 35,
      neededItems: 10,
      evictionValue: 0.5,
      offerValue: Infinity,
    },
  ],
};
const STATEMENT = { node: 2, bootNumber: 2 ** 40, sequence: 3, unreachable: [1, 4] };
const ADDRESS_RECORD = {
  node: 2,
  bootNumber: 2 ** 40,
  addresses: { grpc: 'a:1', peer: 'b:2', resp: 'c:3', respMoved: '', respSentinel: 'e:5', http: 'd:4' },
};
/** One byte more than fits in a piece, which is the smallest frame that is split. */
const LARGE = new Uint8Array(PIECE_BYTES_MAX + 1).fill(7);

/** One piece of every kind. For the large frame, only the framing around its payload is included. */
function pieces(): Uint8Array {
  const target = new Uint8Array(64);
  let end = putPiece(target, 0, PieceKind.keepAlive, new Uint8Array(0), crc32);
  for (const kind of [PieceKind.hello, PieceKind.welcome, PieceKind.whole] as const)
    end = putPiece(target, end, kind, Uint8Array.of(1, 2, kind), crc32);
  const [first, more] = cutFrame(LARGE, crc32) as [Uint8Array, Uint8Array];
  return Buffer.concat([target.subarray(0, end), first.subarray(0, 14), more]);
}

function encodeAll(): Record<string, string> {
  const w = new ByteWriter();
  const guard = new HandshakeGuard(
    { clusterId: 'alpha', nodeId: 1, bootNumber: 4, nonce: 'aa' },
    { min: 1, max: 2 },
    2,
  );
  const raftFrame = (messages: readonly Message[]): string => {
    const raft = new RaftFrameWriter();
    raft.begin(HEADER);
    messages.forEach((message, i) => raft.add(i, message));
    return hex(raft.finish());
  };
  const quiet = new RaftFrameWriter();
  quiet.begin({ ...HEADER, endings: ENDINGS });
  QUIET_MESSAGES.forEach((message, i) => quiet.add(i, message));
  const requests = new ForwardRequestWriter();
  requests.begin(9);
  requests.add(0xffffffff, 16, 2, 4999, Uint8Array.of(1, 2, 3));
  const withContext = new ForwardRequestWriter();
  withContext.begin(9);
  withContext.add(7, 16, 1, 4999, Uint8Array.of(1, 2), 0, 2, 'abc');
  const responses = new ForwardResponseWriter();
  responses.begin(10);
  responses.add(5, Uint8Array.of(9, 8));
  const gossip = new GossipWriter();
  gossip.begin(2, 11);
  gossip.add(1, 2 ** 52, 3, 2);
  const bus = new BusFrameWriter();
  bus.begin(2 ** 32 - 1);
  bus.add(1, Uint8Array.of(0, 7, 8, 0), 1, 3);
  bus.add(255, Uint8Array.of(), 0, 0);
  const all: Record<string, string> = {
    raft: raftFrame(MESSAGES),
    raftReads: raftFrame(READ_MESSAGES),
    raftQuiet: hex(quiet.finish()),
    requests: hex(requests.finish()),
    requestWithContext: hex(withContext.finish()),
    responses: hex(responses.finish()),
    gossip: hex(gossip.finish()),
    mapRequest: hex(encodeMapRequest(w, 3)),
    map: hex(encodeMap(w, 3, Uint8Array.of(1, 2))),
    hello: hex(encodeHello(w, guard.hello('bulk', 2))),
    welcome: hex(encodeWelcome(w, guard.welcome({ kind: 'accepted', isNewStart: true }))),
    welcomeRejected: hex(
      encodeWelcome(w, guard.welcome({ kind: 'rejected', reason: 'UNAVAILABLE', text: 'not now' })),
    ),
    memory: hex(encodeMemoryReport(w, MEMORY)),
    uses: hex(encodeUses(w, { group: 3, topic: 'reads', table: 0, hashes: [1, -1] })),
    leaving: hex(encodeLeaving(w, 2 ** 32 - 1)),
    hearing: hex(encodeReachability(w, [STATEMENT])),
    addresses: hex(encodeAddressRecords(w, [ADDRESS_RECORD])),
    relayed: hex(encodeRelayed(w, 1, 2 ** 32 - 1, 3, Uint8Array.of(1, 2, 4))),
    undelivered: hex(encodeUndelivered(w, 2 ** 32 - 1, 3)),
    bus: hex(bus.finish()),
    configurationEntry: hex(configurationEntries.encode(CONFIGURATION)),
    pieces: hex(pieces()),
  };
  BULK_FRAMES.forEach((frame, i) => (all[`bulk${i}`] = hex(encodeBulkFrame(w, frame))));
  return all;
}

describe('version 1 on the wire', () => {
  it('is encoded as in the golden file', () => {
    expect(encodeAll()).toEqual(golden);
  });

  it('is decoded from the golden file', () => {
    for (const [name, messages] of [['raft', MESSAGES] as const, ['raftReads', READ_MESSAGES] as const]) {
      const heard: Message[] = [];
      decodeRaftFrame(fromGolden(name), {
        onHeader: (header) => expect(header).toEqual(HEADER),
        onMessage: (_group, message) => heard.push(message),
      });
      expect(heard).toEqual(messages);
    }
    const heard: Message[] = [];
    decodeRaftFrame(fromGolden('raftQuiet'), {
      onHeader: (header) => expect(header).toEqual({ ...HEADER, endings: ENDINGS }),
      onMessage: (_group, message) => heard.push(message),
    });
    expect(heard).toEqual(QUIET_MESSAGES);
    BULK_FRAMES.forEach((frame, i) => expect(decodeBulkFrame(fromGolden(`bulk${i}`))).toEqual(frame));
    expect(decodeHello(fromGolden('hello'))).toMatchObject({ channel: 'bulk', wanted: 2 });
    expect(decodeWelcome(fromGolden('welcome'))).toMatchObject({ rejected: null, version: 2 });
    expect(decodeWelcome(fromGolden('welcomeRejected'))).toMatchObject({
      rejected: 'UNAVAILABLE',
      text: 'not now',
      versions: { min: 1, max: 2 },
    });
    expect(configurationEntries.decode(fromGolden('configurationEntry'))).toEqual(CONFIGURATION);
  });

  it('is decoded from the golden file: frames of the forward channel', () => {
    const heard: unknown[] = [];
    const note =
      (name: string) =>
      (...fields: unknown[]): void =>
        void heard.push([name, ...fields]);
    const visitor: ForwardVisitor = {
      onRequests: note('requests'),
      onRequest: ({ id, shard, hops, remainingMs, bytes, start, end, context, queueId }) =>
        void heard.push([id, shard, hops, remainingMs, copyBytes(bytes, start, end), context, queueId]),
      onResponses: note('responses'),
      onResponse: (id, bytes, start, end) => void heard.push([id, copyBytes(bytes, start, end)]),
      onGossip: note('gossip'),
      onGossipGroup: note('group'),
      onMapRequest: note('mapRequest'),
      onMap: (version, bytes, start, end) => void heard.push([version, copyBytes(bytes, start, end)]),
      onMemory: note('memory'),
      onUses: note('uses'),
      onReachability: note('hearing'),
      onAddresses: note('addresses'),
      onLeaving: note('leaving'),
      onRelayed: (from, to, batch, bytes, start, end) =>
        void heard.push(['relayed', from, to, batch, copyBytes(bytes, start, end)]),
      onStream: note('stream'),
      onUndelivered: note('undelivered'),
      onBusFrame: note('bus'),
      onBusMessage: (topic, bytes, start, end) => void heard.push([topic, copyBytes(bytes, start, end)]),
    };
    const names = [
      'requests',
      'requestWithContext',
      'responses',
      'gossip',
      'mapRequest',
      'map',
      'memory',
      'uses',
      'leaving',
      'hearing',
      'relayed',
      'undelivered',
      'addresses',
      'bus',
    ];
    for (const name of names) decodeForwardFrame(fromGolden(name), visitor);
    expect(heard).toEqual([
      ['requests', 9, 1],
      [0xffffffff, 16, 2, 4999, Uint8Array.of(1, 2, 3), '', 0],
      ['requests', 9, 1],
      [7, 16, 1, 4999, Uint8Array.of(1, 2), 'abc', 0],
      ['responses', 10, 1],
      [5, Uint8Array.of(9, 8)],
      ['gossip', 2, 11],
      ['group', 1, 2 ** 52, 3, 2],
      ['mapRequest', 3],
      [3, Uint8Array.of(1, 2)],
      ['memory', MEMORY],
      ['uses', { group: 3, topic: 'reads', table: 0, hashes: [1, -1] }],
      ['leaving', 2 ** 32 - 1],
      ['hearing', [STATEMENT]],
      ['relayed', 1, 2 ** 32 - 1, 3, Uint8Array.of(1, 2, 4)],
      ['undelivered', 2 ** 32 - 1, 3],
      ['addresses', [ADDRESS_RECORD]],
      ['bus', 2 ** 32 - 1],
      [1, Uint8Array.of(7, 8)],
      [255, Uint8Array.of()],
    ]);
  });

  it('is decoded from the golden file: pieces', () => {
    const heard: [number, number][] = [];
    let keepAlives = 0;
    const sink = {
      onPiece: () => void keepAlives++,
      onFrame: (kind: number, frame: Uint8Array) => heard.push([kind, frame.length]) > 0,
    };
    const bytes = fromGolden('pieces');
    const strange = new FrameParser(crc32, sink);
    strange.push(bytes.subarray(9, 33)); // hello and welcome
    const accepted = new FrameParser(crc32, sink);
    accepted.onAccepted();
    accepted.push(bytes.subarray(0, 9));
    accepted.push(bytes.subarray(33, 45));
    accepted.push(cutFrame(LARGE, crc32)[0] as Uint8Array);
    accepted.push(bytes.subarray(59));
    expect(heard).toEqual([
      [2, 3],
      [3, 3],
      [4, 3],
      [4, LARGE.length],
    ]);
    expect(keepAlives).toBe(6);
  });
});

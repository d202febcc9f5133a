/**
 * Frames of the `forward` channel: commands for a shard led elsewhere, their results, leader hints, and the shard map.
 *
 *   request      u64 mapVersion | u32 count | (u32 id | u32 shard | u8 hops | u32 remainingMs | u32 length | command)…
 *   response     u64 mapVersion | u32 count | (u32 id | u32 length | result)…
 *   gossip       u32 node | u64 mapVersion | u32 count | (u32 group | u64 term | u32 configuration | u32 leader)…
 *   map request  u64 the version that the sender has
 *   map          u64 version | u32 length | encoded map
 *
 * If the highest bit of a request's length is set, the context of the client's request stands before the command, as a
 * string16 (docs/decisions/0066-traces.md).
 *
 * The other kinds are in node-reports.ts, relay-frames.ts and bus-frame.ts.
 *
 * Deadlines are sent as the remaining time, since the nodes' clocks differ. Writers are reused, and visitors get plain
 * numbers and ranges of the frame, so that no object is created for each command.
 */
import {
  assert,
  ByteReader,
  ByteWriter,
  type GroupId,
  type MapVersion,
  type NodeId,
  type Term,
} from '../../base/index.js';
import {
  asMalformed,
  expectEnd,
  expectVersion,
  MalformedFrame,
  putId,
  putSafe,
  readCount,
} from '../malformed.js';
import { readBusFrame, type BusFrameVisitor } from './bus-frame.js';
import { beginForwardFrame, FORWARD_VERSION, ForwardKind } from './forward-kind.js';
import {
  readAccessStats,
  readAddressRecords,
  readMemoryReport,
  readReachability,
  type NodeReportVisitor,
} from './node-reports.js';
import { readRelayed, readUndelivered, type RelayVisitor } from './relay-frames.js';

const COUNT_AT = 10;
const BATCH_HEADER_BYTES = 14;
const GOSSIP_COUNT_AT = 14;
const GOSSIP_HEADER_BYTES = 18;
const REQUEST_BYTES_MIN = 17;
const RESPONSE_BYTES_MIN = 8;
const GOSSIP_BYTES = 20;
const HAS_CONTEXT = 2 ** 31;

/** Gets the content of a frame. `bytes[start, end)` is a part of the frame, valid during the call. */
export interface ForwardVisitor extends NodeReportVisitor, RelayVisitor, BusFrameVisitor {
  /** Called before the requests of a frame. */
  onRequests(mapVersion: MapVersion, count: number): void;
  /** `context` is empty if the request has none. */
  onRequest(
    id: number,
    shard: GroupId,
    hops: number,
    remainingMs: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    context: string,
  ): void;
  /** Called before the responses of a frame. */
  onResponses(mapVersion: MapVersion, count: number): void;
  onResponse(id: number, bytes: Uint8Array, start: number, end: number): void;
  /** Called before the groups of a gossip frame. */
  onGossip(node: NodeId, mapVersion: MapVersion): void;
  onGossipGroup(group: GroupId, term: Term, configurationVersion: number, leader: NodeId): void;
  /** A peer that has version `known` asks for a newer map. */
  onMapRequest(known: MapVersion): void;
  onMap(version: MapVersion, bytes: Uint8Array, start: number, end: number): void;
}

/** The common part of the writers: a header with a count that is filled in at the end. */
class BatchWriter {
  protected readonly w = new ByteWriter(4096);
  private items = 0;

  constructor(
    private readonly kind: number,
    private readonly countAt: number,
    private readonly headerBytes: number,
  ) {}

  /** Number of items since `begin`. */
  get count(): number {
    return this.items;
  }

  /** Bytes of the frame so far. */
  get bytes(): number {
    return this.w.length;
  }

  /** A view of the frame, valid until the next `begin`. */
  finish(): Uint8Array {
    assert(this.w.length >= this.headerBytes, 'finish before begin');
    this.w.putU32(this.countAt, this.items);
    return this.w.view();
  }

  protected open(): void {
    this.items = 0;
    beginForwardFrame(this.w, this.kind);
  }

  protected addItem(): void {
    assert(this.w.length >= this.headerBytes, 'add before begin');
    this.items++;
  }
}

export class ForwardRequestWriter extends BatchWriter {
  constructor() {
    super(ForwardKind.request, COUNT_AT, BATCH_HEADER_BYTES);
  }

  begin(mapVersion: MapVersion): void {
    this.open();
    putSafe(this.w, mapVersion);
    this.w.u32(0);
  }

  /** Copies `command[start, end)`. `remainingMs` is rounded down, and at most 2^32 - 1. */
  add(
    id: number,
    shard: GroupId,
    hops: number,
    remainingMs: number,
    command: Uint8Array,
    start = 0,
    end = command.length,
    context = '',
  ): void {
    this.addItem();
    putId(this.w, id);
    putId(this.w, shard);
    assert(hops >= 0 && hops <= 255, 'hops out of range');
    this.w.u8(hops);
    this.w.u32(Math.min(0xffffffff, Math.max(0, Math.floor(remainingMs))));
    this.w.u32(end - start + (context === '' ? 0 : HAS_CONTEXT));
    if (context !== '') this.w.string16(context);
    this.w.bytes(command, start, end);
  }
}

export class ForwardResponseWriter extends BatchWriter {
  constructor() {
    super(ForwardKind.response, COUNT_AT, BATCH_HEADER_BYTES);
  }

  begin(mapVersion: MapVersion): void {
    this.open();
    putSafe(this.w, mapVersion);
    this.w.u32(0);
  }

  /** Copies `result[start, end)`. */
  add(id: number, result: Uint8Array, start = 0, end = result.length): void {
    this.addItem();
    putId(this.w, id);
    this.w.u32(end - start);
    this.w.bytes(result, start, end);
  }
}

export class GossipWriter extends BatchWriter {
  constructor() {
    super(ForwardKind.gossip, GOSSIP_COUNT_AT, GOSSIP_HEADER_BYTES);
  }

  begin(node: NodeId, mapVersion: MapVersion): void {
    this.open();
    putId(this.w, node);
    putSafe(this.w, mapVersion);
    this.w.u32(0);
  }

  add(group: GroupId, term: Term, configurationVersion: number, leader: NodeId): void {
    this.addItem();
    putId(this.w, group);
    putSafe(this.w, term);
    putId(this.w, configurationVersion);
    putId(this.w, leader);
  }
}

/** Writes a whole frame into an emptied writer and returns a view of it. */
export function encodeMapRequest(w: ByteWriter, known: MapVersion): Uint8Array {
  beginForwardFrame(w, ForwardKind.mapRequest);
  putSafe(w, known);
  return w.view();
}

/** Writes a whole frame into an emptied writer and returns a view of it. */
export function encodeMap(w: ByteWriter, version: MapVersion, map: Uint8Array): Uint8Array {
  beginForwardFrame(w, ForwardKind.map);
  putSafe(w, version);
  w.u32(map.length);
  w.bytes(map);
  return w.view();
}

/** Whether a frame has commands or their results. */
export function carriesCommands(frame: Uint8Array): boolean {
  return frame[1] === ForwardKind.request || frame[1] === ForwardKind.response;
}

/** Throws `MalformedFrame`. Items that were visited before that are valid. */
export function decodeForwardFrame(frame: Uint8Array, visitor: ForwardVisitor): void {
  const reader = new ByteReader(frame);
  try {
    expectVersion(reader, FORWARD_VERSION, 'forward frame');
    const kind = reader.u8();
    switch (kind) {
      case ForwardKind.request:
        readRequests(reader, visitor);
        break;
      case ForwardKind.response:
        readResponses(reader, visitor);
        break;
      case ForwardKind.gossip:
        readGossip(reader, visitor);
        break;
      case ForwardKind.mapRequest: {
        const known = reader.u64();
        expectEnd(reader, 'map request');
        visitor.onMapRequest(known);
        break;
      }
      case ForwardKind.map:
        readMap(reader, visitor);
        break;
      case ForwardKind.memory:
        visitor.onMemory(whole(reader, readMemoryReport(reader)));
        break;
      case ForwardKind.accessStats: {
        const { group, words } = whole(reader, readAccessStats(reader));
        visitor.onAccessStats(group, words);
        break;
      }
      case ForwardKind.leaving:
        visitor.onLeaving(whole(reader, reader.u32()));
        break;
      case ForwardKind.reachability:
        visitor.onReachability(whole(reader, readReachability(reader)));
        break;
      case ForwardKind.addresses:
        visitor.onAddresses(whole(reader, readAddressRecords(reader)));
        break;
      case ForwardKind.relayed:
        readRelayed(reader, visitor);
        break;
      case ForwardKind.undelivered:
        readUndelivered(reader, visitor);
        break;
      case ForwardKind.bus:
        readBusFrame(reader, visitor);
        break;
      default:
        throw new MalformedFrame(`forward frame: unknown kind ${kind}`);
    }
    expectEnd(reader, 'forward frame');
  } catch (error) {
    throw asMalformed(error, 'forward frame');
  }
}

/** What was read, if it was all of the frame: a visitor must not act on a malformed one. */
function whole<T>(reader: ByteReader, report: T): T {
  expectEnd(reader, 'forward frame');
  return report;
}

function readRequests(reader: ByteReader, visitor: ForwardVisitor): void {
  const mapVersion = reader.u64();
  const count = readCount(reader, REQUEST_BYTES_MIN, 'requests');
  visitor.onRequests(mapVersion, count);
  for (let i = 0; i < count; i++) {
    const id = reader.u32();
    const shard = reader.u32();
    const hops = reader.u8();
    const remainingMs = reader.u32();
    const flaggedLength = reader.u32();
    const hasContext = flaggedLength >= HAS_CONTEXT;
    const context = hasContext ? reader.string16() : '';
    const start = reader.position;
    reader.skip(hasContext ? flaggedLength - HAS_CONTEXT : flaggedLength);
    visitor.onRequest(id, shard, hops, remainingMs, reader.buffer, start, reader.position, context);
  }
}

function readResponses(reader: ByteReader, visitor: ForwardVisitor): void {
  const mapVersion = reader.u64();
  const count = readCount(reader, RESPONSE_BYTES_MIN, 'responses');
  visitor.onResponses(mapVersion, count);
  for (let i = 0; i < count; i++) {
    const id = reader.u32();
    const length = reader.u32();
    const start = reader.position;
    reader.skip(length);
    visitor.onResponse(id, reader.buffer, start, start + length);
  }
}

function readGossip(reader: ByteReader, visitor: ForwardVisitor): void {
  const node = reader.u32();
  const mapVersion = reader.u64();
  const count = readCount(reader, GOSSIP_BYTES, 'gossip');
  visitor.onGossip(node, mapVersion);
  for (let i = 0; i < count; i++) {
    const group = reader.u32();
    const term = reader.u64();
    const configurationVersion = reader.u32();
    const leader = reader.u32();
    visitor.onGossipGroup(group, term, configurationVersion, leader);
  }
}

function readMap(reader: ByteReader, visitor: ForwardVisitor): void {
  const version = reader.u64();
  const length = reader.u32();
  const start = reader.position;
  reader.skip(length);
  expectEnd(reader, 'map');
  visitor.onMap(version, reader.buffer, start, start + length);
}

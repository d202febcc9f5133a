/**
 * Frames on the `forward` channel, which carries commands for shards that another node leads, their results, leader
 * hints, and the shard map.
 *
 *   request      u64 mapVersion | u32 count
 *                | (u32 id | u32 shard | u8 hops | u16 queueId | u32 remainingMs | u32 length | command)…
 *   response     u64 mapVersion | u32 count | (u32 id | u32 length | result)…
 *   gossip       u32 node | u64 mapVersion | u32 count | (u32 group | u64 term | u64 configuration | u32 leader)…
 *   map request  u64 the version that the sender has
 *   map          u64 version | u32 length | encoded map
 *   stream       a message about a long result (server/gateway/streams/result-streams.ts)
 *
 * If the highest bit of a request's length is set, the command is preceded by the client request's trace context as a
 * string16 (docs/design/cluster.md#traces-and-logs).
 *
 * `queueId` is a number that identifies the client's connection (docs/design/requests.md#waiting-at-the-leader).
 *
 * The other frame kinds are described below, next to their encoders.
 *
 * Deadlines are sent as remaining time, because the nodes' clocks differ. To avoid allocating an object per command,
 * writers are reused, and visitors receive plain numbers and byte ranges.
 */
import {
  assert,
  ByteReader,
  ByteWriter,
  keepShape,
  readU32,
  type GroupId,
  type MapVersion,
  type NodeAddresses,
  type NodeId,
  type Term,
} from '../../../foundation/base/index.js';
import type { ReachabilityReport } from '../../../foundation/topology/index.js';
import {
  asMalformed,
  expectEnd,
  expectVersion,
  MalformedFrame,
  putId,
  putSafe,
  readCount,
  resetWriter,
} from '../malformed.js';
import { putUses, readUses, type UsesMessage } from './uses-frame.js';

const FORWARD_VERSION = 1;

/** A frame begins with u8 version | u8 kind. These numbers are sent on the wire, and must never be reused. */
export const ForwardKind = {
  request: 1,
  response: 2,
  gossip: 3,
  mapRequest: 4,
  map: 5,
  memory: 6,
  uses: 7,
  leaving: 8,
  reachability: 9,
  addresses: 12,
  relayed: 10,
  undelivered: 11,
  bus: 13,
  stream: 14,
} as const;

/** Resets a reused writer and starts a frame in it. */
function beginForwardFrame(w: ByteWriter, kind: number): void {
  resetWriter(w);
  w.u8(FORWARD_VERSION);
  w.u8(kind);
}

const REQUEST_BYTES_MIN = 19;
/** The position of the first request's length in a frame. */
const FIRST_LENGTH_AT = 29;
const RESPONSE_BYTES_MIN = 8;
const GOSSIP_BYTES = 24;
const HAS_CONTEXT = 2 ** 31;

/** One request of a frame. Its command is `bytes[start, end)`. The requests of a frame share one object. */
export class ForwardedRequest {
  id = 0;
  shard: GroupId = 0;
  hops = 0;
  queueId = 0;
  remainingMs = 0;
  /** The trace context, or '' if there is none. */
  context = '';
  start = 0;
  end = 0;

  constructor(readonly bytes: Uint8Array) {}
}

keepShape(new ForwardedRequest(new Uint8Array(0)));

/** Receives a frame's contents. `bytes[start, end)` is part of the frame and is valid only during the call. */
export interface ForwardVisitor extends NodeReportVisitor, RelayVisitor, BusFrameVisitor {
  /** Called before a frame's requests. */
  onRequests(mapVersion: MapVersion, count: number): void;
  /** `request` is valid only during the call. */
  onRequest(request: ForwardedRequest): void;
  /** Called before a frame's responses. */
  onResponses(mapVersion: MapVersion, count: number): void;
  onResponse(id: number, bytes: Uint8Array, start: number, end: number): void;
  /** Called before the groups of a gossip frame. */
  onGossip(node: NodeId, mapVersion: MapVersion): void;
  onGossipGroup(group: GroupId, term: Term, configurationVersion: number, leader: NodeId): void;
  /** A peer that has map version `known` requests a newer map. */
  /** `bytes[start, end)` is the content of a `stream` frame. */
  onStream(bytes: Uint8Array, start: number, end: number): void;
  onMapRequest(known: MapVersion): void;
  onMap(version: MapVersion, bytes: Uint8Array, start: number, end: number): void;
}

/** The base class for the writers. It handles a header whose item count is filled in at the end. */
class BatchWriter {
  private items = 0;
  /** The position of the item count in the frame, or 0 before the first `begin`. */
  private countAt = 0;

  constructor(protected readonly w = new ByteWriter(4096)) {}

  /** The number of items since `begin`. */
  get count(): number {
    return this.items;
  }

  /** The size of the frame so far. */
  get bytes(): number {
    return this.w.length;
  }

  /** Returns a view of the frame that is valid until the next `begin`. */
  finish(): Uint8Array {
    assert(this.countAt > 0, 'finish before begin');
    this.w.putU32(this.countAt, this.items);
    return this.w.view();
  }

  /** Finishes the header with a placeholder for the count. */
  protected beginItems(): void {
    this.items = 0;
    this.countAt = this.w.length;
    this.w.u32(0);
  }

  protected addItem(): void {
    assert(this.countAt > 0, 'add before begin');
    this.items++;
  }
}

export class ForwardRequestWriter extends BatchWriter {
  begin(mapVersion: MapVersion): void {
    beginForwardFrame(this.w, ForwardKind.request);
    putSafe(this.w, mapVersion);
    this.beginItems();
  }

  /** Copies `command[start, end)`. `remainingMs` is rounded down and capped at 2^32 - 1. */
  add(
    id: number,
    shard: GroupId,
    hops: number,
    remainingMs: number,
    command: Uint8Array,
    start = 0,
    end = command.length,
    context = '',
    queueId = 0,
  ): void {
    this.addItem();
    putId(this.w, id);
    putId(this.w, shard);
    assert(hops >= 0 && hops <= 255, 'hops out of range');
    this.w.u8(hops);
    this.w.u16(queueId);
    this.w.u32(Math.min(0xffffffff, Math.max(0, Math.floor(remainingMs))));
    this.w.u32(end - start + (context === '' ? 0 : HAS_CONTEXT));
    if (context !== '') this.w.string16(context);
    this.w.bytes(command, start, end);
  }

  /**
   * Finishes a frame whose only request was added with an empty command, and makes `bytes[start, end)` its command.
   * Overwrites the bytes before `start` with the headers, and returns the frame as a view into `bytes`.
   */
  finishInPlace(bytes: Uint8Array, start: number, end: number): Uint8Array {
    const head = this.finish();
    assert(this.count === 1 && head.length <= start, 'no room for the headers of a frame');
    this.w.putU32(FIRST_LENGTH_AT, readU32(head, FIRST_LENGTH_AT) + end - start);
    bytes.set(head, start - head.length);
    return bytes.subarray(start - head.length, end);
  }
}

export class ForwardResponseWriter extends BatchWriter {
  begin(mapVersion: MapVersion): void {
    beginForwardFrame(this.w, ForwardKind.response);
    putSafe(this.w, mapVersion);
    this.beginItems();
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
  begin(node: NodeId, mapVersion: MapVersion): void {
    beginForwardFrame(this.w, ForwardKind.gossip);
    putId(this.w, node);
    putSafe(this.w, mapVersion);
    this.beginItems();
  }

  add(group: GroupId, term: Term, configurationVersion: number, leader: NodeId): void {
    this.addItem();
    putId(this.w, group);
    putSafe(this.w, term);
    putSafe(this.w, configurationVersion);
    putId(this.w, leader);
  }
}

/** Resets the writer, encodes one frame, and returns a view of it. */
export function encodeMapRequest(w: ByteWriter, known: MapVersion): Uint8Array {
  beginForwardFrame(w, ForwardKind.mapRequest);
  putSafe(w, known);
  return w.view();
}

/** Resets the writer, encodes one frame, and returns a view of it. */
export function encodeMap(w: ByteWriter, version: MapVersion, map: Uint8Array): Uint8Array {
  beginForwardFrame(w, ForwardKind.map);
  putSafe(w, version);
  w.u32(map.length);
  w.bytes(map);
  return w.view();
}

export const STREAM_FRAME_HEAD_BYTES = 2;

/** Starts a `stream` frame in an empty writer. The caller appends its content. */
export function beginStreamFrame(w: ByteWriter): void {
  w.u8(FORWARD_VERSION);
  w.u8(ForwardKind.stream);
}

/** The name of an encoded frame's kind, or undefined if the kind is invalid. */
export function forwardKindOf(frame: Uint8Array): string | undefined {
  return Object.entries(ForwardKind).find(([, number]) => number === frame[1])?.[0];
}

/** Whether a frame has commands or their results. */
export function carriesCommands(frame: Uint8Array): boolean {
  return (
    frame[1] === ForwardKind.request || frame[1] === ForwardKind.response || frame[1] === ForwardKind.stream
  );
}

/** Throws `MalformedFrame`. Any items visited before the error are valid. */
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
      case ForwardKind.uses:
        visitor.onUses(whole(reader, readUses(reader)));
        break;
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
      case ForwardKind.stream:
        visitor.onStream(frame, reader.position, frame.length);
        reader.skip(reader.remaining);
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

/** Returns `report` after checking that the whole frame was read, so that a visitor never acts on a malformed frame. */
function whole<T>(reader: ByteReader, report: T): T {
  expectEnd(reader, 'forward frame');
  return report;
}

function readRequests(reader: ByteReader, visitor: ForwardVisitor): void {
  const mapVersion = reader.u64();
  const count = readCount(reader, REQUEST_BYTES_MIN, 'requests');
  visitor.onRequests(mapVersion, count);
  const request = new ForwardedRequest(reader.buffer);
  for (let i = 0; i < count; i++) {
    request.id = reader.u32();
    request.shard = reader.u32();
    request.hops = reader.u8();
    request.queueId = reader.u16();
    request.remainingMs = reader.u32();
    const flaggedLength = reader.u32();
    request.context = flaggedLength >= HAS_CONTEXT ? reader.string16() : '';
    request.start = reader.position;
    reader.skip(flaggedLength & (HAS_CONTEXT - 1));
    request.end = reader.position;
    visitor.onRequest(request);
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
    const configurationVersion = reader.u64();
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

// ---- cluster bus ------------------------------------------------------------------------------------------------

const MESSAGE_BYTES_MIN = 5;

export interface BusFrameVisitor {
  /** Called before a frame's messages. */
  onBusFrame(number: number): void;
  /** `bytes[start, end)` is valid only during the call. */
  onBusMessage(topic: number, bytes: Uint8Array, start: number, end: number): void;
}

/**
 * Writes cluster bus frames, which carry small node-to-node messages that aren't resent if they are lost
 * (docs/design/reads.md#the-cluster-bus).
 *
 *   u8 version | u8 13 | u32 number | u32 count | (u8 topic | u32 length | message)…
 *
 * The sender numbers the frames for each receiver, including frames that it had to drop, so the receiver can detect
 * losses from gaps in the numbers. A frame without messages only announces the next number.
 */
export class BusFrameWriter extends BatchWriter {
  begin(number: number): void {
    beginForwardFrame(this.w, ForwardKind.bus);
    putId(this.w, number);
    this.beginItems();
  }

  /** Copies `message[start, end)`. */
  add(topic: number, message: Uint8Array, start: number, end: number): void {
    this.addItem();
    this.w.u8(topic);
    this.w.u32(end - start);
    this.w.bytes(message, start, end);
  }
}

function readBusFrame(r: ByteReader, visitor: BusFrameVisitor): void {
  const number = r.u32();
  const count = readCount(r, MESSAGE_BYTES_MIN, 'bus messages');
  visitor.onBusFrame(number);
  for (let i = 0; i < count; i++) {
    const topic = r.u8();
    const length = r.u32();
    const start = r.position;
    r.skip(length);
    visitor.onBusMessage(topic, r.buffer, start, start + length);
  }
}

// ---- relay frames -----------------------------------------------------------------------------------------------
//
// These frames relay commands and their results through a third node when two nodes can't reach each other directly
// (docs/design/requests.md#relays).
//
//   relayed       u8 version | u8 10 | u32 from | u32 to | u32 batch | u32 length | request or response
//   undelivered   u8 version | u8 11 | u32 to | u32 batch
//
// The sender numbers each batch of commands, so that an `undelivered` frame can say which one failed. `batch` is that
// number plus one, because 0 is reserved for responses, which never cause an `undelivered` frame. A build that doesn't
// support these frame kinds drops them.

interface RelayVisitor {
  /** `bytes[start, end)` is a complete frame from one node to another. */
  onRelayed(from: NodeId, to: NodeId, batch: number, bytes: Uint8Array, start: number, end: number): void;
  /** The relaying node couldn't deliver the batch. */
  onUndelivered(to: NodeId, batch: number): void;
}

/** Resets the writer, encodes one frame, and returns a view of it. */
export function encodeRelayed(
  w: ByteWriter,
  from: NodeId,
  to: NodeId,
  batch: number,
  frame: Uint8Array,
): Uint8Array {
  beginForwardFrame(w, ForwardKind.relayed);
  putId(w, from);
  putId(w, to);
  putId(w, batch);
  w.u32(frame.length);
  w.bytes(frame);
  return w.view();
}

/** Resets the writer, encodes one frame, and returns a view of it. */
export function encodeUndelivered(w: ByteWriter, to: NodeId, batch: number): Uint8Array {
  beginForwardFrame(w, ForwardKind.undelivered);
  putId(w, to);
  putId(w, batch);
  return w.view();
}

function readRelayed(r: ByteReader, visitor: RelayVisitor): void {
  const [from, to, batch, length] = [r.u32(), r.u32(), r.u32(), r.u32()];
  const start = r.position;
  r.skip(length);
  expectEnd(r, 'relayed');
  visitor.onRelayed(from, to, batch, r.buffer, start, start + length);
}

function readUndelivered(r: ByteReader, visitor: RelayVisitor): void {
  const [to, batch] = [r.u32(), r.u32()];
  expectEnd(r, 'undelivered');
  visitor.onUndelivered(to, batch);
}

// ---- node reports -----------------------------------------------------------------------------------------------
//
// Small status reports between nodes on the `forward` channel. All are best effort, and a build that doesn't support a
// kind drops the frame.
//
//   memory        u32 node | u64 bytesMax | u64 itemsMax | u32 count       sent to the meta group's leader
//                 | (u32 group | u64 charge | u64 items | u64 budget version | u64 budget bytes | u64 budget items
//                    | u64 orphaned bytes | u64 evictable bytes | u64 intake bytes | u32 intake items
//                    | u64 evicted bytes | u32 evicted items | u64 needed bytes | u64 needed items
//                    | u64 eviction value | u64 offer value)…
//                 A value is sent as the nanoseconds between two uses, so 0 means Infinity.
//   uses          see uses-frame.ts
//   leaving       u32 node                                                 the node is shutting down and won't lead
//   reachability  u32 count | (u32 node | u64 boot number | u32 sequence | u32 count | u32 unreachable node…)…
//   addresses     u32 count                                                (docs/design/cluster.md#changed-addresses)
//                 | (u32 node | u64 boot number | string16 gRPC | string16 peer | string16 RESP
//                    | string16 RESP with redirects | string16 HTTP)…

const MEMORY_ROW_BYTES = 116;
const REACHABILITY_BYTES_MIN = 20;
const ADDRESSES_BYTES_MIN = 24;

export interface MemoryRow {
  readonly group: GroupId;
  /** The number of bytes that count against the shard's budget. */
  readonly charge: number;
  readonly items: number;
  readonly budgetVersion: number;
  readonly budgetBytes: number;
  readonly budgetItems: number;
  /**
   * `orphanedBytes` estimates how much of `charge` comes from keys that the shard stores but doesn't own.
   * `evictableBytes` estimates how much can be evicted or moved to disk.
   */
  readonly orphanedBytes: number;
  readonly evictableBytes: number;
  /** How much the shard has added in about the last ten seconds, including what evictions made room for. */
  readonly intakeBytes: number;
  readonly intakeItems: number;
  /** How much it has evicted in that time. */
  readonly evictedBytes: number;
  readonly evictedItems: number;
  /** The budget that recent writes needed and couldn't get by evicting, or 0 if they had enough. */
  readonly neededBytes: number;
  readonly neededItems: number;
  /**
   * What the keys are worth that the shard evicts unless it gets more memory, and those that it would evict if it gave
   * some up. See `Evictor.marginalValue`.
   */
  readonly evictionValue: number;
  readonly offerValue: number;
}

export interface MemoryReport {
  readonly node: NodeId;
  /** The node's memory limit for keys, or 0 for no limit. */
  readonly bytesMax: number;
  readonly itemsMax: number;
  /** One for each shard that the node leads. */
  readonly rows: readonly MemoryRow[];
}

/** The addresses that a node reported at startup. Addresses from a later startup replace them. */
export interface AddressRecord {
  readonly node: NodeId;
  readonly bootNumber: number;
  readonly addresses: NodeAddresses;
}

interface NodeReportVisitor {
  onMemory(report: MemoryReport): void;
  onUses(message: UsesMessage): void;
  /** The node is shutting down. */
  onLeaving(node: NodeId): void;
  onReachability(reports: readonly ReachabilityReport[]): void;
  onAddresses(records: readonly AddressRecord[]): void;
}

// Each encoder below writes one frame into a reused writer, and returns a view that is valid until the writer's next
// use.

export function encodeMemoryReport(w: ByteWriter, report: MemoryReport): Uint8Array {
  beginForwardFrame(w, ForwardKind.memory);
  putId(w, report.node);
  putSafe(w, report.bytesMax);
  putSafe(w, report.itemsMax);
  w.u32(report.rows.length);
  for (const row of report.rows) {
    putId(w, row.group);
    putSafe(w, row.charge);
    putSafe(w, row.items);
    putSafe(w, row.budgetVersion);
    putSafe(w, row.budgetBytes);
    putSafe(w, row.budgetItems);
    putSafe(w, row.orphanedBytes);
    putSafe(w, row.evictableBytes);
    putSafe(w, row.intakeBytes);
    w.u32(Math.min(0xffffffff, row.intakeItems));
    putSafe(w, row.evictedBytes);
    w.u32(Math.min(0xffffffff, row.evictedItems));
    putSafe(w, row.neededBytes);
    putSafe(w, row.neededItems);
    for (const value of [row.evictionValue, row.offerValue])
      putSafe(w, Math.min(Number.MAX_SAFE_INTEGER, Math.ceil(1e9 / value)));
  }
  return w.view();
}

export function encodeUses(w: ByteWriter, message: UsesMessage): Uint8Array {
  beginForwardFrame(w, ForwardKind.uses);
  putUses(w, message);
  return w.view();
}

export function encodeLeaving(w: ByteWriter, node: NodeId): Uint8Array {
  beginForwardFrame(w, ForwardKind.leaving);
  putId(w, node);
  return w.view();
}

export function encodeReachability(w: ByteWriter, reports: readonly ReachabilityReport[]): Uint8Array {
  beginForwardFrame(w, ForwardKind.reachability);
  w.u32(reports.length);
  for (const { node, bootNumber, sequence, unreachable } of reports) {
    putId(w, node);
    putSafe(w, bootNumber);
    putId(w, sequence);
    w.u32(unreachable.length);
    for (const other of unreachable) putId(w, other);
  }
  return w.view();
}

export function encodeAddressRecords(w: ByteWriter, records: readonly AddressRecord[]): Uint8Array {
  beginForwardFrame(w, ForwardKind.addresses);
  w.u32(records.length);
  for (const { node, bootNumber, addresses } of records) {
    putId(w, node);
    putSafe(w, bootNumber);
    const { grpc, peer, resp, respMoved, respSentinel, http } = addresses;
    for (const address of [grpc, peer, resp, respMoved, respSentinel, http]) w.string16(address);
  }
  return w.view();
}

function readMemoryReport(r: ByteReader): MemoryReport {
  const [node, bytesMax, itemsMax] = [r.u32(), r.u64(), r.u64()];
  const rows: MemoryRow[] = [];
  for (let left = readCount(r, MEMORY_ROW_BYTES, 'memory rows'); left > 0; left--) {
    rows.push({
      group: r.u32(),
      charge: r.u64(),
      items: r.u64(),
      budgetVersion: r.u64(),
      budgetBytes: r.u64(),
      budgetItems: r.u64(),
      orphanedBytes: r.u64(),
      evictableBytes: r.u64(),
      intakeBytes: r.u64(),
      intakeItems: r.u32(),
      evictedBytes: r.u64(),
      evictedItems: r.u32(),
      neededBytes: r.u64(),
      neededItems: r.u64(),
      evictionValue: 1e9 / r.u64(),
      offerValue: 1e9 / r.u64(),
    });
  }
  return { node, bytesMax, itemsMax, rows };
}

function readReachability(r: ByteReader): ReachabilityReport[] {
  return Array.from({ length: readCount(r, REACHABILITY_BYTES_MIN, 'reachability reports') }, () => {
    const [node, bootNumber, sequence] = [r.u32(), r.u64(), r.u32()];
    const unreachable = Array.from({ length: readCount(r, 4, 'nodes') }, () => r.u32());
    return { node, bootNumber, sequence, unreachable };
  });
}

function readAddressRecords(r: ByteReader): AddressRecord[] {
  return Array.from({ length: readCount(r, ADDRESSES_BYTES_MIN, 'address records') }, () => {
    const [node, bootNumber, grpc, peer] = [r.u32(), r.u64(), r.string16(), r.string16()];
    const [resp, respMoved, respSentinel, http] = [r.string16(), r.string16(), r.string16(), r.string16()];
    return { node, bootNumber, addresses: { grpc, peer, resp, respMoved, respSentinel, http } };
  });
}

/**
 * The frame format of the `raft` channel. One frame contains all Raft messages that one node sends to another in one
 * turn of its Raft loop (replication/host/turn-loop.ts). A frame without messages is a node-level heartbeat.
 *
 *   u8 version | u8 flags | u32 node | u64 bootNumber | u64 wallMs | u64 mapVersion | u32 count | ahead | time
 *   | endings | messages…
 *   flag 1: endings (see `LeadershipEndings`) are present, as u64 number | u16 count | u32 group…
 *   flag 2: the sender is low on disk space and doesn't accept leadership
 *   flag 4: ahead is present, as u64 `sessionAheadMs`
 *   flags 8 and 16: the sender's memory pressure is low or critical
 *   flags 32 and 64: the `TimeSource` of the sender's cluster time
 *   flag 128: time is present, as i64 `timeAheadMs`
 *
 * The message encoding is in the second half of this file. `RaftFrameWriter` is reused across turns, and `finish`
 * returns a view that is valid until the next `begin`.
 */
import {
  appended,
  assert,
  assertNever,
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  holdCopy,
  MemoryPressure,
  NO_ITEMS,
  type GroupId,
  type MapVersion,
  type NodeId,
  type Slab,
  type WallMs,
  type TimeSource,
} from '../../../foundation/base/index.js';
import { COPIED_FRAME_BYTES_MAX } from '../../../foundation/ports/index.js';
import { EntryKind, type Entry, type Message, type MessageType } from '../../raft/index.js';
import { putConfiguration, readConfiguration } from '../configuration.js';
import {
  asMalformed,
  expectEnd,
  expectVersion,
  MalformedFrame,
  putId,
  putSafe,
  readCount,
  readFlags,
  resetWriter,
} from '../malformed.js';

const VERSION = 1;
const FLAG_ENDINGS = 1;
const FLAG_SHORT = 2;
const FLAG_AHEAD = 4;
const FLAG_LOW_MEMORY = 8;
const FLAG_CRITICAL_MEMORY = 16;
const TIME_SOURCE_SHIFT = 5;
const FLAG_TIME = 128;
const COUNT_AT = 30;
export const RAFT_FRAME_HEADER_BYTES = 34;

export interface RaftFrameHeader {
  readonly node: NodeId;
  readonly bootNumber: number;
  /** The sender's wall clock when it built the frame. */
  readonly wallMs: WallMs;
  /** How far the sender's session clock is ahead of `wallMs` (replication/host/session-clock.ts), or 0. */
  readonly sessionAheadMs: number;
  /**
   * How far the sender's cluster time is ahead of `wallMs` (replication/host/cluster-clock.ts). Negative if it is
   * behind.
   */
  readonly timeAheadMs: number;
  readonly timeSource: TimeSource;
  readonly mapVersion: MapVersion;
  /** Null if the sender hasn't lost leadership of any group since it started. */
  readonly endings: LeadershipEndings | null;
  /** The sender's disk is nearly full, so it doesn't accept leadership. */
  readonly isLowOnDisk: boolean;
  readonly memoryPressure: MemoryPressure;
}

/**
 * The groups in which a node has lost leadership since it started. Idle (quiesced) groups send no heartbeats, so their
 * followers wouldn't notice the loss. A receiver therefore wakes its quiesced replicas that still treat that node as
 * their leader.
 */
export interface LeadershipEndings {
  /** How many times the node has lost leadership. At least 1. */
  readonly number: number;
  /** The groups in which the node lost leadership, oldest first. Only the most recent losses are listed. */
  readonly groups: readonly GroupId[];
}

export interface RaftFrameVisitor {
  /** Called once, before the messages. */
  onHeader(header: RaftFrameHeader): void;
  /** The callee may keep the message. */
  onMessage(group: GroupId, message: Message): void;
  /**
   * Returns the slab (a shared buffer) to copy the group's small entries into. The others are then copied into
   * pooled buffers, which `onMessage` takes over. Without a slab, each entry gets a new buffer.
   */
  slabOf?(group: GroupId): Slab | undefined;
}

export class RaftFrameWriter {
  private readonly w = new ByteWriter(4096);
  private messages = 0;

  /** The number of messages since `begin`. */
  get count(): number {
    return this.messages;
  }

  /** The size of the frame so far. */
  get bytes(): number {
    return this.w.length;
  }

  begin(header: RaftFrameHeader): void {
    this.messages = 0;
    resetWriter(this.w);
    const { endings, sessionAheadMs, timeAheadMs } = header;
    this.w.u8(VERSION);
    this.w.u8(
      (endings === null ? 0 : FLAG_ENDINGS) |
        (header.isLowOnDisk ? FLAG_SHORT : 0) |
        (header.memoryPressure === MemoryPressure.low ? FLAG_LOW_MEMORY : 0) |
        (header.memoryPressure === MemoryPressure.critical ? FLAG_CRITICAL_MEMORY : 0) |
        (sessionAheadMs === 0 ? 0 : FLAG_AHEAD) |
        (header.timeSource << TIME_SOURCE_SHIFT) |
        (timeAheadMs === 0 ? 0 : FLAG_TIME),
    );
    putId(this.w, header.node);
    putSafe(this.w, header.bootNumber);
    putSafe(this.w, Math.floor(header.wallMs));
    putSafe(this.w, header.mapVersion);
    this.w.u32(0);
    if (sessionAheadMs !== 0) putSafe(this.w, sessionAheadMs);
    if (timeAheadMs !== 0) this.w.i64(BigInt(timeAheadMs));
    if (endings === null) return;
    assert(
      endings.number > 0 && endings.groups.length <= 0xffff,
      `invalid leadership endings with ${endings.groups.length} groups`,
    );
    putSafe(this.w, endings.number);
    this.w.u16(endings.groups.length);
    for (const group of endings.groups) putId(this.w, group);
  }

  add(group: GroupId, message: Message): void {
    assert(this.w.length >= RAFT_FRAME_HEADER_BYTES, 'add before begin');
    putMessage(this.w, group, message);
    this.messages++;
  }

  /**
   * Adds the frame's last message, but leaves out the data of the message's last entry. Returns that data, which the
   * caller must send directly after the frame's bytes.
   */
  addWithoutBody(group: GroupId, message: Message): Uint8Array {
    const last = message.type === 'append' ? message.entries.at(-1) : undefined;
    if (message.type !== 'append' || last === undefined) {
      this.add(group, message);
      return EMPTY_BYTES;
    }
    this.add(group, {
      ...message,
      entries: [...message.entries.slice(0, -1), { ...last, data: EMPTY_BYTES }],
    });
    this.w.putU32(this.w.length - 4, last.data.length);
    return last.data;
  }

  finish(): Uint8Array {
    assert(this.w.length >= RAFT_FRAME_HEADER_BYTES, 'finish before begin');
    this.w.putU32(COUNT_AT, this.messages);
    return this.w.view();
  }
}

function readEndings(reader: ByteReader): LeadershipEndings {
  const number = reader.u64();
  if (number === 0) throw new MalformedFrame('raft frame: the endings flag is set, but their number is 0');
  const count = reader.u16();
  const groups: GroupId[] = [];
  for (let i = 0; i < count; i++) groups.push(reader.u32());
  return { number, groups };
}

/** Throws `MalformedFrame`. Any messages visited before the error were well-formed. */
export function decodeRaftFrame(bytes: Uint8Array, visitor: RaftFrameVisitor): void {
  const reader = new ByteReader(bytes);
  try {
    expectVersion(reader, VERSION, 'raft frame');
    const flags = reader.u8();
    const node = reader.u32();
    const bootNumber = reader.u64();
    const wallMs = reader.u64();
    const mapVersion = reader.u64();
    const count = readCount(reader, MESSAGE_BYTES_MIN, 'raft frame');
    const sessionAheadMs = (flags & FLAG_AHEAD) === 0 ? 0 : reader.u64();
    const timeAheadMs = (flags & FLAG_TIME) === 0 ? 0 : reader.safeI64();
    if (typeof timeAheadMs !== 'number') throw new MalformedFrame('raft frame: the time is out of range');
    const endings = (flags & FLAG_ENDINGS) === 0 ? null : readEndings(reader);
    const isLowOnDisk = (flags & FLAG_SHORT) !== 0;
    let memoryPressure: MemoryPressure = MemoryPressure.none;
    if ((flags & FLAG_LOW_MEMORY) !== 0) memoryPressure = MemoryPressure.low;
    if ((flags & FLAG_CRITICAL_MEMORY) !== 0) memoryPressure = MemoryPressure.critical;
    visitor.onHeader({
      node,
      bootNumber,
      wallMs,
      sessionAheadMs,
      timeAheadMs,
      timeSource: ((flags >> TIME_SOURCE_SHIFT) & 3) as TimeSource,
      mapVersion,
      endings,
      isLowOnDisk,
      memoryPressure,
    });
    for (let i = 0; i < count; i++) {
      const group = reader.u32();
      visitor.onMessage(group, readMessage(reader, visitor.slabOf?.(group)));
    }
    expectEnd(reader, 'raft frame');
  } catch (error) {
    throw asMalformed(error, 'raft frame');
  }
}

// ---- raft message -----------------------------------------------------------------------------------------------
//
// The encoding of one Raft message inside a frame:
//
//   u32 group | u8 type | u8 flags | u32 from | u32 to | u64 term | u64 configuration version | type-specific fields
//
//   append           u64 prevIndex | u64 prevTerm | u64 commit | u32 count | (u8 kind | u64 term | u32 length | data)…
//                    indexes aren't sent, because the entries follow prevIndex without gaps
//   append_response  u64 index | u64 hintIndex | u64 hintTerm          flags: reject
//   heartbeat        u64 commit                                        flags: quiesce
//   vote             u64 lastIndex | u64 lastTerm                      flags: pre, transfer
//   vote_response    u64 commit | u64 commitTerm                       flags: pre, granted
//   read_round, read_round_response    u64 round | u32 promiseMs
//   read_request, lease_request        u64 context
//   append_receipt, commit             u64 index
//   lease_grant      u64 context | u64 grant | u32 durationMs | u64 index
//   lease_revoke, lease_return         u64 grant
//   read_reply       u64 context | u64 index                           flags: ok
//   heartbeat_response   no fields                                     flags: quiesce (the follower agreed)
//   timeout_now, removed, suspect                                      no fields
//   snapshot         u64 index | u64 term | configuration
//
// The encoding is canonical, so each message has exactly one byte representation. Decoding copies entry data once,
// because frames are views into a socket's buffer. Data above `COPIED_FRAME_BYTES_MAX` isn't copied, because the
// network layer never reuses the buffer of such a large frame.

/** Numbers are sent on the wire, and must never be reused. */
const TYPE_NUMBERS: Record<MessageType, number> = {
  append: 1,
  append_response: 2,
  heartbeat: 3,
  heartbeat_response: 4,
  vote: 5,
  vote_response: 6,
  read_round: 7,
  read_round_response: 8,
  timeout_now: 9,
  snapshot: 10,
  removed: 11,
  suspect: 12,
  read_request: 13,
  read_reply: 14,
  lease_request: 15,
  lease_grant: 16,
  lease_revoke: 17,
  lease_return: 18,
  append_receipt: 19,
  commit: 20,
};
const TYPES: readonly (MessageType | undefined)[] = byNumber();

const FLAG_REJECT = 1;
const FLAG_PRE = 2;
const FLAG_TRANSFER = 4;
const FLAG_GRANTED = 8;
const FLAG_OK = 32;
const FLAG_QUIESCE = 64;

/** The length of a message without type-specific fields, used to validate the message count. */
export const MESSAGE_BYTES_MIN = 30;
const ENTRY_BYTES_MIN = 13;

export function putMessage(w: ByteWriter, group: number, message: Message): void {
  putId(w, group);
  w.u8(TYPE_NUMBERS[message.type]);
  w.u8(flagsOf(message));
  putId(w, message.from);
  putId(w, message.to);
  putSafe(w, message.term);
  putSafe(w, message.configurationVersion);
  switch (message.type) {
    case 'append':
      putSafe(w, message.prevIndex);
      putSafe(w, message.prevTerm);
      putSafe(w, message.commit);
      putEntries(w, message.prevIndex, message.entries);
      return;
    case 'append_response':
      putSafe(w, message.index);
      putSafe(w, message.hintIndex);
      putSafe(w, message.hintTerm);
      return;
    case 'heartbeat':
      putSafe(w, message.commit);
      return;
    case 'vote':
      putSafe(w, message.lastIndex);
      putSafe(w, message.lastTerm);
      return;
    case 'read_round':
    case 'read_round_response':
      putSafe(w, message.round);
      w.u32(message.promiseMs);
      return;
    case 'append_receipt':
    case 'commit':
      putSafe(w, message.index);
      return;
    case 'lease_grant':
      putSafe(w, message.context);
      putSafe(w, message.grant);
      w.u32(message.durationMs);
      putSafe(w, message.index);
      return;
    case 'lease_revoke':
    case 'lease_return':
      putSafe(w, message.grant);
      return;
    case 'read_request':
    case 'lease_request':
      putSafe(w, message.context);
      return;
    case 'read_reply':
      putSafe(w, message.context);
      putSafe(w, message.index);
      return;
    case 'snapshot':
      putSafe(w, message.snapshot.index);
      putSafe(w, message.snapshot.term);
      putConfiguration(w, message.snapshot.configuration);
      return;
    case 'vote_response':
      putSafe(w, message.commit);
      putSafe(w, message.commitTerm);
      return;
    case 'heartbeat_response':
    case 'timeout_now':
    case 'removed':
    case 'suspect':
      return;
    default:
      assertNever(message, 'raft message');
  }
}

/** Reads one message, starting after the group id. */
export function readMessage(reader: ByteReader, slab?: Slab): Message {
  const number = reader.u8();
  const type = TYPES[number];
  if (type === undefined) throw new MalformedFrame(`raft message: unknown type ${number}`);
  const flags = readFlags(reader, KNOWN_FLAGS[type], type);
  const from = reader.u32();
  const to = reader.u32();
  const term = reader.u64();
  const configurationVersion = reader.u64();
  // Avoid object spread. While the node is idle, V8 discards the hidden classes of objects built with a spread, along
  // with the optimized code that uses them (see `keepShape`).
  switch (type) {
    case 'append': {
      const prevIndex = reader.u64();
      const prevTerm = reader.u64();
      const commit = reader.u64();
      return {
        type,
        from,
        to,
        term,
        configurationVersion,
        prevIndex,
        prevTerm,
        commit,
        entries: readEntries(reader, prevIndex, slab),
      };
    }
    case 'append_response': {
      const index = reader.u64();
      const hintIndex = reader.u64();
      const hintTerm = reader.u64();
      const reject = (flags & FLAG_REJECT) !== 0;
      return { type, from, to, term, configurationVersion, index, reject, hintIndex, hintTerm };
    }
    case 'heartbeat':
      return {
        type,
        from,
        to,
        term,
        configurationVersion,
        commit: reader.u64(),
        quiesce: (flags & FLAG_QUIESCE) !== 0,
      };
    case 'vote': {
      const lastIndex = reader.u64();
      const lastTerm = reader.u64();
      const pre = (flags & FLAG_PRE) !== 0;
      const transfer = (flags & FLAG_TRANSFER) !== 0;
      return { type, from, to, term, configurationVersion, lastIndex, lastTerm, pre, transfer };
    }
    case 'vote_response': {
      const pre = (flags & FLAG_PRE) !== 0;
      const commit = reader.u64();
      const commitTerm = reader.u64();
      return {
        type,
        from,
        to,
        term,
        configurationVersion,
        pre,
        granted: (flags & FLAG_GRANTED) !== 0,
        commit,
        commitTerm,
      };
    }
    case 'read_round':
    case 'read_round_response':
      return { type, from, to, term, configurationVersion, round: reader.u64(), promiseMs: reader.u32() };
    case 'append_receipt':
    case 'commit':
      return { type, from, to, term, configurationVersion, index: reader.u64() };
    case 'lease_grant': {
      const context = reader.u64();
      const grant = reader.u64();
      const durationMs = reader.u32();
      return { type, from, to, term, configurationVersion, context, grant, durationMs, index: reader.u64() };
    }
    case 'lease_revoke':
    case 'lease_return':
      return { type, from, to, term, configurationVersion, grant: reader.u64() };
    case 'read_request':
    case 'lease_request':
      return { type, from, to, term, configurationVersion, context: reader.u64() };
    case 'read_reply': {
      const context = reader.u64();
      const index = reader.u64();
      return { type, from, to, term, configurationVersion, context, index, ok: (flags & FLAG_OK) !== 0 };
    }
    case 'snapshot': {
      const index = reader.u64();
      const snapshotTerm = reader.u64();
      const configuration = readConfiguration(reader);
      return {
        type,
        from,
        to,
        term,
        configurationVersion,
        snapshot: { index, term: snapshotTerm, configuration },
      };
    }
    case 'heartbeat_response':
      return { type, from, to, term, configurationVersion, quiesced: (flags & FLAG_QUIESCE) !== 0 };
    case 'timeout_now':
    case 'removed':
    case 'suspect':
      return { type, from, to, term, configurationVersion };
    default:
      return assertNever(type, 'raft message type');
  }
}

const KNOWN_FLAGS: Record<MessageType, number> = {
  append: 0,
  append_response: FLAG_REJECT,
  heartbeat: FLAG_QUIESCE,
  heartbeat_response: FLAG_QUIESCE,
  vote: FLAG_PRE | FLAG_TRANSFER,
  vote_response: FLAG_PRE | FLAG_GRANTED,
  read_round: 0,
  read_round_response: 0,
  timeout_now: 0,
  snapshot: 0,
  removed: 0,
  suspect: 0,
  read_request: 0,
  read_reply: FLAG_OK,
  lease_request: 0,
  lease_grant: 0,
  lease_revoke: 0,
  lease_return: 0,
  append_receipt: 0,
  commit: 0,
};

function flagsOf(message: Message): number {
  switch (message.type) {
    case 'append_response':
      return message.reject ? FLAG_REJECT : 0;
    case 'heartbeat':
      return message.quiesce ? FLAG_QUIESCE : 0;
    case 'heartbeat_response':
      return message.quiesced ? FLAG_QUIESCE : 0;
    case 'vote':
      return (message.pre ? FLAG_PRE : 0) | (message.transfer ? FLAG_TRANSFER : 0);
    case 'vote_response':
      return (message.pre ? FLAG_PRE : 0) | (message.granted ? FLAG_GRANTED : 0);
    case 'read_reply':
      return message.ok ? FLAG_OK : 0;
    default:
      return 0;
  }
}

function putEntries(w: ByteWriter, prevIndex: number, entries: readonly Entry[]): void {
  w.u32(entries.length);
  let index = prevIndex;
  for (const entry of entries) {
    index++;
    if (entry.index !== index) assert(false, `got entry ${entry.index}, expected ${index}`);
    w.u8(entry.kind);
    putSafe(w, entry.term);
    w.u32(entry.data.length);
    w.bytes(entry.data);
  }
}

function readEntries(reader: ByteReader, prevIndex: number, slab: Slab | undefined): readonly Entry[] {
  const count = readCount(reader, ENTRY_BYTES_MIN, 'entries');
  if (!Number.isSafeInteger(prevIndex + count)) throw new MalformedFrame('entries: index above 2^53');
  let entries: readonly Entry[] = NO_ITEMS;
  for (let i = 1; i <= count; i++) {
    const kind = entryKind(reader.u8());
    const term = reader.u64();
    const length = reader.u32();
    entries = appended(entries, {
      index: prevIndex + i,
      term,
      kind,
      data: readData(reader, length, slab),
    });
  }
  return entries;
}

function readData(reader: ByteReader, length: number, slab: Slab | undefined): Uint8Array {
  if (length === 0) return EMPTY_BYTES;
  if (length > COPIED_FRAME_BYTES_MAX) return reader.view(length);
  if (slab === undefined) return reader.bytes(length);
  reader.skip(length);
  return holdCopy(reader.buffer, reader.position - length, reader.position, slab);
}

function entryKind(number: number): EntryKind {
  switch (number) {
    case EntryKind.normal:
    case EntryKind.configuration:
    case EntryKind.empty:
      return number;
    default:
      throw new MalformedFrame(`entry: unknown kind ${number}`);
  }
}

function byNumber(): (MessageType | undefined)[] {
  const types: (MessageType | undefined)[] = [];
  for (const type of Object.keys(TYPE_NUMBERS) as MessageType[]) types[TYPE_NUMBERS[type]] = type;
  return types;
}

/**
 * The frame of the `raft` channel: all Raft messages that a node sends to another in one turn of the event loop. A
 * frame without messages is the heartbeat between two nodes.
 *
 *   u8 version | u8 flags | u32 node | u64 bootNumber | u64 wallMs | u64 mapVersion | u32 count | endings | messages…
 *   endings, with flag 1:  u64 number | u16 count | u32 group…
 *   flag 2: the sender is short of disk, and takes no leadership
 *
 * raft-message.ts has the encoding of messages. `RaftFrameWriter` is reused from turn to turn; `finish` returns a
 * view that is valid until the next `begin`.
 */
import {
  assert,
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  type GroupId,
  type MapVersion,
  type NodeId,
  type WallMs,
} from '../../base/index.js';
import type { Message } from '../../raft/index.js';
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
import { MESSAGE_BYTES_MIN, putMessage, readMessage } from './raft-message.js';

const VERSION = 1;
const FLAG_ENDINGS = 1;
const FLAG_SHORT = 2;
/** Other flags are from a later version, whose frames the handshake keeps away. */
const FLAGS_KNOWN = FLAG_ENDINGS | FLAG_SHORT;
const COUNT_AT = 30;
export const RAFT_FRAME_HEADER_BYTES = 34;

export interface RaftFrameHeader {
  readonly node: NodeId;
  readonly bootNumber: number;
  /** The sender's wall clock when it built the frame. */
  readonly wallMs: WallMs;
  readonly mapVersion: MapVersion;
  /** Null while no leadership has ended on the sender since its start. */
  readonly endings: LeadershipEndings | null;
  /** The sender's disk is nearly full, so it takes no leadership. */
  readonly isShortOfDisk: boolean;
}

/** The leaderships that ended on a node since its start. They wake quiescent groups that still follow it. */
export interface LeadershipEndings {
  /** How many have ended; at least 1. */
  readonly number: number;
  /** The groups of the last ones, oldest first. The receiver may have missed earlier ones. */
  readonly groups: readonly GroupId[];
}

export interface RaftFrameVisitor {
  /** Called once, before the messages. */
  onHeader(header: RaftFrameHeader): void;
  /** The callee may keep the message. */
  onMessage(group: GroupId, message: Message): void;
}

export class RaftFrameWriter {
  private readonly w = new ByteWriter(4096);
  private messages = 0;

  /** Messages added since `begin`. */
  get count(): number {
    return this.messages;
  }

  /** Bytes of the frame so far. */
  get bytes(): number {
    return this.w.length;
  }

  begin(header: RaftFrameHeader): void {
    this.messages = 0;
    resetWriter(this.w);
    const { endings } = header;
    this.w.u8(VERSION);
    this.w.u8((endings === null ? 0 : FLAG_ENDINGS) | (header.isShortOfDisk ? FLAG_SHORT : 0));
    putId(this.w, header.node);
    putSafe(this.w, header.bootNumber);
    putSafe(this.w, Math.floor(header.wallMs));
    putSafe(this.w, header.mapVersion);
    this.w.u32(0);
    if (endings === null) return;
    assert(endings.number > 0 && endings.groups.length <= 0xffff, `${endings.groups.length} endings to tell`);
    putSafe(this.w, endings.number);
    this.w.u16(endings.groups.length);
    for (const group of endings.groups) putId(this.w, group);
  }

  add(group: GroupId, message: Message): void {
    assert(this.w.length >= RAFT_FRAME_HEADER_BYTES, 'add before begin');
    putMessage(this.w, group, message);
    this.messages++;
  }

  /** Adds the last message of the frame, but for the data of its last entry. Returns that data, which ends the frame. */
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
  if (number === 0) throw new MalformedFrame('raft frame: endings told, and none ended');
  const count = reader.u16();
  const groups: GroupId[] = [];
  for (let i = 0; i < count; i++) groups.push(reader.u32());
  return { number, groups };
}

/** Throws `MalformedFrame`; what was visited before that was well-formed. */
export function decodeRaftFrame(bytes: Uint8Array, visitor: RaftFrameVisitor): void {
  const reader = new ByteReader(bytes);
  try {
    expectVersion(reader, VERSION, 'raft frame');
    const flags = readFlags(reader, FLAGS_KNOWN, 'raft frame');
    const node = reader.u32();
    const bootNumber = reader.u64();
    const wallMs = reader.u64();
    const mapVersion = reader.u64();
    const count = readCount(reader, MESSAGE_BYTES_MIN, 'raft frame');
    const endings = (flags & FLAG_ENDINGS) === 0 ? null : readEndings(reader);
    const isShortOfDisk = (flags & FLAG_SHORT) !== 0;
    visitor.onHeader({ node, bootNumber, wallMs, mapVersion, endings, isShortOfDisk });
    for (let i = 0; i < count; i++) {
      const group = reader.u32();
      visitor.onMessage(group, readMessage(reader));
    }
    expectEnd(reader, 'raft frame');
  } catch (error) {
    throw asMalformed(error, 'raft frame');
  }
}

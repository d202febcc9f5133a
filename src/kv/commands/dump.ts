/**
 * DUMP and RESTORE. Their payload has the form of Redis 7.0's RDB files, version 10:
 *
 *   u8 type (0: string) | string | u16 version | u64 CRC-64 of everything before it
 *
 * The footer's numbers are little-endian. base/rdb/rdb-strings.ts has the forms of a string.
 */
import { ByteReader, equalBytes, ShortBytesError, type ByteWriter } from '../../base/index.js';
import {
  Crc64,
  decompressLzfInPieces,
  MalformedRdb,
  putLength,
  readLength,
  readString,
  STRING_TYPE,
  StringEncoding,
  typeNameOf,
} from '../../base/rdb/index.js';
import {
  integerAt,
  isWord,
  lengthOf,
  parseInteger,
  reject,
  SYNTAX_ERROR,
  wordAt,
  type Arguments,
} from '../encoding/arguments.js';
import { GROWN_VALUE_BYTES_MAX } from '../encoding/command-encoding.js';
import { KvError, putError, putNil, putOk, Tag } from '../encoding/result.js';
import type { Pausable } from '../work-budget.js';
import {
  EXPIRY_MS_MAX,
  invalidExpireText,
  NO_EXPIRY,
  valueTooLongText,
  type CommandContext,
} from './command-context.js';
import { key, type CommandDefinition } from './command.js';

const RDB_VERSION = 10;
const FOOTER_BYTES = 10;
const CRC_BYTES = 8;
/** The longest text of a 32-bit integer. */
const INTEGER_BYTES_MAX = 11;
const PAYLOAD_AT = 3;
const FREQUENCY_MAX = 255;
/** A checksum costs one step for each byte, and can pause after this many. */
const CHECKSUM_PIECE_BYTES = 128 * 1024;
const EXPANDED_BYTES_PER_STEP = 4;

const BAD_FOOTER = 'ERR DUMP payload version or checksum are wrong';
const BAD_FORMAT = 'ERR Bad data format';

function* checksumOf(c: CommandContext, bytes: Uint8Array, start: number, end: number): Pausable<Uint8Array> {
  const crc = new Crc64();
  c.state.work.ensure(end - start);
  for (let at = start; at < end; at += CHECKSUM_PIECE_BYTES) {
    const pieceEnd = Math.min(end, at + CHECKSUM_PIECE_BYTES);
    crc.add(bytes, at, pieceEnd);
    c.state.work.charge(pieceEnd - at);
    if (c.shouldPause()) yield;
  }
  const checksum = new Uint8Array(CRC_BYTES);
  crc.writeTo(checksum, 0);
  return checksum;
}

function* runDump(c: CommandContext): Pausable<void> {
  const { out } = c;
  if (!c.findString(1)) return putNil(out);
  const value = c.foundValue;
  c.state.work.ensure(value.length);
  out.u8(Tag.bytes);
  out.u32(0);
  const start = out.length;
  out.u8(STRING_TYPE);
  if (!putAsInteger(out, value)) {
    putLength(out, value.length);
    out.bytes(value);
  }
  out.u8(RDB_VERSION);
  out.u8(0);
  out.bytes(yield* checksumOf(c, out.buffer, start, out.length));
  out.putU32(start - 4, out.length - start);
}

function putAsInteger(w: ByteWriter, value: Uint8Array): boolean {
  const number = value.length > INTEGER_BYTES_MAX ? NaN : parseInteger(value, 0, value.length);
  if (number !== (number | 0)) return false;
  const bytes = number === (number << 24) >> 24 ? 1 : number === (number << 16) >> 16 ? 2 : 4;
  w.u8(bytes === 1 ? StringEncoding.int8 : bytes === 2 ? StringEncoding.int16 : StringEncoding.int32);
  for (let i = 0; i < bytes; i++) w.u8((number >>> (8 * i)) & 0xff);
  return true;
}

/** The head of a payload's string. `reader` is at its stored bytes, or at an integer's encoding. */
interface StringHead {
  readonly reader: ByteReader;
  readonly encoding: 'plain' | 'integer' | 'compressed';
  readonly storedLength: number;
  /** Of the value; for an integer, at most. */
  readonly length: number;
}

/** Null if the payload doesn't start with a string that fits into it. It doesn't look at the checksum. */
function stringHeadOf(args: Arguments): StringHead | null {
  if (lengthOf(args, PAYLOAD_AT) < FOOTER_BYTES + 2) return null;
  const reader = new ByteReader(args.bytes, args.start(PAYLOAD_AT), args.end(PAYLOAD_AT) - FOOTER_BYTES);
  if (reader.u8() !== STRING_TYPE) return null;
  const first = args.bytes[reader.position] as number;
  if (first >= StringEncoding.int8 && first <= StringEncoding.int32) {
    const storedLength = 1 + (1 << (first - StringEncoding.int8));
    return storedLength > reader.remaining
      ? null
      : { reader, encoding: 'integer', storedLength, length: INTEGER_BYTES_MAX };
  }
  try {
    const isCompressed = first === StringEncoding.lzf;
    if (isCompressed) reader.skip(1);
    const storedLength = readLength(reader);
    const length = isCompressed ? readLength(reader) : storedLength;
    // LZF adds at most one byte to each byte.
    if (storedLength > reader.remaining || storedLength > 2 * length) return null;
    return { reader, encoding: isCompressed ? 'compressed' : 'plain', storedLength, length };
  } catch (error) {
    if (error instanceof ShortBytesError || error instanceof MalformedRdb) return null;
    throw error;
  }
}

/** Any version is accepted: strings are the same in all of them. */
function* readPayload(c: CommandContext): Pausable<Uint8Array> {
  const { args } = c;
  const start = args.start(PAYLOAD_AT);
  const end = args.end(PAYLOAD_AT);
  if (end - start < FOOTER_BYTES) reject(BAD_FOOTER);
  const checksum = yield* checksumOf(c, args.bytes, start, end - CRC_BYTES);
  if (!equalBytes(args.bytes, checksum, end - CRC_BYTES, end)) reject(BAD_FOOTER);
  const otherType = end - start > FOOTER_BYTES ? typeNameOf(args.bytes[start] as number) : undefined;
  if (otherType !== undefined) reject(`ERR the payload is a ${otherType}, which Quorate does not serve yet`);

  const { reader, encoding, storedLength, length } = stringHeadOf(args) ?? reject(BAD_FORMAT);
  if (encoding === 'integer') return readString(reader, length) as Uint8Array;
  if (length > c.grownBytesMax) reject(valueTooLongText(c.grownBytesMax));
  if (encoding === 'plain') return reader.view(length);
  c.state.work.charge(Math.ceil(length / EXPANDED_BYTES_PER_STEP));
  c.state.work.spend(0, length);
  const value = yield* decompressLzfInPieces(
    args.bytes,
    reader.position,
    reader.position + storedLength,
    length,
  );
  return value ?? reject(BAD_FORMAT);
}

/** The arguments are the key, its time to live (0: none) and the payload. IDLETIME and FREQ are checked, and have no effect. */
function* runRestore(c: CommandContext): Pausable<void> {
  const { args, out } = c;
  let replaces = false;
  let isAbsolute = false;
  let statistic: string | undefined;
  for (let at = PAYLOAD_AT + 1; at < args.count; at++) {
    if (isWord(args, at, 'replace')) replaces = true;
    else if (isWord(args, at, 'absttl')) isAbsolute = true;
    else {
      const word = wordAt(args, at, ['idletime', 'freq']);
      if (word === undefined || ++at === args.count || (statistic ??= word) !== word) reject(SYNTAX_ERROR);
      const number = integerAt(args, at);
      if (word === 'idletime' && number < 0) reject('ERR Invalid IDLETIME value, must be >= 0');
      if (word === 'freq' && (number < 0 || number > FREQUENCY_MAX))
        reject(`ERR Invalid FREQ value, must be >= 0 and <= ${FREQUENCY_MAX}`);
    }
  }
  const timeMs = integerAt(args, 2);
  if (timeMs < 0) reject('ERR Invalid TTL value, must be >= 0');
  if (timeMs > EXPIRY_MS_MAX) reject(invalidExpireText(c.name));
  const value = yield* readPayload(c);
  const exists = c.find(1);
  if (exists && !replaces) return putError(out, KvError.keyExists);
  c.store(exists, timeMs === 0 ? NO_EXPIRY : c.expiryOf(timeMs, isAbsolute), value, 0, value.length);
  putOk(out);
}

const GENERIC = { group: 'generic', since: '2.6.0', complexity: 'O(N) for a value of N bytes' } as const;

export const DUMP_COMMANDS: readonly CommandDefinition[] = [
  {
    ...GENERIC,
    id: 125,
    name: 'dump',
    arity: 2,
    flags: ['readonly'],
    keys: [key(1, 'RO access')],
    tips: ['nondeterministic_output'],
    summary: 'Get a value in the form that RESTORE takes',
    metric: 'get',
    returnsValues: true,
    run: runDump,
  },
  {
    ...GENERIC,
    id: 126,
    name: 'restore',
    arity: -4,
    flags: ['write', 'denyoom'],
    categories: ['keyspace', 'dangerous'],
    keys: [key(1, 'OW update')],
    summary: 'Set a key to the value of a DUMP',
    growth(growth, args) {
      const head = stringHeadOf(args);
      if (head !== null && head.length <= GROWN_VALUE_BYTES_MAX) growth.replace(1, head.length);
    },
    metric: 'put',
    run: runRestore,
  },
];

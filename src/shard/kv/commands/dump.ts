/**
 * DUMP and RESTORE. Their payload uses Redis 7.0's RDB format, version 10:
 *
 *   u8 type | value | u16 version | u64 CRC-64 of everything before it
 *
 * The numbers in the footer are little-endian. The value encodings are in rdb. RESTORE also reads the encodings of
 * later versions.
 */
import {
  ByteReader,
  bytesOfElement,
  equalBytes,
  isCollectionType,
  ShortBytesError,
  fieldToWall,
  type ByteWriter,
  type Element,
} from '../../../foundation/base/index.js';
import {
  Crc64,
  decompressLzfInPieces,
  dialectOfPayload,
  EXPIRING_HASH_TYPES,
  isElement,
  MalformedRdb,
  putCollection,
  putLength,
  readLength,
  readString,
  STRING_TYPE,
  StringEncoding,
  ValueState,
  valueTypeOf,
  WHOLE_STRING,
  type ValueLayout,
} from '../../rdb/index.js';
import {
  GROWN_VALUE_BYTES_MAX,
  integerAt,
  isWord,
  KvError,
  parseInteger,
  putError,
  putNil,
  putOk,
  reject,
  rejectOverLimit,
  SYNTAX_ERROR,
  Tag,
  wordAt,
  type Arguments,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import { valueTypeNamed, valueTypeWithCode, type Collection } from '../../store/index.js';
import { stepsForBytes, type Pausable } from '../../compute/index.js';
import {
  EXPIRY_MS_MAX,
  invalidExpireText,
  valueTooLongText,
  type CommandContext,
} from './command-context.js';
import { Origin } from '../state/moved-key.js';
import { receiveCollection, receiveString } from './arriving-keys.js';
import { key, type CommandDefinition } from './command.js';
import { addElement, estimateCharge, stepsForElement } from './copies.js';
import { checkReplyBytes } from './streamed-result.js';
import { appendInPieces } from '../long-values.js';

const RDB_VERSION = 10;
/** A hash with field expiry needs the format of Redis 7.4. */
const FIELD_EXPIRY_RDB_VERSION = 12;
const FOOTER_BYTES = 10;
const CRC_BYTES = 8;
/** The longest text of a 32-bit integer. */
const INTEGER_BYTES_MAX = 11;
const PAYLOAD_AT = 3;
const FREQUENCY_MAX = 255;
/** A checksum costs one step per byte, and can pause after this many bytes. */
const CHECKSUM_PIECE_BYTES = 128 * 1024;
const EXPANDED_BYTES_PER_STEP = 4;
/** The cost of processing one item that a `ValueLayout` yields, such as a length or a string. */
const LAYOUT_STEPS = 30;
/**
 * The maximum size of one element. Storing an element can't pause, so a huge one would block the node. The node's value
 * size limit doesn't prevent that, since it applies to the payload before decompression.
 */
const ELEMENT_BYTES_MAX = 16 * 1024 * 1024;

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
  if (!c.find(1)) return putNil(out);
  const type = valueTypeWithCode(c.state.found.type);
  out.u8(Tag.bytes);
  out.u32(0);
  const start = out.length;
  if (type === undefined) {
    const value = c.foundValue;
    c.state.work.ensure(value.length);
    out.u8(STRING_TYPE);
    if (!putAsInteger(out, value)) {
      putLength(out, value.length);
      yield* appendInPieces(c.work, out, value);
    }
  } else {
    for (const _ of putCollection(out, type.name, chargedElements(c, c.openFound(1, type)))) {
      checkReplyBytes(c);
      c.state.work.shortenSlice(LAYOUT_STEPS);
      if (c.shouldPause()) yield;
    }
  }
  out.u8(out.buffer[start] === EXPIRING_HASH_TYPES.redis ? FIELD_EXPIRY_RDB_VERSION : RDB_VERSION);
  out.u8(0);
  out.bytes(yield* checksumOf(c, out.buffer, start, out.length));
  out.putU32(start - 4, out.length - start);
}

function* chargedElements({ work, entry }: CommandContext, collection: Collection): Generator<Element, void> {
  for (const element of collection.elementsFrom(0)) {
    work.charge(stepsForElement(element) + stepsForBytes(bytesOfElement(element)));
    yield collection.type.name === 'hash' ? fieldToWall(element, entry.aheadOfWallMs) : element;
  }
}

function putAsInteger(w: ByteWriter, value: Uint8Array): boolean {
  const number = value.length > INTEGER_BYTES_MAX ? NaN : parseInteger(value, 0, value.length);
  if (number !== (number | 0)) return false;
  const bytes = number === (number << 24) >> 24 ? 1 : number === (number << 16) >> 16 ? 2 : 4;
  w.u8(bytes === 1 ? StringEncoding.int8 : bytes === 2 ? StringEncoding.int16 : StringEncoding.int32);
  for (let i = 0; i < bytes; i++) w.u8((number >>> (8 * i)) & 0xff);
  return true;
}

interface StringHead {
  readonly encoding: 'plain' | 'integer' | 'compressed';
  readonly storedLength: number;
  /** The value's length. For an integer, an upper bound. */
  readonly length: number;
}

/** A reader of the payload's type and value. */
function payloadOf(args: Arguments): ByteReader {
  const start = args.start(PAYLOAD_AT);
  return new ByteReader(args.bytes, start, Math.max(start, args.end(PAYLOAD_AT) - FOOTER_BYTES));
}

/** Converts any error about a corrupt payload to Redis' error reply. */
function rejectCorrupt(error: unknown): never {
  if (error instanceof ShortBytesError || error instanceof MalformedRdb) reject(BAD_FORMAT);
  throw error;
}

/**
 * Reads a string's header, and leaves the reader at the string's bytes. If the string is stored as an integer, the
 * reader doesn't move.
 */
function readStringHead(reader: ByteReader): StringHead {
  const first = reader.u8();
  const isCompressed = first === StringEncoding.lzf;
  if (!isCompressed) reader.position--;
  if (first >= StringEncoding.int8 && first <= StringEncoding.int32)
    return { encoding: 'integer', storedLength: 0, length: INTEGER_BYTES_MAX };
  const storedLength = readLength(reader);
  const length = isCompressed ? readLength(reader) : storedLength;
  // The LZF-compressed form of a string is at most twice as long as the string itself.
  if (storedLength > reader.remaining || storedLength > 2 * length) reject(BAD_FORMAT);
  return { encoding: isCompressed ? 'compressed' : 'plain', storedLength, length };
}

function* readWholeString(c: CommandContext, reader: ByteReader): Pausable<Uint8Array> {
  const { encoding, storedLength, length } = readStringHead(reader);
  if (encoding === 'integer') return readString(reader, length) as Uint8Array;
  if (length > c.grownBytesMax) rejectOverLimit(valueTooLongText(c.grownBytesMax));
  const stored = reader.view(storedLength);
  if (encoding === 'plain') return stored;
  c.state.work.charge(Math.ceil(length / EXPANDED_BYTES_PER_STEP));
  c.state.work.spendHeap(length);
  return (yield* decompressLzfInPieces(stored, 0, storedLength, length)) ?? reject(BAD_FORMAT);
}

/** Reads a value as `valueLayout` describes it, and adds the value's elements to the collection. */
function* readElements(
  c: CommandContext,
  reader: ByteReader,
  valueLayout: ValueLayout,
  collection: Collection,
): Pausable<void> {
  const value = new ValueState();
  const layout = valueLayout(value);
  for (let number = 0; ;) {
    const { done, value: step } = layout.next(number);
    if (value.problem !== null) reject(`ERR the payload cannot be restored: ${value.problem}`);
    if (done === true) break;
    if (isElement(step)) {
      if (bytesOfElement(step) > ELEMENT_BYTES_MAX) rejectOverLimit(valueTooLongText(ELEMENT_BYTES_MAX));
      if (!addElement(c, collection, step)) reject(BAD_FORMAT);
    } else if (step === WHOLE_STRING) value.string = yield* readWholeString(c, reader);
    else {
      number = step.read(reader);
      if (step.skips === true) reader.skip(number);
    }
    c.state.work.spend(LAYOUT_STEPS);
    if (c.shouldPause()) yield;
  }
  if (collection.isEmpty) reject(BAD_FORMAT);
}

/**
 * Returns a string, or a collection that isn't stored under a key yet. Any RDB version is accepted, as long as the
 * value's type is known.
 */
function* readPayload(c: CommandContext): Pausable<Uint8Array | Collection> {
  const { args } = c;
  const start = args.start(PAYLOAD_AT);
  const end = args.end(PAYLOAD_AT);
  if (end - start < FOOTER_BYTES) reject(BAD_FOOTER);
  const checksum = yield* checksumOf(c, args.bytes, start, end - CRC_BYTES);
  if (!equalBytes(args.bytes, checksum, end - CRC_BYTES, end)) reject(BAD_FOOTER);
  const reader = payloadOf(args);
  try {
    const code = reader.u8();
    if (code === STRING_TYPE) return yield* readWholeString(c, reader);
    const [name, layout] = valueTypeOf(code, dialectOfPayload(args.bytes, end)) ?? reject(BAD_FORMAT);
    if (!isCollectionType(name)) reject(`ERR the payload cannot be restored: type ${name}`);
    const collection = c.create(valueTypeNamed(name));
    yield* readElements(c, reader, layout, collection);
    collection.onComplete();
    return collection;
  } catch (error) {
    return rejectCorrupt(error);
  }
}

/**
 * The arguments are the key, its TTL (0 for none) and the payload. FREQ is validated but has no effect.
 */
function* runRestore(c: CommandContext): Pausable<void> {
  const { args, out } = c;
  let replaces = false;
  let isAbsolute = false;
  let statistic: string | undefined;
  let idleSeconds = 0;
  for (let at = PAYLOAD_AT + 1; at < args.count; at++) {
    if (isWord(args, at, 'replace')) replaces = true;
    else if (isWord(args, at, 'absttl')) isAbsolute = true;
    else {
      const word = wordAt(args, at, ['idletime', 'freq']);
      if (word === undefined || ++at === args.count || (statistic ??= word) !== word) reject(SYNTAX_ERROR);
      const number = integerAt(args, at);
      if (word === 'idletime' && number < 0) reject('ERR Invalid IDLETIME value, must be >= 0');
      if (word === 'idletime') idleSeconds = number;
      if (word === 'freq' && (number < 0 || number > FREQUENCY_MAX))
        reject(`ERR Invalid FREQ value, must be >= 0 and <= ${FREQUENCY_MAX}`);
    }
  }
  if (!replaces && c.find(1)) return putError(out, KvError.keyExists);
  const timeMs = integerAt(args, 2);
  if (timeMs < 0) reject('ERR Invalid TTL value, must be >= 0');
  if (timeMs > EXPIRY_MS_MAX) reject(invalidExpireText(c.command.name));
  const value = yield* readPayload(c);
  const expiryMs = c.arrivingExpiryOf(timeMs, isAbsolute);
  const arrival = { origin: Origin.copy, expiryMs, event: EventName.restore };
  if ('addElement' in value) receiveCollection(c, arrival, value);
  else receiveString(c, c.find(1), arrival, value, 0, value.length);
  if (idleSeconds > 0) c.state.setIdleSeconds(idleSeconds);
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
    summary: 'Serialize a value for RESTORE',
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
    summary: 'Create a key from a DUMP payload',
    growth(growth, args) {
      const reader = payloadOf(args);
      try {
        const code = reader.u8();
        if (code !== STRING_TYPE)
          return growth.addElements(1, estimateCharge(valueTypeOf(code, 'redis')?.[0], reader.remaining));
        const { length } = readStringHead(reader);
        if (length <= GROWN_VALUE_BYTES_MAX) growth.replace(1, length);
      } catch (error) {
        rejectCorrupt(error);
      }
    },
    metric: 'put',
    run: runRestore,
  },
];

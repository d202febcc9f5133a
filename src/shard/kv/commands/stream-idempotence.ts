/** XCFGSET and XIDMPRECORD, and what XADD needs for IDMP and IDMPAUTO (docs/design/data.md#streams). */
import { CLUSTER_VERSION_8 } from '../../../foundation/base/index.js';
import {
  integerAt,
  KvError,
  lengthOf,
  putError,
  putOk,
  reject,
  rejectOverLimit,
  SYNTAX_ERROR,
  wordAt,
  type Arguments,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import { LONG_VALUE_BYTES } from '../long-values.js';
import {
  chargeOfRecord,
  INLINE_BYTES_MAX,
  NAME_BYTES_MAX,
  PRODUCER_LIMITS,
  type Stream,
  type StreamId,
} from '../../store/index.js';
import type { Pausable } from '../../compute/index.js';
import type { CommandContext } from './command-context.js';
import { key, type CommandDefinition } from './command.js';
import { findStream, idAt, STREAM_DOCS, streamTimeMs } from './stream-arguments.js';
import { nameAt } from './stream-groups.js';
import { rotateLeft, xxh128, xxh3, xxh3InPieces } from './xxh3.js';

/** The maximum size of the state record, and of a message's record without the names that the client gave. */
const RECORD_BYTES = 48;
/** The cost of digesting a string, and of each of its first bytes, which take longer than the rest. */
const DIGEST_STEPS = 150;
const SLOW_BYTES_MAX = 240;
const SLOW_BYTE_STEPS = 8;
const SHORT_DIGEST_BYTES = 8;
/** The cost of the objects that storing a message takes. */
export const MESSAGE_STEPS = 500;

/** The most that a message with names of this total length can count toward the memory limit. */
export function chargeOfMessage(nameBytes: number): number {
  const length = nameBytes + RECORD_BYTES;
  const each = Math.max(
    chargeOfRecord(length, true),
    chargeOfRecord(Math.min(length, INLINE_BYTES_MAX), true),
  );
  return 3 * each + chargeOfRecord(RECORD_BYTES, true);
}

/** Checks the name of a producer or a message, and returns `at`. */
export function checkName(args: Arguments, at: number, emptyError: string): number {
  if (lengthOf(args, at) > NAME_BYTES_MAX)
    rejectOverLimit(`ERR a producer ID or idempotent ID is longer than ${NAME_BYTES_MAX} bytes`);
  return lengthOf(args, at) === 0 ? reject(emptyError) : at;
}

/**
 * The name that IDMPAUTO gives a message. It is the same as in Redis, so a message is recognized after its stream was
 * imported or exported. It doesn't depend on the order of the fields.
 */
export function* digestOfFields(c: CommandContext, fieldsAt: number): Pausable<Uint8Array> {
  if (c.state.clusterVersion < CLUSTER_VERSION_8) return yield* shortDigestOfFields(c, fieldsAt);
  const { args, work } = c;
  const digest = new Uint8Array(16);
  const view = new DataView(digest.buffer);
  const fieldLength = digest.subarray(0, 8);
  let [lowSum, highSum, lowXor, highXor] = [0n, 0n, 0n, 0n];
  for (let at = fieldsAt; at < args.count; at += 2) {
    const [field, value] = [nameAt(args, at), nameAt(args, at + 1)];
    work.charge(2 * DIGEST_STEPS + stepsOfDigest(field.length + value.length));
    view.setUint32(0, field.length, true);
    const [low, high] = yield* xxh128(work, [field, fieldLength, value]);
    lowSum += low;
    highSum += high;
    lowXor ^= low;
    highXor ^= high;
    if (c.shouldPause()) yield;
  }
  view.setBigUint64(0, lowSum ^ rotateLeft(highXor, 1n), true);
  view.setBigUint64(8, highSum ^ rotateLeft(lowXor, 1n), true);
  return digest;
}

/** Looks for the message among those that its producer added with IDMPAUTO before cluster version 8. */
export function* findByShortDigest(
  c: CommandContext,
  { producers }: Stream,
  producer: Uint8Array,
  fieldsAt: number,
): Pausable<StreamId | null> {
  if (c.state.clusterVersion < CLUSTER_VERSION_8) return null;
  if (producers.oldestOf(producer)?.name.length !== SHORT_DIGEST_BYTES) return null;
  return producers.findUnexpired(producer, yield* shortDigestOfFields(c, fieldsAt), streamTimeMs(c));
}

function stepsOfDigest(bytes: number): number {
  return DIGEST_STEPS + SLOW_BYTE_STEPS * Math.min(bytes, SLOW_BYTES_MAX) + (bytes >>> 1);
}

/** What `digestOfFields` returns before cluster version 8. */
function* shortDigestOfFields(c: CommandContext, fieldsAt: number): Pausable<Uint8Array> {
  const { args, work } = c;
  const pair = new Uint8Array(16);
  const view = new DataView(pair.buffer);
  let sum = 0n;
  for (let at = fieldsAt; at < args.count; at++) {
    const string = nameAt(args, at);
    const { length } = string;
    const isValue = (at - fieldsAt) % 2 === 1;
    work.charge(stepsOfDigest(length));
    view.setBigUint64(
      isValue ? 8 : 0,
      length > LONG_VALUE_BYTES ? yield* xxh3InPieces(work, string) : xxh3(string, 0, length),
    );
    if (isValue) sum += xxh3(pair, 0, pair.length);
    if (c.shouldPause()) yield;
  }
  view.setBigUint64(0, sum);
  return pair.subarray(0, SHORT_DIGEST_BYTES);
}

function runXcfgset(c: CommandContext): void {
  const { args, out } = c;
  const stream = findStream(c, 1);
  if (stream === null) return putError(out, KvError.noSuchKey);
  if (args.count === 2) reject('ERR At least one parameter must be specified');
  const given: { seconds?: number; messagesMax?: number } = {};
  for (let at = 2; at < args.count; at += 2) {
    const option = wordAt(args, at, ['idmp-duration', 'idmp-maxsize'])?.toUpperCase();
    if (option === undefined || at + 1 === args.count) reject(SYNTAX_ERROR);
    const setting = option === 'IDMP-DURATION' ? 'seconds' : 'messagesMax';
    if (setting in given) reject(`ERR ${option} specified multiple times`);
    const [value, max] = [integerAt(args, at + 1), PRODUCER_LIMITS[setting]];
    if (value < 1 || value > max)
      reject(`ERR ${option} must be between 1 and ${max} ${setting === 'seconds' ? setting : 'entries'}`);
    given[setting] = value;
  }
  const before = stream.producers.readState();
  const after = { ...before, ...given };
  if (after.seconds !== before.seconds || after.messagesMax !== before.messagesMax)
    stream.producers.reset(after);
  c.save(stream, EventName.silent);
  putOk(out);
}

function runXidmprecord(c: CommandContext): void {
  const { args, out } = c;
  const id = idAt(args, 4);
  const producer = nameAt(args, checkName(args, 2, 'ERR producer ID must be non-empty'));
  const name = nameAt(args, checkName(args, 3, 'ERR idempotent ID must be non-empty'));
  const stream = findStream(c, 1);
  if (stream === null) return putError(out, KvError.noSuchKey);
  if (stream.find(id) < 0) reject('ERR No such message in stream');
  c.work.charge(MESSAGE_STEPS);
  const known = stream.producers.findUnexpired(producer, name, streamTimeMs(c));
  if (known === null) stream.producers.remember({ producer, name, id }, streamTimeMs(c));
  else if (known.compare(id) !== 0)
    reject('ERR IID already exists for this producer with a different stream ID');
  c.save(stream, EventName.silent);
  putOk(out);
}

const UPDATES = { ...STREAM_DOCS, keys: [key(1, 'RW update')], complexity: 'O(log N)' } as const;

export const STREAM_IDEMPOTENCE_COMMANDS: readonly CommandDefinition[] = [
  {
    ...UPDATES,
    id: 694,
    name: 'xcfgset',
    arity: -2,
    flags: ['write', 'fast'],
    since: '8.6.0',
    summary: 'Set how many messages a stream remembers for idempotent XADD, and for how long',
    growth: (growth, _args, keyAt) => growth.addElements(keyAt, chargeOfRecord(RECORD_BYTES, true)),
    run: runXcfgset,
  },
  {
    ...UPDATES,
    id: 695,
    name: 'xidmprecord',
    arity: 5,
    flags: ['write', 'denyoom', 'fast'],
    since: '8.6.2',
    summary: "Remember an existing entry as a producer's message, for idempotent XADD",
    growth: (growth, args, keyAt) =>
      growth.addElements(keyAt, chargeOfMessage(lengthOf(args, 2) + lengthOf(args, 3))),
    run: runXidmprecord,
  },
];

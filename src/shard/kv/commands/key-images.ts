/**
 * Internal commands that transfer a key's value to another shard within a transaction
 * (docs/design/transactions.md#across-shards). The key's value and expiry are encoded as an image:
 *
 *   image:  u8 form | u64 wall-clock expiry, or 0 | u64 the shard's latest tick
 *           | the string, or (u32 length | piece)… of a collection
 *
 * The tick (state/request-clock.ts) makes TIME increase for the scripts that write a key, whichever shard runs them.
 *
 * If a shard only estimates the wall clock, the estimate may be corrected while an image is on its way, which would
 * shorten the key's life (docs/design/time.md#a-shards-time). The form then has the flag `ESTIMATED`, the tick is at
 * least the estimated time, and the importing shard extends the expiries by how much later its own time is.
 */
import {
  aheadOfWallMsOf,
  ByteReader,
  ByteWriter,
  CLOCK_AGREEMENT_MS,
  elementsOfPiece,
  typeOfPiece,
  shiftFieldExpiry,
  expiryToWall,
  pieceToWall,
  type CollectionType,
} from '../../../foundation/base/index.js';
import {
  beginCall,
  integerAt,
  lengthOf,
  malformed,
  putDatabase,
  putInt,
  putNumber,
  putOk,
  putValue,
  Tag,
  type Arguments,
} from '../../protocol/index.js';
import { EventKind, EventName } from '../feed/feed-events.js';
import { isStringType, readPiece, valueTypeNamed, type Collection } from '../../store/index.js';
import type { Pausable } from '../../compute/index.js';
import { key, type CommandDefinition, type Growth } from './command.js';
import type { CommandContext } from './command-context.js';
import { receiveCollection, receiveString } from './arriving-keys.js';
import { extendedExpiry, Origin } from '../state/moved-key.js';
import { addElement, estimateCharge } from './copies.js';
import { appendInPieces, copyInPieces, LONG_VALUE_BYTES } from '../long-values.js';

const EXPORT_KEY = { id: 500, isWrite: false };
const IMPORT_KEY = { id: 501, isWrite: true };

/**
 * What an image contains. An `expiry` image has no value: the key keeps its value, and only its expiry is updated. A
 * `groups` image is a whole stream whose entries and expiry haven't changed, so WATCH ignores it.
 */
const Form = { absent: 0, string: 1, collection: 2, expiry: 3, groups: 4 } as const;
const ESTIMATED = 0x80;
/** What has changed about a key: only its expiry, only a stream's consumer groups, or anything else. */
export type KeyChange = 'expiry' | 'groups' | 'value';
export const IMAGE_HEAD_BYTES = 17;
/** How many times more it costs to encode a piece's elements than to copy its bytes. */
const PIECE_COST_FACTOR = 8;
const EVENT_NAMES: readonly number[] = Object.values(EventName);

/**
 * Encodes a read of a key's image. If the value is larger than `bytesMax`, in memory or in the image, the result is an int
 * instead: its size, as far as it was measured.
 */
export function encodeExportKey(w: ByteWriter, database: number, name: Uint8Array, bytesMax: number): void {
  const start = w.length;
  beginCall(w, EXPORT_KEY);
  putDatabase(w.buffer, start, database);
  putValue(w, name);
  putNumber(w, bytesMax);
}

/** Sets the key to the state in the image. The change is reported as `event`. */
export function encodeImportKey(
  w: ByteWriter,
  database: number,
  name: Uint8Array,
  image: Uint8Array,
  event: EventName = EventName.ofKind,
): void {
  const start = w.length;
  beginCall(w, IMPORT_KEY);
  putDatabase(w.buffer, start, database);
  putValue(w, name);
  putValue(w, image);
  putNumber(w, event);
}

/**
 * The image of the key that was looked up last. If the value takes more than `bytesMax`, the result is the size that it
 * has at least.
 */
export function* imageOfFound(
  c: CommandContext,
  exists: boolean,
  bytesMax: number,
  change: KeyChange = 'value',
): Pausable<Uint8Array | number> {
  const hasValue = change !== 'expiry';
  if (exists && hasValue && c.foundLength > bytesMax) return c.foundLength;
  const { found } = c.state;
  const isString = isStringType(found.type);
  const w = new ByteWriter(IMAGE_HEAD_BYTES + (exists && hasValue && isString ? c.foundLength : 0));
  const form = !exists
    ? Form.absent
    : hasValue && isString
      ? Form.string
      : change === 'value'
        ? Form.collection
        : Form[change];
  // A transaction keeps the offset of its first round, even if the shard has corrected it since.
  const { wallOffset } = c.state;
  const isEstimated = wallOffset.isEstimated || c.entry.aheadOfWallMs > aheadOfWallMsOf(wallOffset);
  w.u8(isEstimated ? form | ESTIMATED : form);
  w.u64(exists ? expiryToWall(found.expiryMs, c.entry.aheadOfWallMs) : 0);
  w.u64(
    Math.max(
      c.clock.lastUs,
      isEstimated ? Math.min(Math.floor(c.wallMs) * 1000, Number.MAX_SAFE_INTEGER) : 0,
    ),
  );
  if (!exists || !hasValue) return w.view();
  c.work.retain(c.foundLength);
  if (isString) {
    if (c.foundLength <= LONG_VALUE_BYTES) w.bytes(c.foundValue);
    else yield* copyInPieces(c.work, w.buffer, w.length, c.foundValue);
    return w.buffer;
  }
  const { keyBytes, keyStart, keyEnd } = c.command;
  for (let index = 0; ;) {
    const { bytes, nextIndex } = readPiece(found, index, c);
    c.chargeBytes(PIECE_COST_FACTOR * bytes.length);
    putValue(w, pieceToWall(bytes, c.entry.aheadOfWallMs));
    // An image repeats the field names that a stream's entries share, so it can be many times larger than the stream.
    if (w.length - IMAGE_HEAD_BYTES > bytesMax) return w.length - IMAGE_HEAD_BYTES;
    if ((index = nextIndex) === 0) return w.view();
    if (!c.shouldPause()) continue;
    yield;
    // Look up the key again after the pause. The lookup doesn't count toward the request's work limit, because replicas
    // pause at different points and must all count the same work.
    c.state.find(keyBytes, keyStart, keyEnd, c.request.nowMs);
    c.state.loadFound();
  }
}

function* runExportKey(c: CommandContext): Pausable<void> {
  const bytesMax = integerAt(c.args, 2);
  const image = yield* imageOfFound(c, c.find(1), bytesMax);
  if (typeof image === 'number') return putInt(c.out, image);
  c.out.u8(Tag.bytes);
  c.out.u32(image.length);
  yield* appendInPieces(c.work, c.out, image);
}

function* runImportKey(c: CommandContext): Pausable<void> {
  const { args, state } = c;
  const event = integerAt(args, 3) as EventName;
  const image = new ByteReader(args.bytes, args.start(2), args.end(2));
  const [head, wallExpiryMs, clockUs] = [image.u8(), image.u64(), image.u64()];
  const form = head & ~ESTIMATED;
  if (form > Form.groups || !EVENT_NAMES.includes(event)) throw malformed('image of a key');
  c.clock.advanceTo(clockUs);
  const laterMs = Math.floor(c.wallMs - clockUs / 1000);
  const extraMs = head !== form && laterMs > CLOCK_AGREEMENT_MS ? laterMs : 0;
  const expiryMs = wallExpiryMs === 0 ? 0 : c.arrivingExpiryOf(wallExpiryMs + extraMs, true);
  const arrival = { origin: Origin.image, expiryMs, event, isWatched: form !== Form.groups };
  if (form === Form.collection || form === Form.groups) {
    receiveCollection(c, arrival, yield* collectionOf(c, image, extraMs));
    return putOk(c.out);
  }
  const exists = c.find(1);
  if (form === Form.string) {
    const addedBytes = c.addedBytesOf(image.remaining, exists);
    if (addedBytes > 0 && !state.rules.hasTier && !c.hasMemoryFor(addedBytes)) throw c.lackOfMemory();
    receiveString(c, exists, arrival, args.bytes, image.position, image.end);
  } else if (exists && form === Form.expiry) {
    c.checkLease(state.found, expiryMs, true);
    state.putFoundWithExpiry(extendedExpiry(expiryMs, state.timestampMs));
  } else if (exists) state.removeFound(EventKind.deleted, event);
  else state.removeMissing(args.bytes, args.start(1), args.end(1));
  putOk(c.out);
}

/** @throws ShortBytesError */
function* collectionOf(c: CommandContext, image: ByteReader, extraMs: number): Pausable<Collection> {
  let collection: Collection | null = null;
  let name: CollectionType | null = null;
  do {
    const piece = image.view(image.u32());
    if (typeOfPiece(piece) !== (name ??= typeOfPiece(piece))) throw malformed('pieces of two types');
    collection ??= c.create(valueTypeNamed(name));
    for (const element of elementsOfPiece(piece)) {
      const extended = name === 'hash' ? shiftFieldExpiry(element, extraMs) : element;
      if (!addElement(c, collection, extended, c.timestampMs + 1)) throw malformed('element of an image');
      if (c.shouldPause()) yield;
    }
  } while (image.remaining > 0);
  collection.onComplete();
  return collection;
}

function growthOfImage(growth: Growth, args: Arguments): void {
  const form = (args.bytes[args.start(2)] ?? 0) & ~ESTIMATED;
  const length = Math.max(0, lengthOf(args, 2) - IMAGE_HEAD_BYTES);
  if (form === Form.string) growth.replace(1, length);
  else if (form === Form.collection || form === Form.groups)
    growth.addElements(1, estimateCharge(undefined, length));
}

const INTERNAL = { group: 'generic', since: '2.6.0', isInternal: true } as const;

export const KEY_IMAGE_COMMANDS: readonly CommandDefinition[] = [
  {
    ...INTERNAL,
    id: EXPORT_KEY.id,
    name: 'export-key',
    arity: 3,
    flags: ['readonly'],
    keys: [key(1, 'RO access')],
    summary: 'KEY BYTES: see encodeExportKey',
    returnsValues: true,
    run: runExportKey,
  },
  {
    ...INTERNAL,
    id: IMPORT_KEY.id,
    name: 'import-key',
    arity: 4,
    flags: ['write', 'denyoom'],
    keys: [key(1, 'OW update')],
    summary: 'KEY IMAGE EVENT: see encodeImportKey',
    growth: growthOfImage,
    run: runImportKey,
  },
];

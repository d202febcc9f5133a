/**
 * Internal commands that copy values of any size. They are used by backups, imports and followers (processes that
 * continuously copy keys from another cluster or server). Collections are copied in a portable form that is split into
 * pieces (docs/design/copies.md#large-values). If there are several pieces, the collection is built under a
 * temporary key that expires, called the staging key. It moves to its real key with the last piece. Each piece is sent
 * with the staging key's version, which the command for the previous piece returned.
 */
import {
  bytesOfElement,
  COLLECTION_TYPES,
  elementsOfPiece,
  ShortBytesError,
  STAGING_LOST,
  STAGING_TTL_MS,
  typeOfPiece,
  fieldToShard,
  pieceToWall,
  type ByteWriter,
  type CollectionType,
  type Element,
  type ShardMs,
} from '../../../foundation/base/index.js';
import {
  beginCall,
  integerAt,
  lengthOf,
  putArray,
  putBytes,
  putInt,
  putNil,
  putNumber,
  putValue,
  reject,
  SYNTAX_ERROR,
  type Arguments,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import {
  hostForReading,
  isStringType,
  readPiece,
  valueTypeNamed,
  type Collection,
  type StoredItem,
  type ValueType,
} from '../../store/index.js';
import type { Pausable } from '../../compute/index.js';
import { Origin } from '../state/moved-key.js';
import { receiveCollection } from './arriving-keys.js';
import { EXPIRY_MS_MAX, type CommandContext } from './command-context.js';
import { key, type CommandDefinition, type Growth } from './command.js';
import { EMPTY_STREAM_BYTES } from './stream-arguments.js';

const READ_RANGE = { id: 440, isWrite: false };
const STAGE_PIECE = { id: 441, isWrite: true };
const LOAD_PIECE = { id: 442, isWrite: true };

const LoadFlag = { isTtl: 1, ifAbsent: 2 } as const;
/**
 * The cost of creating an element and each of its strings, in steps (work-budget.ts). Inserting the element costs
 * extra.
 */
const ELEMENT_STEPS = 40;
const STRING_STEPS = 15;

export function stepsForElement(element: Element): number {
  return ELEMENT_STEPS + STRING_STEPS * element.length;
}

// Reading.

export interface RangeOptions {
  readonly rangeOffset: number;
  readonly rangeLength: number;
  /** For a collection, the range applies to the piece that starts at this element. */
  readonly elementIndex: number;
  /**
   * Which version of the collection to read, or 0 for the current one. An old version is available only if an earlier
   * read set `keepsVersion`.
   */
  readonly keptVersion: number;
  /** Makes the leader keep the current version if there are more pieces to read. */
  readonly keepsVersion: boolean;
}

/**
 * The result is nil, or `array(5) [int version, int length of the string or piece, int length of the collection or -1,
 * int index of the next piece or 0, bytes]`. If the requested version is gone, the bytes come from the current version.
 */
export function encodeReadRange(w: ByteWriter, key: Uint8Array, options: RangeOptions): void {
  const { rangeOffset, rangeLength, elementIndex, keptVersion, keepsVersion } = options;
  beginCall(w, READ_RANGE);
  putValue(w, key);
  for (const number of [rangeOffset, rangeLength, elementIndex, keptVersion, keepsVersion ? 1 : 0])
    putNumber(w, number);
}

function naturalAt(args: Arguments, at: number): number {
  const number = integerAt(args, at);
  return number >= 0 && Number.isSafeInteger(number) ? number : reject(SYNTAX_ERROR);
}

function runReadRange(c: CommandContext): void {
  const { args, state, out } = c;
  const { nowMs } = c.request;
  const [offset, length, index] = [naturalAt(args, 2), naturalAt(args, 3), naturalAt(args, 4)];
  const [version, keepsVersion] = [naturalAt(args, 5), naturalAt(args, 6) === 1];
  // Only the leader keeps versions, because a follower may have to pass any later range on to it.
  if ((keepsVersion || version !== 0) && c.local?.state.deferAtFollower() === true) return putNil(out);
  const versions = c.local?.state.keptVersions;
  const exists = c.find(1);
  const kept = versions?.find(
    state.database,
    args.bytes.subarray(args.start(1), args.end(1)),
    version,
    nowMs,
  );
  if (kept === undefined && !exists) return putNil(out);
  const item: StoredItem = kept ?? state.found;
  // A version's pieces must be the same at any time, so they include the hash fields that have expired.
  const piece = isStringType(item.type) ? null : readPiece(item, index, hostForReading(c.work));
  const bytes = piece === null ? null : pieceToWall(piece.bytes, c.entry.aheadOfWallMs);
  const wholeLength = bytes?.length ?? c.foundLength;
  const [from, to] = [Math.min(offset, wholeLength), Math.min(offset + length, wholeLength)];
  const { nextIndex = 0, size = -1 } = piece ?? {};
  const range = bytes?.subarray(from, to) ?? c.foundRange(from, to);
  c.chargeBytes(size < 0 ? range.length : 8 * wholeLength);
  putArray(out, 5);
  for (const number of [item.version, wholeLength, size, nextIndex]) putInt(out, number);
  putBytes(out, range);
  const hasMore = nextIndex !== 0 || to < wholeLength;
  if (kept !== undefined && !hasMore) versions?.remove(kept);
  else if (kept === undefined && hasMore && keepsVersion && item.forest !== null)
    versions?.add(state.database, item, nowMs);
}

// Writing.

export interface Staging {
  readonly key: Uint8Array;
  /** The version that the command for the previous piece returned, or 0 for the first piece. */
  readonly version: number;
}

/** Encodes a piece that is not the last. The result is the staging key's new version, or `STAGING_LOST`. */
export function encodeStagePiece(w: ByteWriter, { key, version }: Staging, piece: Uint8Array): void {
  beginCall(w, STAGE_PIECE);
  putValue(w, key);
  putValue(w, piece);
  putNumber(w, version);
}

export interface LoadOptions {
  /** The key's expiry time, or its TTL if `isTtl` is set. 0 means no expiry. */
  readonly expiryMs: number;
  readonly isTtl: boolean;
  readonly ifAbsent: boolean;
  /** Null if this is the only piece. */
  readonly staging: Staging | null;
}

/**
 * Encodes the last piece. The result is 1 if the collection was stored, 0 if the key exists and `ifAbsent` is set, or
 * `STAGING_LOST`.
 */
export function encodeLoadPiece(
  w: ByteWriter,
  key: Uint8Array,
  piece: Uint8Array,
  options: LoadOptions,
): void {
  const { expiryMs, isTtl, ifAbsent, staging } = options;
  beginCall(w, LOAD_PIECE);
  putValue(w, key);
  putValue(w, piece);
  putNumber(w, Math.min(expiryMs, EXPIRY_MS_MAX));
  putNumber(w, (isTtl ? LoadFlag.isTtl : 0) | (ifAbsent ? LoadFlag.ifAbsent : 0));
  if (staging === null) return;
  putValue(w, staging.key);
  putNumber(w, staging.version);
}

/**
 * Adds an element to a collection that is being built. The collection is stored only afterward, so a rejected command
 * leaves nothing behind. Returns false if the element is invalid. A hash field expires no earlier than `earliestMs`.
 * @throws BudgetExceededError
 */
export function addElement(
  { work, entry }: CommandContext,
  collection: Collection,
  element: Element,
  earliestMs: ShardMs = 1,
): boolean {
  work.charge(stepsForElement(element));
  const isHash = collection.type.name === 'hash';
  work.allocate(
    bytesOfElement(element) * (isHash ? Math.max(1, element.length - 1) : collection.type.trees.length),
  );
  return collection.addElement(isHash ? fieldToShard(element, entry.aheadOfWallMs, earliestMs) : element);
}

/**
 * Returns the collection staged under the key in argument `stagingAt`, with the piece in argument 2 added. Null if the
 * staging key was lost.
 */
function* withPiece(c: CommandContext, stagingAt: number, version: number): Pausable<Collection | null> {
  const { args, state } = c;
  const piece = args.bytes.subarray(args.start(2), args.end(2));
  let name: CollectionType | 'collection' = 'collection';
  try {
    const type: ValueType = valueTypeNamed((name = typeOfPiece(piece)));
    if (version !== 0 && !(c.find(stagingAt) && state.found.version === version)) return null;
    const collection = version === 0 ? c.create(type) : c.openFound(0, type);
    let isValid = piece.length > 1;
    for (const element of elementsOfPiece(piece)) {
      if (!(isValid = addElement(c, collection, element))) break;
      if (c.shouldPause()) yield;
    }
    if (isValid) return collection;
  } catch (error) {
    if (!(error instanceof ShortBytesError)) throw error;
  }
  return reject(`ERR the ${name} has an invalid or repeated element`);
}

function* runStagePiece(c: CommandContext): Pausable<void> {
  const collection = yield* withPiece(c, 1, naturalAt(c.args, 3));
  if (collection === null) return putInt(c.out, STAGING_LOST);
  const expiryMs = c.expiryOf(STAGING_TTL_MS, false);
  receiveCollection(c, { origin: Origin.copy, expiryMs, event: EventName.silent }, collection);
  putInt(c.out, c.request.storedVersion);
}

function* runLoadPiece(c: CommandContext): Pausable<void> {
  const { args, out } = c;
  const [timeMs, flags] = [naturalAt(args, 3), naturalAt(args, 4)];
  const version = args.count > 5 ? naturalAt(args, 6) : 0;
  const collection = yield* withPiece(c, 5, version);
  if (collection === null) return putInt(out, STAGING_LOST);
  const isKept = (flags & LoadFlag.ifAbsent) !== 0 && c.find(1);
  // Delete the staging key first, or the collection's memory would count twice. The drawback is that the staged pieces
  // are lost if the collection is then rejected by a limit on its key prefix.
  if (version !== 0 && c.find(5)) {
    if (!isKept && !c.hasMemoryFor(collection.charge - c.foundLength)) throw c.lackOfMemory();
    c.deleteFound();
  }
  if (isKept) return putInt(out, 0);
  const expiryMs = c.arrivingExpiryOf(timeMs, (flags & LoadFlag.isTtl) === 0);
  collection.onComplete();
  receiveCollection(c, { origin: Origin.copy, expiryMs, event: EventName.restore }, collection);
  putInt(out, 1);
}

/**
 * Estimates the bytes that a collection counts toward the memory limit, from its size in a copy. The real number may be
 * higher, so `saveAs` checks the memory again.
 */
export function estimateCharge(type: string | undefined, copyBytes: number): number {
  return 2 * copyBytes + (type === 'stream' ? EMPTY_STREAM_BYTES : 0);
}

function growthOfPiece(growth: Growth, args: Arguments, keyAt: number): void {
  const type = COLLECTION_TYPES[(args.bytes[args.start(2)] ?? 0) - 1];
  if (keyAt === 1) growth.addElements(1, estimateCharge(type, lengthOf(args, 2)));
}

const INTERNAL = { group: 'generic', since: '2.6.0', isInternal: true } as const;
const WRITE = { ...INTERNAL, flags: ['write', 'denyoom'], growth: growthOfPiece } as const;

export const COPY_COMMANDS: readonly CommandDefinition[] = [
  {
    ...INTERNAL,
    id: READ_RANGE.id,
    name: 'read-range',
    arity: 7,
    flags: ['readonly'],
    keys: [key(1, 'RO access')],
    summary: 'KEY OFFSET LENGTH INDEX VERSION KEEP: see encodeReadRange',
    returnsValues: true,
    run: runReadRange,
  },
  {
    ...WRITE,
    id: STAGE_PIECE.id,
    name: 'stage-piece',
    arity: 4,
    keys: [key(1, 'RW insert')],
    summary: 'STAGING PIECE VERSION: see encodeStagePiece',
    run: runStagePiece,
  },
  {
    ...WRITE,
    id: LOAD_PIECE.id,
    name: 'load-piece',
    arity: -5,
    keys: [key(1, 'OW update'), key(5, 'RW delete')],
    summary: 'KEY PIECE EXPIRY FLAGS [STAGING VERSION]: see encodeLoadPiece',
    run: runLoadPiece,
  },
];

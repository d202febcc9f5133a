/**
 * The portable form of a collection, used whenever a collection is copied
 * (docs/design/copies.md#large-values). It is a sequence of elements, each consisting of a few byte strings.
 * Numbers and stream IDs are decimal text.
 *
 *   list: value        set: member        zset: member, score
 *   hash: field, value, and the field's expiry in milliseconds since the epoch if it has one
 *   stream, where a group comes before its consumers, and a consumer before its pending entries:
 *     "entry", id, field, value…
 *     "stream", last id, entries added, highest deleted id
 *     "group", name, last delivered id, entries read or -1
 *     "consumer", group, name, time last seen, and the time last active (-1 for never) if it differs
 *     "pending", group, consumer, id, time of delivery, deliveries
 *     "nacked", group, id, position in the order of release, deliveries     (among the pending entries)
 *     "idmp-id", producer, message name, id                                 (after all groups)
 *     "idmp", seconds, messages per producer, messages added, duplicates    (last, if idempotent XADD was used)
 *
 * Elements are transferred in pieces of bounded size:
 *
 *   piece:   u8 type | element…
 *   element: number of strings | (length | bytes)…
 *
 * The number of strings and each length are a u8 if below 255. Otherwise they are the byte 255 followed by a u32.
 */
import { decodeUtf8, encodeUtf8 } from './utf8.js';
import { ByteReader, ByteWriter, ShortBytesError } from './bytes.js';

/** The names that TYPE returns. A piece stores its type as a 1-based index into this list. */
export const COLLECTION_TYPES = ['list', 'hash', 'set', 'zset', 'stream'] as const;
export type CollectionType = (typeof COLLECTION_TYPES)[number];

export type Element = readonly Uint8Array[];

/** Redis' default for both settings in a stream's `idmp` element. */
export const IDEMPOTENCE_DEFAULT = 100;

/** A piece's position in its collection. */
export interface PiecePosition {
  readonly isFirst: boolean;
  readonly isLast: boolean;
}

/**
 * Whether a write's value is the last piece of a collection, an earlier piece, or not a piece at all (`piece_kinds` in
 * proto/quorate/v1/cache.proto).
 */
export const PieceKind = { none: 0, last: 1, earlier: 2 } as const;
/**
 * While a collection is copied, its pieces are collected under a staging key. Writing a piece returns `STAGING_LOST` if
 * that key is missing or has changed since the previous piece. The copy must then restart.
 */
export const STAGING_LOST = -1;
/** A staging key that a killed writer leaves behind expires after this time. */
export const STAGING_TTL_MS = 600_000;

/** A piece can exceed this size only if it has a single element. */
const PIECE_BYTES_MAX = 128 * 1024;
const PIECE_ELEMENTS_MAX = 4096;
/**
 * The maximum number of strings in an element. It equals the limit on a command's arguments, so that every stream entry
 * fits.
 */
export const ELEMENT_STRINGS_MAX = 256 * 1024;
const LONG_LENGTH = 255;
const SCORE_BYTES_MAX = 255;

export function isCollectionType(name: unknown): name is CollectionType {
  return COLLECTION_TYPES.includes(name as CollectionType);
}

export function bytesOfElement(element: Element): number {
  return element.reduce((sum, { length }) => sum + length, 0);
}

/** Splits one collection's elements into pieces. */
export class PieceWriter {
  /** The number of elements in the current piece. */
  count = 0;
  private isFirst = true;
  private readonly w = new ByteWriter();

  constructor(type: CollectionType) {
    this.w.u8(COLLECTION_TYPES.indexOf(type) + 1);
  }

  /** Whether the element fits in the current piece. If not, call `take` before `add`. */
  fits(element: Element): boolean {
    const bytes = this.w.length + 5 * (1 + element.length) + bytesOfElement(element);
    return this.count === 0 || (this.count < PIECE_ELEMENTS_MAX && bytes <= PIECE_BYTES_MAX);
  }

  add(element: Element): void {
    this.count++;
    this.putLength(element.length);
    for (const string of element) {
      this.putLength(string.length);
      this.w.bytes(string);
    }
  }

  /** Finishes the current piece and starts the next one. */
  take(isLast: boolean): { value: Uint8Array; piece: PiecePosition } {
    const taken = { value: this.w.take(), piece: { isFirst: this.isFirst, isLast } };
    this.isFirst = false;
    this.w.length = 1;
    this.count = 0;
    return taken;
  }

  private putLength(length: number): void {
    this.w.u8(Math.min(length, LONG_LENGTH));
    if (length >= LONG_LENGTH) this.w.u32(length);
  }
}

/** @throws ShortBytesError */
export function typeOfPiece(piece: Uint8Array): CollectionType {
  const type = COLLECTION_TYPES[(piece[0] ?? 0) - 1];
  if (type === undefined) throw new ShortBytesError('unknown piece type');
  return type;
}

/**
 * The strings are views of the piece.
 * @throws ShortBytesError
 */
export function* elementsOfPiece(piece: Uint8Array): Generator<Element> {
  const reader = new ByteReader(piece, 1);
  const readLength = (): number => {
    const length = reader.u8();
    return length === LONG_LENGTH ? reader.u32() : length;
  };
  while (reader.remaining > 0) {
    const count = readLength();
    if (count > ELEMENT_STRINGS_MAX) throw new ShortBytesError(`too many strings in an element: ${count}`);
    const element: Uint8Array[] = [];
    while (element.length < count) element.push(reader.view(readLength()));
    yield element;
  }
}

/** Decodes one of an element's short strings, such as a number. Returns '' if the string is missing or too long. */
export function wordOf(string: Uint8Array | undefined): string {
  return string === undefined || string.length > SCORE_BYTES_MAX ? '' : decodeUtf8(string);
}

/** The shortest text that `parseScore` reads as exactly this number. */
export function printScore(score: number): Uint8Array {
  return encodeUtf8(String(score).replace('Infinity', 'inf'));
}

/** Returns NaN unless the string is a decimal number or an infinity. */
export function parseScore(string: Uint8Array | undefined): number {
  const text = wordOf(string);
  if (/^[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i.test(text)) return Number(text);
  return /^[+-]?inf(inity)?$/i.test(text) ? (text.startsWith('-') ? -Infinity : Infinity) : NaN;
}

/** The expiry of a hash's element. It is 0 if there is none, and NaN if it is malformed. */
export function fieldExpiryOf(element: Element): number {
  if (element.length < 3) return 0;
  const text = wordOf(element[2]);
  return element.length === 3 && /^[1-9]\d*$/.test(text) ? Number(text) : NaN;
}

/** Converts an expiry to a clock that is `shiftMs` ahead. 0, which means no expiry, stays 0, and no other becomes 0. */
export function shiftExpiry(expiryMs: number, shiftMs: number): number {
  return expiryMs === 0 ? 0 : Math.min(Math.max(1, Math.round(expiryMs + shiftMs)), Number.MAX_SAFE_INTEGER);
}

/** Moves the expiry of a hash's element, if it has one, but not to before `earliestMs`. */
export function shiftFieldExpiry(element: Element, shiftMs: number, earliestMs = 1): Element {
  const expiryMs = fieldExpiryOf(element);
  const shiftedMs = Math.max(earliestMs, shiftExpiry(expiryMs, shiftMs));
  return expiryMs > 0 && shiftedMs !== expiryMs ? [...element.slice(0, 2), printScore(shiftedMs)] : element;
}

/** Converts the field expiries in a piece of any type to a clock that is `shiftMs` ahead. */
export function shiftPiece(piece: Uint8Array, shiftMs: number): Uint8Array {
  if (shiftMs === 0 || typeOfPiece(piece) !== 'hash') return piece;
  const writer = new PieceWriter('hash');
  for (const element of elementsOfPiece(piece)) writer.add(shiftFieldExpiry(element, shiftMs));
  return writer.take(true).value;
}

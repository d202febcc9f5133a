/**
 * What a scan lists for the sweep of tags, instead of keys (docs/design/memory.md#markers-of-tags).
 * Unlike reads of the values, it doesn't count as a use of them.
 */
import {
  ENVELOPE_BYTES_MAX,
  isFlagTtl,
  isMarkerKey,
  markerKindOf,
  markersOfValue,
  type ByteWriter,
} from '../../../foundation/base/index.js';
import { putBytes } from '../../protocol/index.js';
import { isStringType, STRING_TYPE, type StoredItem } from '../../store/index.js';
import type { CommandContext } from './command-context.js';

/** Appends what the page lists for the item that the scan has found, and returns how many keys that is. */
type Listing = (c: CommandContext, out: ByteWriter) => number;

/** The values of `TagListing` in proto/quorate/v1/cache.proto. */
const TagListing = { used: 1, endless: 2, flagged: 3 } as const;

/** A scan's type code for a listing is this minus the listing's number. */
const LISTING_TYPES_FROM = -16;

function listUsed(c: CommandContext, out: ByteWriter): number {
  const item = c.state.found;
  if (!isStringType(item.type) || isMarkerKey(item.keyBytes, item.keyStart, item.keyEnd)) return 0;
  if (item.isCold) return listKey(item, out);
  const head = c.foundRange(0, Math.min(c.foundLength, ENVELOPE_BYTES_MAX));
  const markers = markersOfValue(head, 0, head.length);
  for (const marker of markers) putBytes(out, marker);
  return markers.length;
}

function isProtectedMarker(item: StoredItem): boolean {
  return (
    item.type === STRING_TYPE &&
    !item.isCold &&
    isMarkerKey(item.keyBytes, item.keyStart, item.keyEnd) &&
    markerKindOf(item.valueBytes, item.valueStart, item.valueEnd) === 'protectedTag'
  );
}

function listKey({ keyBytes, keyStart, keyEnd }: StoredItem, out: ByteWriter): number {
  putBytes(out, keyBytes, keyStart, keyEnd);
  return 1;
}

const LISTINGS = new Map<number, Listing>([
  [TagListing.used, listUsed],
  [
    TagListing.endless,
    ({ state: { found } }, out) =>
      found.expiryMs === 0 && isProtectedMarker(found) ? listKey(found, out) : 0,
  ],
  [
    TagListing.flagged,
    ({ state: { found }, request }, out) =>
      isFlagTtl(found.expiryMs - request.nowMs) && isProtectedMarker(found) ? listKey(found, out) : 0,
  ],
]);

/** Returns the `type` for `encodeScan`, or undefined for an ordinary scan. */
export function typeOfTagListing(listing: number): number | undefined {
  return listing ? LISTING_TYPES_FROM - listing : undefined;
}

export function tagListingOf(type: number): Listing | undefined {
  return LISTINGS.get(LISTING_TYPES_FROM - type);
}

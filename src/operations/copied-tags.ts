/**
 * The markers of the SDK's tags in a backup or an export, and which of them the selected values need
 * (docs/design/copies.md#tagged-values). A value can't be read without its markers.
 */
import {
  decodeUtf8,
  encodeUtf8,
  isMarkerKey,
  MARKER_PREFIX,
  markersOfValue,
} from '../foundation/base/index.js';

/** The SDK uses no other. */
export const SDK_DATABASE = 0;

export function isMarker(database: number, key: Uint8Array, start = 0, end = key.length): boolean {
  return database === SDK_DATABASE && isMarkerKey(key, start, end);
}

export function isTagged(database: number, value: Uint8Array, start = 0, end = value.length): boolean {
  return database === SDK_DATABASE && markersOfValue(value, start, end).length > 0;
}

export interface CopiedMarker {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly expiresAtMs: number;
}

export class CopiedTags {
  /** By key. */
  private readonly markers = new Map<string, { readonly text: string; readonly expiresAtMs: number }>();
  private readonly needed = new Set<string>();

  get hasTaggedValues(): boolean {
    return this.needed.size > 0;
  }

  /** The keys of the markers that the values need, whether or not the copy has them. */
  get neededKeys(): Uint8Array[] {
    return Array.from(this.needed, (key) => encodeUtf8(key));
  }

  addMarker({ key, value, expiresAtMs }: CopiedMarker): void {
    this.markers.set(decodeUtf8(key), { text: decodeUtf8(value), expiresAtMs });
  }

  addValue(database: number, value: Uint8Array, start = 0, end = value.length): void {
    if (database !== SDK_DATABASE) return;
    for (const marker of markersOfValue(value, start, end)) this.needed.add(decodeUtf8(marker));
  }

  /** Whether the copy lacks a marker that this value needs. */
  lacksMarkerFor(value: Uint8Array): boolean {
    return markersOfValue(value, 0, value.length).some((marker) => !this.markers.has(decodeUtf8(marker)));
  }

  readonly markerOf = (tag: string): string | undefined => this.markers.get(MARKER_PREFIX + tag)?.text;

  *neededMarkers(): Generator<CopiedMarker> {
    for (const key of this.needed) {
      const marker = this.markers.get(key);
      if (marker !== undefined)
        yield { key: encodeUtf8(key), value: encodeUtf8(marker.text), expiresAtMs: marker.expiresAtMs };
    }
  }
}

/**
 * The keys of the pieces of large entries (codec/disk/records.ts) that are in the store, or on their way there. The batch that
 * deletes or replaces an entry deletes its pieces, too. A crash loses only this list, and recovery finds the pieces again.
 */
const NO_KEYS: readonly Uint8Array[] = [];

export class StoredPieces {
  private readonly byEntry = new Map<string, readonly Uint8Array[]>();

  add(entryKey: Uint8Array, pieceKeys: readonly Uint8Array[]): void {
    if (pieceKeys.length > 0) this.byEntry.set(nameOf(entryKey), pieceKeys);
  }

  /** Returns the keys of the entry's pieces, and forgets them. */
  take(entryKey: Uint8Array): readonly Uint8Array[] {
    if (this.byEntry.size === 0) return NO_KEYS;
    const name = nameOf(entryKey);
    const pieceKeys = this.byEntry.get(name) ?? NO_KEYS;
    this.byEntry.delete(name);
    return pieceKeys;
  }
}

function nameOf(key: Uint8Array): string {
  return String.fromCharCode(...key);
}

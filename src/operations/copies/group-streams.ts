/**
 * Remembers which of the copied keys are streams with consumer groups. Redis sends no keyspace notification when a
 * consumer reads, claims or acknowledges an entry, so these streams have to be read again
 * (docs/design/copies.md#notifications).
 *
 * Only streams that differ are written, so that an idle consumer's polls don't make `--merge` overwrite the others. Still,
 * while any consumer is active, Redis serves a DUMP of each of these streams up to four times a second.
 */
import { createHash } from 'node:crypto';

import { elementsOfPiece, typeOfPiece, wordOf } from '../../foundation/base/index.js';
import type { SourceEntry } from './copy-counts.js';
import type { KeyPage } from './target.js';

export class GroupStreams {
  /** By database and key (one character per byte), the digest of each stream as it was last written to the target. */
  private readonly digests = new Map<number, Map<string, string>>();

  pages(): KeyPage[] {
    return Array.from(this.digests, ([database, digests]) => ({
      database,
      keys: Array.from(digests.keys(), (name) => Buffer.from(name, 'latin1')),
    }));
  }

  /** Records the entries of one read. Returns them without the streams that are the same as when last recorded. */
  record(database: number, entries: readonly SourceEntry[]): SourceEntry[] {
    const digests = this.digests.get(database) ?? new Map<string, string>();
    this.digests.set(database, digests);
    const unchanged = new Set<Uint8Array>();
    for (const [at, { key, value, piece }] of entries.entries()) {
      if (piece?.isLast === false) continue;
      if (piece === undefined || value === null || !hasGroups(value)) {
        if (digests.size > 0) digests.delete(nameOf(key));
        continue;
      }
      const hash = createHash('sha256');
      // A collection's pieces are adjacent, and share their `key` object.
      for (let i = at; entries[i]?.key === key; i--) hash.update(entries[i]?.value ?? '');
      const digest = hash.digest('base64');
      if (digests.get(nameOf(key)) === digest) unchanged.add(key);
      digests.set(nameOf(key), digest);
    }
    return entries.filter(({ key }) => !unchanged.has(key));
  }
}

/** A stream's groups come after its entries, so the last piece has a part of them if there are any. */
function hasGroups(lastPiece: Uint8Array): boolean {
  if (typeOfPiece(lastPiece) !== 'stream') return false;
  for (const [kind] of elementsOfPiece(lastPiece))
    if (!['entry', 'stream'].includes(wordOf(kind))) return true;
  return false;
}

/** Converts a key to a string with one character per byte. */
export function nameOf(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString('latin1');
}

/** Finds the keys that a target already has as they are in the source, so that a copy needn't write them again. */
import { elementsOfPiece, typeOfPiece } from '../../foundation/base/index.js';
import type { KeyState } from '../../client/index.js';
import type { SourceEntry } from './copy-counts.js';
import { nameOf } from './group-streams.js';
import { canonicalOf } from './key-sample.js';

/** Returns the `key` objects of those entries. Expiries that differ by at most `expiryErrorMs` count as equal. */
export function unchangedKeys(
  entries: readonly SourceEntry[],
  stored: readonly KeyState[],
  expiryErrorMs: number,
): Set<Uint8Array> {
  const storedPieces = Map.groupBy(stored, ({ key }) => nameOf(key));
  const unchanged = new Set<Uint8Array>();
  for (const [key, pieces] of Map.groupBy(entries, (entry) => entry.key)) {
    const others = storedPieces.get(nameOf(key)) ?? [];
    const [[first], [other]] = [pieces as [SourceEntry], others];
    if (first.value === null || !other?.value || pieces.some(({ value }) => value === null)) continue;
    if (!isSameExpiry(first.expiresAtMs, other.expiresAtMs, expiryErrorMs)) continue;
    const areStrings = first.piece === undefined || other.piece === undefined;
    if (
      areStrings
        ? first.piece === other.piece && Buffer.compare(first.value, other.value) === 0
        : haveSameElements(pieces, others)
    )
      unchanged.add(key);
  }
  return unchanged;
}

export function isSameExpiry(aMs: number, bMs: number, errorMs: number): boolean {
  return aMs === 0 || bMs === 0 ? aMs === bMs : Math.abs(aMs - bMs) <= errorMs;
}

function haveSameElements(a: readonly KeyState[], b: readonly KeyState[]): boolean {
  const [mine, others] = [elementsOf(a), elementsOf(b)];
  return mine.length === others.length && mine.every((element, i) => element === others[i]);
}

/** The type, and then the elements in an order that doesn't depend on the server. */
function elementsOf(pieces: readonly KeyState[]): string[] {
  const type = typeOfPiece(pieces[0]?.value as Uint8Array);
  const elements: string[] = [];
  for (const { value } of pieces)
    for (const element of elementsOfPiece(value as Uint8Array)) {
      // A hash's third string is the field's expiry.
      const strings = type === 'hash' ? element : canonicalOf(type, element);
      elements.push(strings.map((string) => `${string.length}:${nameOf(string)}`).join(''));
    }
  return [type, ...(type === 'list' ? elements : elements.sort())];
}

/** Stores each of a file's collections as a shard would, to find out whether a shard accepts it and what it is charged. */
import { elementsOfPiece, fieldExpiryOf, QuorateError, typeOfPiece } from '../../foundation/base/index.js';
import { chargeOf, closeDetached, openDetached, type Collection } from '../../shard/store/index.js';
import { shownNameOf, type SourceEntry } from './copy-counts.js';

export interface StoredKey {
  /** For a collection, its last piece. */
  readonly entry: SourceEntry;
  /** What the key counts toward the memory limit, unless it is compressed. */
  readonly bytes: number;
  /** When the key or its first hash field expires. Infinity means never. */
  readonly firstExpiryMs: number;
}

/** Passes the entries on, and reports each key once it is whole. Rejects with INVALID_ARGUMENT for an invalid element. */
export async function* withStoredKeys(
  name: string,
  file: AsyncIterable<readonly SourceEntry[]>,
  onKey: (key: StoredKey) => void = () => undefined,
): AsyncGenerator<readonly SourceEntry[]> {
  let collection: Collection | null = null;
  let fieldExpiryMs = Infinity;
  try {
    for await (const entries of file) {
      for (const entry of entries) {
        const { database, key, value, piece, expiresAtMs } = entry;
        if (piece !== undefined && value !== null) {
          const type = typeOfPiece(value);
          collection ??= openDetached(type);
          for (const element of elementsOfPiece(value)) {
            if (!collection.addElement(element))
              throw new QuorateError(
                'INVALID_ARGUMENT',
                `${name} cannot be imported: the ${type} ${shownNameOf(key)} in database ${database} has an invalid or repeated element`,
                { next: 'correct or delete that key in the source, and create a new file' },
              );
            if (type === 'hash') fieldExpiryMs = Math.min(fieldExpiryMs, fieldExpiryOf(element) || Infinity);
          }
          if (!piece.isLast) continue;
        }
        onKey({
          entry,
          bytes: chargeOf(key.length, collection?.charge ?? value?.length ?? 0),
          firstExpiryMs: Math.min(fieldExpiryMs, expiresAtMs || Infinity),
        });
        if (collection !== null) closeDetached(collection);
        collection = null;
        fieldExpiryMs = Infinity;
      }
      yield entries;
    }
  } finally {
    if (collection !== null) closeDetached(collection);
  }
}

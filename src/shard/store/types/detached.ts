/** Collections that belong to no shard, which tell how a shard would store some elements, and whether it would accept them. */
import type { CollectionType } from '../../../foundation/base/index.js';
import { WorkBudget } from '../../compute/index.js';
import { KeyHasher } from '../table/hashing.js';
import { reclaimPages } from '../table/pages.js';
import { takeCollection, type Collection, type CollectionHost } from './collection.js';
import { valueTypeNamed } from './value-types.js';

const hasher = new KeyHasher(0);

/** An empty collection that belongs to no shard. The caller must pass it to `closeDetached`. */
export function openDetached(type: CollectionType): Collection {
  const host: CollectionHost = {
    work: new WorkBudget(),
    timestampMs: 0,
    hash: (bytes, start, end) => hasher.hash(bytes, start, end),
    beginEdit: () => null,
    shouldPause: () => false,
  };
  return takeCollection(valueTypeNamed(type), host, null);
}

export function closeDetached(collection: Collection): void {
  collection.close();
  reclaimPages(0);
}

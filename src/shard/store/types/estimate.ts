/** Estimates what a collection would be charged, by storing a sample of its elements as a shard would. */
import type { CollectionType, Element } from '../../../foundation/base/index.js';
import { WorkBudget } from '../../compute/index.js';
import { KeyHasher } from '../table/hashing.js';
import { Item } from '../table/item.js';
import { reclaimPages } from '../table/pages.js';
import { chargeOfTrees } from '../table/tree.js';
import { takeCollection, type CollectionHost } from './collection.js';
import { valueTypeNamed } from './value-types.js';

const hasher = new KeyHasher(0);

/**
 * The bytes that a collection of `count` elements counts toward the memory limit, without its key. The result is exact
 * if `sample` has all elements. Returns NaN if it has no valid one.
 */
export function estimateValueCharge(type: CollectionType, sample: readonly Element[], count: number): number {
  const host: CollectionHost = {
    work: new WorkBudget(),
    timestampMs: 0,
    hash: (bytes, start, end) => hasher.hash(bytes, start, end),
    beginEdit: () => null,
    shouldPause: () => false,
  };
  const collection = takeCollection(valueTypeNamed(type), host, null);
  try {
    for (const element of sample) collection.addElement(element);
    const { size } = collection;
    if (size === 0 && count > 0) return NaN;
    if (size >= count) return collection.charge;
    if (collection.isPacked) collection.unpack();
    const item = new Item();
    collection.show(item);
    return Math.round(chargeOfTrees(item.forest?.trees ?? [], count / size));
  } finally {
    collection.close();
    reclaimPages(0);
  }
}

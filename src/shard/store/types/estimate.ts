/** Estimates what a collection would be charged, by storing a sample of its elements as a shard would. */
import type { CollectionType, Element } from '../../../foundation/base/index.js';
import { Item } from '../table/item.js';
import { chargeOfTrees } from '../table/tree.js';
import { closeDetached, openDetached } from './detached.js';

/**
 * The bytes that a collection of `count` elements counts toward the memory limit, without its key. The result is exact
 * if `sample` has all elements. Returns NaN if it has no valid one.
 */
export function estimateValueCharge(type: CollectionType, sample: readonly Element[], count: number): number {
  const collection = openDetached(type);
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
    closeDetached(collection);
  }
}

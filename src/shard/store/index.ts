/** A shard's data structures: the table, the collection types, eviction and the cold tier. It knows no commands. */
export { ColdItems } from './cold/cold-items.js';
export { PROMOTE_COUNT_MAX, ColdTier, type ColdTierDeps } from './cold/cold-tier.js';
export { MEMORY_COLD_STORE } from './cold/memory-cold-store.js';
export { TieredTable } from './cold/tiered-table.js';
export {
  chargeLimit,
  chargeOf,
  chargeOfItem,
  COLD_ITEM_CHARGE_BYTES,
  isLargestBudget,
  itemsLimit,
  NO_BUDGET,
  SHARD_BYTES_MAX,
  type Budget,
} from './eviction/budget.js';
export { createEvictor, type EvictionCandidates, type Evictor } from './eviction/evictor.js';
export {
  POLICY_PARTS,
  type EvictionOrder,
  type EvictionPolicy,
  type EvictionScope,
} from './eviction/policies.js';
export type { SweepSource } from './eviction/ranking.js';
export { UseTable } from './eviction/use-table.js';
export { SHARED_ARENAS, type ArenaFigures } from './table/arenas.js';
export { LargeBuffer, RequestHolds } from './table/large-buffers.js';
export {
  defragDebt,
  defragmentAfterEntry,
  defragmentAfterSlice,
  reclaimAfterWork,
  reclaimFreedMemory,
} from './table/reclaim.js';
export { endMsOf, nextExpiryMsOf, watchedVersionOf } from './table/field-expiry.js';
export {
  COMPRESSED_STRING_TYPE,
  isStringType,
  savedBytesOf,
  Item,
  ITEM_CHARGE_BYTES,
  STRING_TYPE,
} from './table/item.js';
export { PLAIN_BLOCKS } from './table/plain-blocks.js';
export { copyPlain, plainLengthOf, plainRangeOf, type StoredString } from './table/plain-bytes.js';
export {
  countsAsResult,
  isLease,
  LifetimeCharges,
  lifetimeOf,
  lifetimeWithTtl,
  type Lifetime,
} from './table/lifetimes.js';
export { HUGE_COLLECTION_BYTES } from './table/large-items.js';
export type { ItemRef } from './table/table.js';
export { bytesOnlyHeldBy } from './table/tree.js';
export { passesHyperLogLogTest } from './types/hyperloglog.js';
export { keepItem, readPiece, releaseKept } from './types/kept-collections.js';
export { closeDetached, openDetached } from './types/detached.js';
export { estimateValueCharge } from './types/estimate.js';
export { typeNameOf } from './types/value-types.js';
export { Forest } from './table/tree.js';
export { chargeOfRecord, chargeOfTrees, TREE_CHARGE_MAX } from './table/tree.js';
export type { ValueType } from './types/collection.js';
export { Members } from './types/members.js';
export { EXPIRING_HASH_TYPE } from './table/field-expiry.js';
export { baseTypeOf } from './types/value-types.js';
export type { StoredItem } from './table/item.js';
export { takeCollection } from './types/collection.js';
export { Collection } from './types/collection.js';
export type { CollectionHost } from './types/collection.js';
export { PACKED_COUNT_MAX } from './types/records.js';
export { hostForReading } from './types/kept-collections.js';
export { valueTypeNamed } from './types/value-types.js';
export { valueTypeWithCode } from './types/value-types.js';
export { boxAround } from './types/geometry.js';
export { circleAround } from './types/geometry.js';
export { DISTANCE_STEPS } from './types/geometry.js';
export { geohashOf } from './types/geometry.js';
export { isInBounds } from './types/geometry.js';
export { LATITUDE_MAX } from './types/geometry.js';
export { LONGITUDE_MAX } from './types/geometry.js';
export { metersBetween } from './types/geometry.js';
export { pointOf } from './types/geometry.js';
export { Polygon } from './types/geometry.js';
export { scoreOf } from './types/geometry.js';
export { scoreRangesOf } from './types/geometry.js';
export type { Area } from './types/geometry.js';
export type { Point } from './types/geometry.js';
export { ABSENT } from './types/members.js';
export { SORTED_SET } from './types/sorted-set.js';
export { SortedSet } from './types/sorted-set.js';
export { PAGE_BYTES } from './table/pages.js';
export { HASH } from './types/members.js';
export { Hash } from './types/members.js';
export { cachedCountOf } from './types/hyperloglog.js';
export { DENSE_BYTES } from './types/hyperloglog.js';
export { ElementHash } from './types/hyperloglog.js';
export { EMPTY_HYPERLOGLOG } from './types/hyperloglog.js';
export { estimateOf } from './types/hyperloglog.js';
export { forEachRun } from './types/hyperloglog.js';
export { isHyperLogLog } from './types/hyperloglog.js';
export { isSparse } from './types/hyperloglog.js';
export { loadInto } from './types/hyperloglog.js';
export { markStale } from './types/hyperloglog.js';
export { mergeInto } from './types/hyperloglog.js';
export { REGISTER_COUNT } from './types/hyperloglog.js';
export { registerOf } from './types/hyperloglog.js';
export { SPARSE_BYTES_MAX } from './types/hyperloglog.js';
export { toSparse } from './types/hyperloglog.js';
export { typeCodeOf } from './types/value-types.js';
export { LIST } from './types/list.js';
export { List } from './types/list.js';
export { SET } from './types/members.js';
export type { RecordView } from './table/pages.js';
export { PACKED_BYTES_MAX } from './types/records.js';
export { ID_TEXT_BYTES_MAX } from './types/stream-id.js';
export { StreamId } from './types/stream-id.js';
export { STREAM } from './types/stream.js';
export { Stream } from './types/stream.js';
export { INLINE_BYTES_MAX } from './table/pages.js';
export { isReleased } from './types/stream-groups.js';
export { NAME_BYTES_MAX } from './types/stream-groups.js';
export type { Consumer } from './types/stream-groups.js';
export type { Group } from './types/stream-groups.js';
export type { Pending } from './types/stream-groups.js';
export { PRODUCER_LIMITS } from './types/stream-producers.js';
export type { Ranks } from './types/stream-groups.js';
export { NUMBER_BYTES_MAX } from './types/stream-id.js';
export { Digest } from './table/hashing.js';
export { isDue } from './table/field-expiry.js';
export { PIECE_BYTES } from './table/large-items.js';
export { expiredFieldCount } from './table/field-expiry.js';
export { ANY_VERSION } from './table/table.js';
export { HashWalk } from './table/hash-walk.js';
export { Tree } from './table/tree.js';
export { emptyRecordView } from './table/pages.js';
export { TreeReader } from './table/tree.js';
export type { Table } from './table/table.js';
export { CompactTable } from './table/compact-table.js';
export { KeyHasher } from './table/hashing.js';
export type { FrozenItems } from './table/table.js';
export { diffTrees } from './table/tree-diff.js';
export type { TreeEdits } from './table/tree-diff.js';
export { SEGMENT_BYTES } from './table/arenas.js';
export { shiftPackedFields, shiftTreeField, visitExpiredFields } from './table/field-expiry.js';
export { KeptVersions } from './types/kept-collections.js';
export { STRIPE_BITS_MAX } from './table/hash-walk.js';
export { ForestWalk } from './table/tree.js';
export { DIGEST_BLOCK_BYTES } from './table/hashing.js';
export { Summary } from './table/tree.js';
export { ForestHistory } from './table/forest-history.js';
export { SMALL_BYTES_MAX } from './table/segment-store.js';
export { BLOCK_ENTRIES_MAX } from './types/stream-blocks.js';

/**
 * Commands that only a shard's leader proposes, never a client.
 *
 * - `reap` removes expired items, and `evict` removes items that the eviction policy chose. Both identify items in
 *   any database by hash and version. An item that was rewritten after the leader made the list has a new version,
 *   so it is kept. `reap` also removes a hash's expired fields, whatever its version.
 * - `evictForRules` is `evict` for prefixes that exceed their limits, and removes no more items than necessary.
 *   If the rules for an item's key prefix allow more data on disk, both eviction commands move the item there instead
 *   of removing it.
 * - `evictExpiring` replaces `evict` when the cluster's policy evicts only keys that expire, and `demote` when it evicts
 *   none. An item that was chosen to move to disk, but no longer fits there, is thus kept unless it may be evicted.
 * - `promote` moves cold items back into memory. It identifies them by hash alone, because the version of a constantly
 *   written key would already be out of date. An item that doesn't fit stays on disk. Promoted items displace colder
 *   ones through `evict`.
 * - `setBudget` sets the shard's memory budget. The budget's version never decreases, so a late or repeated command
 *   changes nothing.
 * - `setCeiling` begins an entry while a node is near its memory limit (docs/design/memory.md#the-containers-limit). It applies
 *   only to that entry. So does `limitLeases` (state/leases.ts).
 * - `mark` changes nothing. It gives replicas a log index at which to compare their states.
 * - `raiseVersion` raises the cluster version of the shard's log (docs/internals/formats.md#raising-the-cluster-version). A build
 *   that doesn't support that version stops before it applies the entry, and so never applies later entries.
 * - `skipVersions` makes a restored cluster's item versions start above those of the old cluster, so that fencing
 *   tokens keep increasing.
 * - `recovered` is the first command after a shard that lost its quorum is recovered from a single replica
 *   (docs/design/cluster.md#lost-majorities). Writes that other replicas acknowledged may be lost, so the command
 *   invalidates existing sessions and change feed positions. Their clients then get an error instead of silently
 *   missing those writes.
 */
import {
  copyBytes,
  equalBytes,
  knowsVersion,
  putLinks,
  readLinks,
  UnknownVersionError,
  type ByteReader,
  type ByteWriter,
  type LinkedKeys,
  type VersionRange,
} from '../../../foundation/base/index.js';
import {
  ANY_VERSION,
  chargeOfItem,
  expiredFieldCount,
  HASH,
  PROMOTE_COUNT_MAX,
  type Budget,
  type EvictionScope,
  type ItemRef,
  type StoredItem,
} from '../../store/index.js';
import type { CommandContext } from '../commands/command-context.js';
import {
  beginCommand,
  DATABASE_COUNT,
  expectEnd,
  malformed,
  Op,
  putInt,
  putOk,
  SESSION_LIFETIME_MS,
} from '../../protocol/index.js';
import { EventKind, EventName } from '../feed/feed-events.js';
import { PREFETCHED_KEYS_MAX, PREFETCHED_KEYS_MIN } from '../state/key-prefetcher.js';
import type { LeaseAmount } from '../state/leases.js';
import { readReadOnlyMode } from '../state/read-only.js';
import { readWorkLimits } from '../state/work-limits.js';
import type { ReplicatedState } from '../state/replicated-state.js';
import { stepsForLookup } from '../../compute/index.js';
import type { ShardState } from '../state/shard-state.js';

/** u64 hash | u64 version */
export const ITEM_REF_BYTES = 16;
/**
 * One `reap` command spends this many steps on hash fields, which removes about 650 short ones. This affects the state,
 * so changing it needs a new cluster version.
 */
export const REAPED_FIELD_STEPS_MAX = 100_000;
/** A reap can't pause, so notifications name only this many fields of the hashes that it removes entirely. */
const NOTED_FIELDS_MAX = 65_536;

export function encodeReap(w: ByteWriter, items: readonly ItemRef[]): void {
  encodeItemRefs(w, Op.reap, items);
}

const EVICT_OPS = { all: Op.evict, expiring: Op.evictExpiring, none: Op.demote } as const;

/** `scope` is that of the cluster's policy. */
export function encodeEvict(w: ByteWriter, items: readonly ItemRef[], scope: EvictionScope = 'all'): void {
  encodeItemRefs(w, EVICT_OPS[scope], items);
}

export function encodeEvictForRules(w: ByteWriter, items: readonly ItemRef[]): void {
  encodeItemRefs(w, Op.evictForRules, items);
}

export function encodeSetBudget(w: ByteWriter, budget: Budget): void {
  beginCommand(w, Op.setBudget);
  w.u64(budget.version);
  w.u64(budget.bytesMax);
  w.u64(budget.itemsMax);
}

export function encodeSetCeiling(w: ByteWriter, bytes: number): void {
  beginCommand(w, Op.setCeiling);
  w.u64(bytes);
}

export function encodeLimitLeases(w: ByteWriter, { bytes, items }: LeaseAmount): void {
  beginCommand(w, Op.limitLeases);
  w.u64(bytes);
  w.u64(items);
}

export function encodeMark(w: ByteWriter): void {
  beginCommand(w, Op.mark);
}

export function encodeRaiseVersion(w: ByteWriter, clusterVersion: number): void {
  beginCommand(w, Op.raiseVersion);
  w.u32(clusterVersion);
}

export function encodeRecovered(w: ByteWriter, sessionClockMs: number): void {
  beginCommand(w, Op.recovered);
  w.u64(sessionClockMs);
}

/**
 * Removes the listed items that still have the listed version. `reap` only removes expired items. If two items match a
 * hash and version, the first removable one is chosen. The list doesn't name databases, so that a SWAPDB in flight
 * doesn't invalidate it. The result is the number of removed items.
 */
export function runRemoveItems(
  context: CommandContext,
  kind: 'reap' | 'evict' | 'evictForRules',
  scope: EvictionScope = 'none',
): void {
  const { reader, state } = context;
  const { found, timestampMs } = state;
  const count = readItemRefCount(reader, kind);
  const freesMemory = kind === 'evict';
  // The rules, and the item's tier, may have changed since the leader chose it.
  const goesToDisk = (): boolean =>
    freesMemory ? state.rules.mayDemote(found) : kind !== 'reap' && state.rules.isToDemote(found);
  const mayRemove = (database: number): boolean => {
    if (!state.mayChange(database, found)) return false;
    if (kind === 'reap') return found.expiryMs !== 0 && found.expiryMs <= timestampMs;
    if (state.placements.isQueue(database)) return false;
    if (freesMemory) return !found.isCold && state.rules.mayEvict(found, scope, state.keepsResults);
    return state.rules.isExcess(found, state.keepsResults);
  };
  const isWanted = (database: number): boolean =>
    !state.transactions.isLocked(found.hash) && (goesToDisk() || mayRemove(database));
  const hasExpiredFields = (database: number): boolean =>
    expiredFieldCount(found, timestampMs) > 0 && state.mayChange(database, found);
  let removed = 0;
  let fieldStepsLeft = REAPED_FIELD_STEPS_MAX;
  let notedFieldsLeft = NOTED_FIELDS_MAX;
  for (let i = 0; i < count; i++) {
    if (i % PREFETCHED_KEYS_MAX === 0) prefetchItemRefs(context, count - i);
    const hash = reader.u64();
    const version = reader.u64();
    if (!state.findVersion(hash, version, isWanted)) {
      // The version of a constantly written hash is always out of date.
      if (kind !== 'reap' || !state.findVersion(hash, ANY_VERSION, hasExpiredFields)) continue;
      if (!state.isLive(timestampMs)) {
        const fieldCount = Math.min(notedFieldsLeft, expiredFieldCount(found, timestampMs));
        notedFieldsLeft -= fieldCount;
        state.noteExpiredFields(fieldCount);
        state.removeFound(EventKind.deleted, EventName.hexpired);
        state.reportFields();
        removed++;
      } else if (fieldStepsLeft > 0) fieldStepsLeft -= reapFields(context, fieldStepsLeft);
      continue;
    }
    if (goesToDisk()) {
      state.moveFound();
      continue;
    }
    state.removeFound(kind === 'reap' ? EventKind.expired : EventKind.evicted);
    removed++;
  }
  putInt(context.out, removed);
}

const prefetchedHashes: number[] = [];

/** Prefetches the next of the `count` items that are left to read, in the most recently used database. */
function prefetchItemRefs({ reader, state }: CommandContext, count: number): void {
  if (count < PREFETCHED_KEYS_MIN) return;
  const start = reader.position;
  const prefetchedCount = Math.min(count, PREFETCHED_KEYS_MAX);
  for (let i = 0; i < prefetchedCount; i++) {
    reader.position = start + i * ITEM_REF_BYTES;
    prefetchedHashes[i] = reader.u64() | 0;
  }
  reader.position = start;
  state.table.prefetch(prefetchedHashes, prefetchedCount);
}

/** Removes expired fields from the hash that was found, which also has a live one. Returns the steps that it used. */
function reapFields(c: CommandContext, stepsMax: number): number {
  const { state, work } = c;
  const { found, draft } = state;
  const { stepsLeft } = work;
  const key = copyBytes(found.keyBytes, found.keyStart, found.keyEnd);
  work.spend(stepsForLookup(key.length, found.isCold));
  state.find(key, 0, key.length, state.timestampMs);
  const hash = c.openFound(0, HASH);
  const { expiredCount } = hash;
  state.noteExpiredFields(expiredCount);
  do hash.removeExpired();
  while (hash.expiredCount > 0 && stepsLeft - work.stepsLeft < stepsMax);
  draft.setKey(key, 0, key.length);
  hash.show(draft);
  draft.expiryMs = hash.expiryMs;
  state.putDraft(null, EventName.hexpired);
  state.reportFields(expiredCount - hash.expiredCount);
  c.closeCollections();
  return stepsLeft - work.stepsLeft;
}

/** The result is the current budget's version. */
export function runSetBudget(context: CommandContext): void {
  const { reader, state } = context;
  const budget: Budget = { version: reader.u64(), bytesMax: reader.u64(), itemsMax: reader.u64() };
  expectEnd(reader);
  if (budget.version > state.budget.version) state.budget = budget;
  putInt(context.out, state.budget.version);
}

/**
 * The result is the current mode's version. A writer copies another cluster's keys into this one, so the shard skips
 * that cluster's versions both before the copy and when clients take over. A shard that is still being filled by a
 * split gets its versions from the slot migration.
 */
export function runSetReadOnly(context: CommandContext, state: ShardState): void {
  const { reader } = context;
  const mode = readReadOnlyMode(reader);
  expectEnd(reader);
  if (mode.version > state.readOnly.version) {
    const hadWriter = state.readOnly.writer !== 0;
    if (mode.writer === 0 ? hadWriter : !hadWriter && state.ownsAnySlot) state.skipVersions(0);
    state.readOnly = mode;
  }
  putInt(context.out, state.readOnly.version);
}

/** The result is the version of the current limits. */
export function runSetWorkLimits({ reader, out }: CommandContext, state: ShardState): void {
  const limits = readWorkLimits(reader);
  expectEnd(reader);
  if (limits.version > state.workLimits.version) state.workLimits = limits;
  putInt(out, state.workLimits.version);
}

export function runSetCeiling(context: CommandContext): void {
  const bytes = context.reader.u64();
  expectEnd(context.reader);
  context.entry.ceilingBytes = bytes;
  putOk(context.out);
}

export function runLimitLeases(context: CommandContext): void {
  const limit = { bytes: context.reader.u64(), items: context.reader.u64() };
  expectEnd(context.reader);
  context.entry.leaseLimit = limit;
  putOk(context.out);
}

export function runMark(context: CommandContext): void {
  expectEnd(context.reader);
  context.entry.isMarked = true;
  putInt(context.out, context.entry.index);
}

/** The result is the current cluster version. Throws `UnknownVersionError`. */
export function runRaiseVersion(context: CommandContext, versions: VersionRange): void {
  const { reader, state } = context;
  const to = reader.u32();
  expectEnd(reader);
  if (to > state.clusterVersion) {
    if (!knowsVersion(versions, to)) throw new UnknownVersionError('the log of a shard', to, versions);
    state.clusterVersion = to;
  }
  putInt(context.out, state.clusterVersion);
}

/**
 * Rejects all sessions granted so far, and restarts the change feed. The session clocks follow the floor, so it is raised far
 * enough for the nodes to replace their connections' sessions before a write is rejected.
 */
export function runRecovered(context: CommandContext): void {
  const { reader, state } = context;
  const sessionClockMs = reader.u64();
  expectEnd(reader);
  state.beginNewHistory(Math.min(Number.MAX_SAFE_INTEGER - 1, sessionClockMs + SESSION_LIFETIME_MS));
  putInt(context.out, context.entry.index);
}

/** `version` is the highest version that the old cluster is known to have used. */
export function encodeSkipVersions(w: ByteWriter, version: number): void {
  beginCommand(w, Op.skipVersions);
  w.u64(version);
}

export function runSkipVersions({ reader, out }: CommandContext, state: ShardState): void {
  const version = reader.u64();
  expectEnd(reader);
  state.skipVersions(version);
  putOk(out);
}

export function encodeAddLinks(w: ByteWriter, links: readonly LinkedKeys[]): void {
  beginCommand(w, Op.addLinks);
  putLinks(w, links);
}

/**
 * Records links, which describe keys that were used together across slots. They are stamped with the log's time, not
 * with the time on the replica that found them.
 */
export function runAddLinks({ reader, out }: CommandContext, state: ShardState): void {
  const links = readLinks(reader).map((link) => ({ ...link, usedMs: state.timestampMs }));
  expectEnd(reader);
  state.addLinks(links);
  putOk(out);
}

function encodeItemRefs(w: ByteWriter, op: Op, items: readonly ItemRef[]): void {
  beginCommand(w, op);
  w.u32(items.length);
  for (const item of items) {
    w.u64(item.hash);
    w.u64(item.version);
  }
}

/**
 * Validates the whole item list, so that a malformed command is rejected before anything is removed. Returns the number
 * of items, and leaves the reader at the first item.
 */
function readItemRefCount(reader: ByteReader, what: string): number {
  const count = reader.u32();
  if (count * ITEM_REF_BYTES !== reader.remaining) throw malformed(`${what} of ${count}`);
  const start = reader.position;
  for (let i = 0; i < 2 * count; i++) reader.u64();
  reader.position = start;
  return count;
}

/**
 * A `promote` command stops after it has moved this many bytes. This affects the state, so changing it needs a new
 * cluster version.
 */
const PROMOTED_BYTES_MAX = 4 * 1024 * 1024;
const HASH_BYTES = 4;

export function encodePromote(w: ByteWriter, hashes: readonly number[]): void {
  beginCommand(w, Op.promote);
  w.u32(hashes.length);
  for (const hash of hashes) w.u32(hash);
}

/** The result is the number of items that were moved. */
export function runPromote({ reader, state, out }: CommandContext): void {
  const count = reader.u32();
  if (count > PROMOTE_COUNT_MAX || count * HASH_BYTES !== reader.remaining)
    throw malformed(`promote of ${count}`);
  let promoted = 0;
  for (let bytes = 0; reader.remaining > 0 && bytes < PROMOTED_BYTES_MAX;) {
    const hash = reader.u32();
    for (let database = 0; database < DATABASE_COUNT; database++) {
      for (const item of state.databases.coldItemsOf(database)?.withHash(hash) ?? []) {
        const isSame = (at: number): boolean => at === database && haveSameKey(state.found, item);
        if (!fitsInMemory(state, item) || !state.findVersion(hash, item.version, isSame)) continue;
        state.moveFound();
        bytes += chargeOfItem(item);
        promoted++;
      }
    }
  }
  putInt(out, promoted);
}

function haveSameKey(a: StoredItem, b: StoredItem): boolean {
  return equalBytes(a.keyBytes, b.keyBytes, a.keyStart, a.keyEnd, b.keyStart, b.keyEnd);
}

/**
 * Whether the cold item may move into memory. The move may briefly put the shard over budget, but only if the rule for
 * the item's prefix allows data on disk, so that other items can move there to make room.
 */
function fitsInMemory(state: ReplicatedState, item: StoredItem): boolean {
  const { budget, databases, rules, timestampMs } = state;
  if (item.expiryMs !== 0 && item.expiryMs <= timestampMs) return false;
  const rule = rules.ruleOf(item);
  const bytes = chargeOfItem(item);
  if (!state.hasRoomInMemory(bytes)) return false;
  if (rule?.hasTier === true) return rule.hasMemoryFor(bytes);
  return (
    state.charge + bytes <= (budget.bytesMax || Infinity) &&
    databases.itemsInMemory < (budget.itemsMax || Infinity)
  );
}

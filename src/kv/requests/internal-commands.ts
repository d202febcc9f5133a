/**
 * Commands that only a shard's leader proposes, never a client.
 *
 * - `reap` removes expired items, `evict` removes items that the eviction policy chose. Both list items of any database by
 *   hash and version. An item that was written again since the leader made the list has another version, and stays.
 *   `evictForRules` is `evict` for prefixes above their limits, and removes no more items than these need. Both move an
 *   item to disk instead, if its rules have room there. `demote` is `evict` where the cluster's policy lets no key go: an item
 *   that finds no room on disk stays, unless its own rule evicts.
 * - `promote` brings cold items back into memory. It names them by hash alone, so that it also finds a key that is written all
 *   the time. An item that doesn't fit stays on disk; the others push colder ones out, through `evict`.
 * - `setBudget` sets the shard's memory budget. Its version never goes back, so a late or repeated command changes nothing.
 * - `mark` changes nothing: it gives replicas an index at which they compare their states.
 * - `raiseVersion` raises the cluster version of the shard's log (docs/decisions/0015-cluster-version.md). A build that
 *   doesn't know that version stops before it applies the entry, and so never applies what comes after it.
 * - `skipVersions` lets a restored cluster continue above the versions of the old one, so that fencing tokens still increase.
 * - `recovered` is the first command of a shard that went on from one replica after it lost its majority
 *   (docs/decisions/0018-lost-majority.md). Writes that other replicas had acknowledged may be gone, so sessions and
 *   feed readers must get an error instead of an answer that looks right.
 */
import {
  equalBytes,
  knowsVersion,
  putLinks,
  readLinks,
  UnknownVersionError,
  type ByteReader,
  type ByteWriter,
  type LinkedKeys,
  type VersionRange,
} from '../../base/index.js';
import { PROMOTE_COUNT_MAX } from '../cold/cold-tier.js';
import type { CommandContext } from '../commands/command-context.js';
import { beginCommand, DATABASE_COUNT, expectEnd, malformed, Op } from '../encoding/command-encoding.js';
import { putInt, putOk } from '../encoding/result.js';
import { chargeOfItem, type Budget } from '../eviction/budget.js';
import { EventKind } from '../feed/feed-events.js';
import { readReadOnlyMode } from '../state/read-only.js';
import type { ReplicatedState } from '../state/replicated-state.js';
import type { StoredItem } from '../table/item.js';
import type { ItemRef } from '../table/table.js';
import type { ShardState } from '../state/shard-state.js';

/** u64 hash | u64 version */
const ITEM_REF_BYTES = 16;
/** Sessions are granted by the clocks of nodes, which may differ by half of this. Refusing a valid session costs little. */
const CLOCK_SKEW_MS = 1000;

export function encodeReap(w: ByteWriter, items: readonly ItemRef[]): void {
  encodeItemRefs(w, Op.reap, items);
}

export function encodeEvict(w: ByteWriter, items: readonly ItemRef[]): void {
  encodeItemRefs(w, Op.evict, items);
}

export function encodeDemote(w: ByteWriter, items: readonly ItemRef[]): void {
  encodeItemRefs(w, Op.demote, items);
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

export function encodeMark(w: ByteWriter): void {
  beginCommand(w, Op.mark);
}

export function encodeRaiseVersion(w: ByteWriter, clusterVersion: number): void {
  beginCommand(w, Op.raiseVersion);
  w.u32(clusterVersion);
}

export function encodeRecovered(w: ByteWriter): void {
  beginCommand(w, Op.recovered);
}

/**
 * Removes the listed items that still have the listed version. `reap` removes only those that are expired. If a hash and version
 * fit two items, the first one that may go is taken. The list names no database, so that a SWAPDB in flight doesn't void it.
 */
export function runRemoveItems(
  context: CommandContext,
  kind: 'reap' | 'evict' | 'demote' | 'evictForRules',
): void {
  const { reader, state } = context;
  const { found, timestampMs } = state;
  const count = readItemRefCount(reader, kind);
  const freesMemory = kind === 'evict' || kind === 'demote';
  // The rules, and the item's tier, may have changed since the leader chose it.
  const goesToDisk = (): boolean =>
    freesMemory ? state.rules.mayDemote(found) : kind !== 'reap' && state.rules.isToDemote(found);
  const mayRemove = (database: number): boolean => {
    if (!state.mayChange(database, found)) return false;
    if (kind === 'reap') return found.expiryMs !== 0 && found.expiryMs <= timestampMs;
    if (state.placements.isQueue(database)) return false;
    if (freesMemory) return !found.isCold && state.rules.mayEvict(found, kind === 'evict');
    return state.rules.isExcess(found);
  };
  const isWanted = (database: number): boolean =>
    !state.transactions.isLocked(found.hash) && (goesToDisk() || mayRemove(database));
  let removed = 0;
  for (let i = 0; i < count; i++) {
    const hash = reader.u64();
    const version = reader.u64();
    if (!state.findVersion(hash, version, isWanted)) continue;
    if (goesToDisk()) {
      state.moveFound();
      continue;
    }
    state.removeFound(kind === 'reap' ? EventKind.expired : EventKind.evicted);
    removed++;
  }
  putInt(context.out, removed);
}

/** The result is the version of the budget in force. */
export function runSetBudget(context: CommandContext): void {
  const { reader, state } = context;
  const budget: Budget = { version: reader.u64(), bytesMax: reader.u64(), itemsMax: reader.u64() };
  expectEnd(reader);
  if (budget.version > state.budget.version) state.budget = budget;
  putInt(context.out, state.budget.version);
}

/** The result is the version of the mode in force. */
export function runSetReadOnly(context: CommandContext): void {
  const { reader, state } = context;
  const mode = readReadOnlyMode(reader);
  expectEnd(reader);
  if (mode.version > state.readOnly.version) state.readOnly = mode;
  putInt(context.out, state.readOnly.version);
}

export function runMark(context: CommandContext): void {
  expectEnd(context.reader);
  context.isMarked = true;
  putInt(context.out, context.index);
}

/** The result is the version in force. Throws `UnknownVersionError`. */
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

/** Refuses all sessions that were granted so far, and restarts the change feed. */
export function runRecovered(context: CommandContext): void {
  const { reader, state } = context;
  expectEnd(reader);
  state.beginNewHistory(state.timestampMs + CLOCK_SKEW_MS);
  putInt(context.out, context.index);
}

/** Leaves room for as many changes again. */
const SKIPPED_VERSION_MAX = 2 ** 52;

export function encodeSkipVersions(w: ByteWriter, version: number): void {
  beginCommand(w, Op.skipVersions);
  w.u64(version);
}

/** The change feed has no holes, so it begins again. */
export function runSkipVersions({ reader, out }: CommandContext, state: ShardState): void {
  const version = Math.min(reader.u64(), SKIPPED_VERSION_MAX);
  expectEnd(reader);
  if (version > state.lastVersion) {
    state.lastVersion = version;
    state.feed.restartAt(state.feed.index, state.feed.term, version);
  }
  putOk(out);
}

export function encodeAddLinks(w: ByteWriter, links: readonly LinkedKeys[]): void {
  beginCommand(w, Op.addLinks);
  putLinks(w, links);
}

/** The links count as used now, whatever the clock of the replica that found them said. */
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
 * Checks the list of items to the command's end, so that a malformed one is refused before anything is removed. Returns
 * their number, the reader back at the first.
 */
function readItemRefCount(reader: ByteReader, what: string): number {
  const count = reader.u32();
  if (count * ITEM_REF_BYTES !== reader.remaining) throw malformed(`${what} of ${count}`);
  const start = reader.position;
  for (let i = 0; i < 2 * count; i++) reader.u64();
  reader.position = start;
  return count;
}

/** One command ends after it has moved this many bytes. It decides the state, so it belongs to the cluster version. */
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

/** The budget may be exceeded for a moment only if there is a tier to which other items can go. */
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

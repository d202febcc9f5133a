/**
 * The commands that a shard runs during a slot migration, which moves keys from source shards to a target shard
 * (docs/design/moving-keys.md#slot-migrations). Their encoding is in shard/protocol/slot-migration-encoding.ts. Each attempt
 * at a slot migration has its own number, the epoch. A command that belongs to an attempt carries that epoch, and has
 * no effect if the shard is in a different epoch. All commands are safe to repeat.
 *
 * An *orphaned key* is one that the shard stores but doesn't own. A *sealed* shard rejects commands on the moving keys.
 */
import {
  activeLinks,
  areSameOwnedKeys,
  assert,
  ByteReader,
  ByteWriter,
  areSameSlots,
  readOwnership,
  separatedLinks,
  ShortBytesError,
  aheadOfWallMsOf,
  CLOCK_OFFSET_MAX_MS,
} from '../../../foundation/base/index.js';
import type { CommandContext, LocalState } from '../commands/command-context.js';
import {
  DATABASE_COUNT,
  Edit,
  expectEnd,
  forEachRecord,
  latestEpochsOf,
  malformed,
  putArray,
  putBytes,
  putInt,
  putKey,
  putNil,
  readFlag,
  readKey,
  readSummary,
  MigrationOutcome,
  RECORD_LENGTH_BYTES,
  RecordKind,
  type Summary,
} from '../../protocol/index.js';
import {
  chargeLimit,
  chargeOfItem,
  COMPRESSED_STRING_TYPE,
  Forest,
  HashWalk,
  Item,
  itemsLimit,
  PACKED_BYTES_MAX,
  STRING_TYPE,
  Tree,
  valueTypeWithCode,
} from '../../store/index.js';
import { listOrphans, putUnmatchedOffers } from '../state/kept-copy.js';
import { Origin } from '../state/moved-key.js';
import { KeySender } from '../state/key-sender.js';
import type { ShardState } from '../state/shard-state.js';
import { stepsForBytes, stepsForRemoval, type Pausable } from '../../compute/index.js';
import { KeyLinks } from '../state/key-links.js';
import { MARKER_LEASE_MS, readMarkerFields } from '../state/key-watches.js';
import { LOCK_CONFLICT } from '../lock-table.js';
import { hasCompressedShape } from '../../../foundation/base/compression/index.js';

/**
 * The most items that one `dropOrphans` visits, and how many of them may be cold (moved to disk). Both limits affect
 * the replicated state, so changing them needs a new cluster version.
 */
const DROP_ITEMS_MAX = 256;
const DROP_COLD_ITEMS_MAX = 64;
const EDIT_STEPS = 40;
const MARKER_STEPS = 100;
const NEED_NO_MEMORY: readonly number[] = [RecordKind.remove, RecordKind.marker];

export function runSetOwnership({ reader, out }: CommandContext, state: ShardState): void {
  const ownership = readOwnership(reader);
  expectEnd(reader);
  if (ownership.epoch > state.ownership.epoch) state.setOwnership(ownership);
  // For a small shard, this one step drops all orphaned keys.
  dropSomeOrphans(state);
  putArray(out, 6);
  putInt(out, state.ownership.epoch);
  putInt(out, state.slotMigration.isDropping ? 1 : 0);
  const { prepared, commits } = state.transactions;
  putInt(
    out,
    state.sessions.pops.bySession.size + prepared.size + commits.size + state.connections.storedReplies,
  );
  putInt(out, areSameOwnedKeys(state.ownership, ownership) ? 1 : 0);
  putInt(out, state.sessions.floorMs);
  putInt(out, aheadOfWallMsOf(state.wallOffset));
}

/**
 * Reads the next batch of keys to migrate. The result depends on what this replica has sent before, so the command
 * runs only locally and is never written to the Raft log.
 */
export function runReadBatch({ reader, out }: CommandContext, { state }: LocalState): void {
  const [epoch, token, copyBytesMax] = [reader.u64(), reader.u64(), reader.u32()];
  const fromTargets = reader.view(reader.remaining);
  const { ownership } = state;
  if (epoch !== ownership.epoch || ownership.next === null) return putNil(out);
  state.sender ??= token === 0 ? new KeySender(state, ownership, ownership.next) : null;
  const batch = state.sender?.batchAfter(token, copyBytesMax, fromTargets) ?? null;
  if (batch === null) return putNil(out);
  putBytes(out, batch);
  state.work.shortenSlice(stepsForBytes(batch.length));
}

/** Runs `listCopy` or `compareCopy`. Once a target has accepted a batch, it has dropped all keys that it didn't keep. */
export function runReadCopy({ reader, out }: CommandContext, { state }: LocalState, isList: boolean): void {
  if (!isInAttempt(state, reader.u64()) || state.slotMigration.receivedCount === 0) return putNil(out);
  const w = new ByteWriter(1024);
  if (isList) {
    const records = new ByteWriter(1024);
    w.u64(listOrphans(records, state, reader.u64()));
    w.bytes(records.view());
  } else putUnmatchedOffers(w, state, reader.view(reader.remaining));
  expectEnd(reader);
  putBytes(out, w.view());
  state.work.shortenSlice(stepsForBytes(w.length));
}

function isInAttempt({ ownership, slotMigration }: ShardState, epoch: number): boolean {
  return epoch === ownership.epoch && ownership.next !== null && !slotMigration.isBroken;
}

export function runSeal({ reader, out }: CommandContext, state: ShardState): void {
  const [epoch, maySeparate] = [reader.u64(), readFlag(reader)];
  expectEnd(reader);
  if (!isInAttempt(state, epoch)) return putInt(out, MigrationOutcome.broken);
  const { placements, ownership, slotMigration } = state;
  const links = activeLinks(state.links.list, placements, state.timestampMs);
  const next = ownership.next ?? ownership;
  const separated = slotMigration.isSealed ? [] : separatedLinks(links, placements, next);
  if (!maySeparate && separated.length > 0) return putInt(out, MigrationOutcome.linked);
  if (!slotMigration.isSealed && state.transactions.hasLocks) throw LOCK_CONFLICT;
  // Once their keys are apart, these links must not stop or precede the next split.
  if (separated.length > 0 && !areSameSlots(ownership, next))
    state.links = new KeyLinks(state.links.list.filter((link) => !separated.includes(link)));
  state.seal();
  putInt(out, MigrationOutcome.done);
}

// Receiving.

export function* runReceive({ reader, out }: CommandContext, state: ShardState): Pausable<void> {
  const { slotMigration } = state;
  const [epoch, number] = [reader.u64(), reader.u64()];
  const last = readFlag(reader) ? readSummary(reader) : null;
  const isRepeated = number < slotMigration.receivedCount;
  const isNext = number === slotMigration.receivedCount && !slotMigration.isPrepared;
  if (!isInAttempt(state, epoch) || !(isRepeated || isNext)) return putInt(out, MigrationOutcome.broken);
  if (isNext) {
    // The last batch lets the slot migration commit. It must wait while a transaction has locked the whole shard,
    // because the set of keys that the shard owns must not change during that transaction.
    const mustWait = last !== null && state.transactions.locks.hasWholeShardLock;
    if (slotMigration.isDropping || mustWait) return putInt(out, MigrationOutcome.dropping);
    if (last === null && isFull(state) && needsMemory(reader)) return putInt(out, MigrationOutcome.full);
    // Catching up with the sources' time would shorten the lives of this shard's own keys.
    if (last !== null && last.timestampMs > state.timestampMs + CLOCK_OFFSET_MAX_MS)
      return putInt(out, MigrationOutcome.behind);
    slotMigration.receivedCount++;
    const records = new ByteReader(reader.buffer, reader.position, reader.end);
    const record = new ByteReader(reader.buffer);
    try {
      while (records.remaining > 0) {
        const length = records.u32();
        records.skip(length);
        receiveRecord(state, record.reset(records.buffer, records.position - length, records.position));
        state.arriving.release();
        if (state.work.shouldPause) yield;
      }
    } catch (error) {
      if (!(error instanceof ShortBytesError)) throw error;
      slotMigration.spoilCopy();
      return putInt(out, MigrationOutcome.broken);
    } finally {
      state.arriving.release();
      present.release();
    }
    if (last !== null) prepare(state, last);
  }
  if (!slotMigration.isPrepared) return putInt(out, MigrationOutcome.done);
  const prepared = new ByteWriter(256);
  slotMigration.orphans.encode(prepared);
  prepared.i64(BigInt(aheadOfWallMsOf(state.wallOffset)));
  putBytes(out, prepared.view());
}

/**
 * Whether the remaining records store any value.
 * @throws ShortBytesError
 */
function needsMemory({ buffer, position, end }: ByteReader): boolean {
  const records = buffer.subarray(position, end);
  let hasValue = false;
  forEachRecord(
    records,
    (start) => (hasValue ||= !NEED_NO_MEMORY.includes(records[start + RECORD_LENGTH_BYTES] as number)),
  );
  return hasValue;
}

function isFull({ budget, charge, databases }: ShardState): boolean {
  return (
    charge > chargeLimit(budget) || (budget.itemsMax > 0 && databases.itemsInMemory > itemsLimit(budget))
  );
}

/**
 * Seals the target shard after its last `receive`, so that the attempt can commit. It also advances this shard's clock
 * to the source shards' time. Otherwise, a key that had already expired in a source shard could be live again here.
 */
function prepare(
  state: ShardState,
  { lastVersion, timestampMs, clockUs, keyCounts, links, fences, watchEpochs, fullness }: Summary,
): void {
  const { slotMigration } = state;
  assert(
    !slotMigration.isPrepared && !slotMigration.isBroken && !slotMigration.isDropping,
    'a shard was prepared twice, or with keys that are missing or left over',
  );
  assert(!state.transactions.locks.hasWholeShardLock, 'a shard was prepared while all of it was locked');
  state.seal();
  state.advanceTime(timestampMs);
  state.clock.advanceTo(clockUs);
  state.addLinks(links);
  state.connections.inherit(fences);
  state.watches.setEpochs(latestEpochsOf([state.watches, watchEpochs]));
  state.rules.onPrepared(fullness);
  slotMigration.isPrepared = true;
  slotMigration.versionFloor = lastVersion;
  slotMigration.outgoing = keyCounts;
}

// Applying a record never pauses, so all shards can share this object.
const present = new Item();

/** @throws ShortBytesError before it changes anything */
function receiveRecord(state: ShardState, r: ByteReader): void {
  const { arriving } = state;
  const { item: incoming } = arriving;
  const kind = r.u8();
  const database = r.u8();
  const keyStart = readKey(r);
  const { buffer, position: keyEnd } = r;
  if (database >= DATABASE_COUNT || (kind > RecordKind.editTrees && kind !== RecordKind.marker))
    throw malformed('record');
  incoming.setKey(buffer, keyStart, keyEnd);
  if (!state.isIncoming(database, incoming)) throw malformed('a key that is not handed to this shard');
  if (kind === RecordKind.marker) return receiveMarker(state, database, buffer.subarray(keyStart, keyEnd), r);
  incoming.hash = state.hash(buffer, keyStart, keyEnd);
  state.select(database);
  const exists = state.table.find(incoming.hash, buffer, keyStart, keyEnd, present, false);
  if (kind === RecordKind.remove) return exists ? removeOrphan(state, present) : undefined;

  incoming.version = r.u64();
  incoming.expiryMs = r.u64();
  const type = r.u8();
  arriving.usage = r.u8();
  arriving.replaced = exists ? present : null;
  const valueType = valueTypeWithCode(type);
  if (incoming.version === 0) throw malformed('version of a record');
  if (kind === RecordKind.put) {
    const isPacked = valueType?.canPack === true && r.remaining > 0 && r.remaining <= PACKED_BYTES_MAX;
    const isCompressed = type === COMPRESSED_STRING_TYPE && hasCompressedShape(buffer, r.position, r.end);
    if (type !== STRING_TYPE && !isPacked && !isCompressed) throw malformed('value of a record');
    incoming.setValue(buffer, r.position, r.end);
    incoming.type = type;
    return void state.storeArriving(Origin.migration);
  }
  const base = exists && present.type === type ? present.forest : null;
  if (valueType === undefined || (kind === RecordKind.editTrees && base === null)) throw malformed('trees');
  const forest =
    base !== null && kind === RecordKind.editTrees
      ? base.clone()
      : new Forest(valueType.trees.map((isSorted) => new Tree(isSorted)));
  try {
    applyEdits(state, forest, r);
    incoming.setForest(type, forest);
    state.storeArriving(Origin.migration);
  } finally {
    forest.release();
  }
}

/** The limit on markers doesn't apply, because their watches have already begun. */
function receiveMarker(state: ShardState, database: number, key: Uint8Array, r: ByteReader): void {
  const { id, owner, isSet } = readMarkerFields(r);
  state.work.shortenSlice(MARKER_STEPS);
  state.watches.add({ id, database, key }, owner, isSet, state.timestampMs + MARKER_LEASE_MS);
}

function applyEdits({ work }: ShardState, { trees }: Forest, r: ByteReader): void {
  let tree: Tree | undefined;
  let rank = 0;
  while (r.remaining > 0) {
    const edit = r.u8();
    work.shortenSlice(EDIT_STEPS);
    if (edit === Edit.seek) {
      tree = trees[r.u8()];
      rank = r.u32();
    } else if (tree === undefined || rank > tree.count) throw malformed('position of an edit');
    else if (edit === Edit.remove) {
      const end = rank + r.u32();
      if (end > tree.count) throw malformed('removal beyond the end of a tree');
      tree.remove(rank, end);
    } else if (edit === Edit.check) {
      if (r.u32() !== tree.count || r.u32() !== tree.sumA >>> 0 || r.u32() !== tree.sumB >>> 0)
        throw malformed('a tree that differs from its original');
    } else {
      const length = edit === Edit.insert ? r.u32() : edit;
      r.skip(length);
      tree.insert(rank++, r.buffer, r.position - length, r.position);
    }
  }
}

// Dropping.

/** Removes an item that was just found in the selected database, without an event. */
function removeOrphan(state: ShardState, item: Item): void {
  const { database } = state;
  const { orphans } = state.slotMigration;
  if (orphans.keysIn(database) > 0) orphans.count(database, item.version, -1);
  state.rules.count(state, item, -1);
  state.rules.addOrphaned(database, item, -chargeOfItem(item));
  state.work.shortenSlice(stepsForRemoval(item));
  state.table.remove(item);
}

export function runDropOrphans({ reader, out }: CommandContext, state: ShardState): void {
  expectEnd(reader);
  dropSomeOrphans(state);
  putInt(out, state.slotMigration.isDropping ? 1 : 0);
}

/** Drops orphaned keys database by database, and stops at the first database that needs another step. */
function dropSomeOrphans(state: ShardState): void {
  const { slotMigration } = state;
  if (!slotMigration.isDropping) return;
  for (; slotMigration.dropDatabase < DATABASE_COUNT; slotMigration.dropDatabase++) {
    if (!dropFromDatabase(state, slotMigration.dropDatabase)) return;
    slotMigration.orphans.keys[slotMigration.dropDatabase] = 0;
    slotMigration.dropWalk = null;
  }
  slotMigration.areOrphansUncounted = false;
  slotMigration.restartDropping();
  if (!slotMigration.mayHaveOrphans) state.rules.clearOrphaned();
}

/** Returns true when the database has no more orphaned keys. */
function dropFromDatabase(state: ShardState, database: number): boolean {
  const { slotMigration, databases, rules } = state;
  const table = databases.toRead(database);
  if (
    table.itemCount === 0 ||
    (slotMigration.orphans.keysIn(database) === 0 && !slotMigration.areOrphansUncounted)
  )
    return true;
  state.select(database);
  if (!state.ownsAnySlot) {
    rules.onCleared(database);
    table.clear();
    return true;
  }
  const keys = new ByteWriter(4096);
  const walk = (slotMigration.dropWalk ??= HashWalk.over(table));
  let coldItems = 0;
  walk.advance(table, DROP_ITEMS_MAX, present, () => {
    if (state.isOrphaned(database, present)) {
      keys.u32(present.hash);
      putKey(keys, present.keyBytes, present.keyStart, present.keyEnd);
    }
    return !present.isCold || ++coldItems < DROP_COLD_ITEMS_MAX;
  });
  for (const r = new ByteReader(keys.view()); r.remaining > 0;)
    if (table.find(r.u32(), r.buffer, readKey(r), r.position, present, false)) removeOrphan(state, present);
  present.release();
  return walk.isDone;
}

/**
 * Records the changes made by a transaction or script, so that they can be rolled back if it fails.
 *
 * Each change is saved before it is made, and changes are undone in reverse order. Events reach the change feed only on
 * commit, since readers must not see changes that are later undone. Undo and commit process one change at a time, so
 * the caller can pause.
 *
 *   u8 event kind | u8 event name | u8 `Prior` | u8 database | u64 version | u32 hash | key | u8 `Undo` | data for that undo
 *
 * The journal isn't replicated state. However, its memory is charged to the request's budget, which can make the
 * request fail, so the charge must be the same on every replica. An item that is older than the request and is removed
 * only moves from the table to the journal. It is charged only if the request fills the table's space again.
 */
import { ByteReader, ByteWriter, copyBytes, EMPTY_BYTES } from '../../../foundation/base/index.js';
import { EventKind, EventName, Prior } from '../feed/feed-events.js';
import type { ChangeFeed } from '../feed/feed.js';
import type { ShardRules } from '../rules/shard-rules.js';
import {
  ForestHistory,
  isStringType,
  Item,
  SMALL_BYTES_MAX,
  type Forest,
  type Table,
} from '../../store/index.js';
import {
  BYTES_PER_STEP,
  stepsForBytes,
  stepsForWrite,
  type Pausable,
  type RemainingWork,
  type WorkBudget,
} from '../../compute/index.js';
import { copyInPieces, LONG_VALUE_BYTES } from '../long-values.js';

/**
 * Records are kept in pages, since doubling one large buffer would stall the node. Once a page holds this many bytes,
 * the next record starts a new page.
 */
const PAGE_BYTES = 512 * 1024;
/** A page whose buffer has grown beyond this size isn't kept between requests. */
const KEPT_BYTES_MAX = 64 * 1024;
const KEPT_CHANGES_MAX = 256;
const INITIAL_BYTES = 256;
/** The cost of saving a change, and then committing or undoing it. */
const CHANGE_STEPS = 50;
/** The size of a record, excluding its key and value but including its entry in `starts`. */
const RECORD_BYTES = 64;
/**
 * The cost of saving a collection's trees. It is the same whether their history only records edits, or takes a clone,
 * after which the next change copies the tree pages from the root to a leaf.
 */
const FOREST_STEPS = 200;
const FOREST_BYTES = 8 * 1024;
/** The memory of a clone whose pages are never copied. */
const CLONE_BYTES = 512;
/** The most that reversing one edit of a tree costs. */
const REVERSAL_STEPS = 300;
/** The event kind of a record from `saveTrees`, until its command stores the collection. */
const NO_EVENT = 255;

const Undo = {
  /** The key was absent. */
  remove: 0,
  /** u64 version | u64 expiryMs | u8 type | value */
  putHot: 1,
  putCold: 2,
  /** u32 new length of the value | u64 version | u32 old length | u32 offset | the overwritten bytes */
  edit: 3,
  /** Calls the newest of `callbacks`. */
  call: 4,
  /** u64 version | u64 expiryMs | u8 type | u8 edit count, which is a version in the newest of `forests` */
  putForest: 5,
  /** An earlier record restores this key. */
  nothing: 6,
} as const;

/** The part of `ShardState` that the journal uses. */
interface JournaledState {
  readonly table: Table;
  readonly database: number;
  readonly rules: ShardRules;
  readonly feed: ChangeFeed;
  readonly work: WorkBudget;
  readonly lastVersion: number;
  select(database: number): void;
}

/** A saved forest that the request itself had written. Only an inner savepoint needs it. */
interface IntermediateForest {
  /** The number of the change that saved it. */
  readonly change: number;
  /** Its position in `forests`. */
  readonly at: number;
  readonly version: number;
  chargedBytes: number;
}

export class UndoJournal {
  /**
   * The shard's `lastVersion` when the innermost open savepoint was set. A savepoint is a point that a request can roll
   * back to.
   */
  savepointVersion = 0;
  /** The number of saved changes. */
  length = 0;
  private page = new ByteWriter(INITIAL_BYTES);
  private readonly pages = [this.page];
  /** Where each change begins: number of the page * `PAGE_BYTES` + offset. It may be longer than `length`. */
  private readonly starts: number[] = [];
  /** Saved values that are too large for a page, in the order of their records. */
  private readonly largeValues: Uint8Array[] = [];
  /** Null if a forest has been released, because an earlier record restores its key. */
  private readonly forests: (ForestHistory | null)[] = [];
  /** If the newest record is from `saveTrees` and has no event yet: the trees, and their item's charge and version. */
  private edited: Forest | null = null;
  private editedBytes = 0;
  private editedVersion = 0;
  private readonly intermediateForests: IntermediateForest[] = [];
  /** The memory of removed items that hasn't been charged. */
  private movedBytes = 0;
  private readonly callbacks: (() => void)[] = [];
  private committedCount = 0;
  /** Items up to this version existed before the request. */
  private versionBefore = 0;
  /** The database and the event name of the record that was read last. */
  private database = 0;
  private name: EventName = EventName.ofKind;
  private prior: Prior = Prior.sameType;
  private readonly reader = new ByteReader(EMPTY_BYTES);
  private readonly item = new Item();
  private readonly present = new Item();

  constructor(private readonly state: JournaledState) {}

  /** Whether the item is a collection whose key was saved since the newest savepoint, and so needn't be saved again. */
  private hasSaved(item: Item): boolean {
    return !isStringType(item.type) && item.version > this.savepointVersion;
  }

  /**
   * Call before `forest`, which holds `found`'s records, is changed in place. The command may be stopped before it
   * stores the collection, so this can't wait for `saveItem`.
   */
  saveTrees(found: Item, forest: Forest): void {
    if (this.hasSaved(found)) return;
    const { state } = this;
    this.beginRecord(
      NO_EVENT,
      state.database,
      found,
      EventName.ofKind,
      Prior.sameType,
      state.lastVersion + 1,
    );
    this.saveForest(found, forest);
    this.edited = forest;
    this.editedBytes = found.valueEnd;
    this.editedVersion = found.version;
  }

  /**
   * Call before an item is stored or removed. `changed` supplies the key and its hash. The change's version is
   * `lastVersion`.
   */
  saveItem(kind: EventKind, name: EventName, changed: Item, prior: Prior): void {
    const { item, state } = this;
    const { hash, keyBytes, keyStart, keyEnd } = changed;
    const recordBytes = RECORD_BYTES + keyEnd - keyStart;
    const isRemoval = kind !== EventKind.set && kind !== EventKind.expiry;
    if (this.edited !== null && this.edited === changed.forest) {
      this.setEvent(kind, name);
      if (!isRemoval) this.onGrowth(changed.valueEnd - this.editedBytes);
      const isMoved = isRemoval && this.editedVersion <= this.versionBefore;
      return this.charge(recordBytes + this.bytesOfNewestForest(isRemoval), isMoved);
    }
    const page = this.beginRecord(kind, state.database, changed, name, prior);
    const exists = isRemoval
      ? state.table.find(hash | 0, keyBytes, keyStart, keyEnd, item)
      : state.table.findAtLookup(changed, item);
    const length = exists ? item.valueEnd - item.valueStart : 0;
    if (!isRemoval)
      this.onGrowth(changed.valueEnd - changed.valueStart - length + (exists ? 0 : recordBytes));
    let valueBytes = 0;
    if (!exists) page.u8(Undo.remove);
    else if (this.hasSaved(item)) page.u8(Undo.nothing);
    else valueBytes = this.saveValue(item, isRemoval);
    this.charge(
      recordBytes + valueBytes,
      exists && isRemoval && !item.isCold && item.version <= this.versionBefore,
    );
    item.release();
  }

  /** Completes the record from `saveTrees`. */
  private setEvent(kind: EventKind, name: EventName): void {
    const at = (this.starts[this.length - 1] as number) % PAGE_BYTES;
    this.page.buffer[at] = kind;
    this.page.buffer[at + 1] = name;
    this.edited = null;
  }

  private charge(bytes: number, isMoved: boolean): void {
    if (isMoved) this.movedBytes += bytes;
    else this.state.work.spendMemory(bytes);
  }

  private saveHead(undo: number, item: Item): void {
    const { page } = this;
    page.u8(undo);
    page.u64(item.version);
    page.u64(item.expiryMs);
    page.u8(item.type);
  }

  private saveForest(item: Item, forest: Forest): void {
    const history = ForestHistory.of(forest);
    this.saveHead(Undo.putForest, item);
    this.page.u8(history.editCount);
    const at = this.forests.push(history) - 1;
    if (item.version > this.versionBefore)
      this.intermediateForests.push({ change: this.length - 1, at, version: item.version, chargedBytes: 0 });
    this.state.work.spend(FOREST_STEPS);
  }

  /** Returns what to charge for the newest record's forest, and notes it for `releaseSince`. */
  private bytesOfNewestForest(isRemoval: boolean): number {
    const bytes = isRemoval ? CLONE_BYTES : FOREST_BYTES;
    const saved = this.intermediateForests.at(-1);
    if (saved?.change === this.length - 1) saved.chargedBytes = bytes;
    return bytes;
  }

  /** Returns the memory that the saved value takes in addition to what the table has used for it. */
  private saveValue(item: Item, isRemoval: boolean): number {
    const { page, state } = this;
    if (item.forest !== null) {
      this.saveForest(item, item.forest);
      return this.bytesOfNewestForest(isRemoval);
    }
    this.saveHead(item.isCold ? Undo.putCold : Undo.putHot, item);
    const length = item.valueEnd - item.valueStart;
    const isIntermediate = item.version > this.versionBefore;
    if (length <= SMALL_BYTES_MAX || item.isCold)
      return this.saveBytes(item.valueBytes, item.valueStart, item.valueEnd);
    // No copy is needed, because a large item has its own buffer, which stays unchanged until the request ends.
    page.u32(length);
    this.largeValues.push(item.valueBytes.subarray(item.valueStart, item.valueEnd));
    // An undo would have to copy the value, so charge for that now.
    state.work.spend(Math.ceil(length / BYTES_PER_STEP));
    return isIntermediate ? length : 0;
  }

  /** Charges for the removed items whose space in the table is now used again. */
  private onGrowth(bytes: number): void {
    const refilledBytes = Math.min(this.movedBytes, Math.max(0, bytes));
    this.movedBytes -= refilledBytes;
    this.state.work.spendMemory(refilledBytes);
  }

  /**
   * Releases the forests that were saved from `changeCount` onward, unless a savepoint that is still open needs them.
   * Otherwise each inner savepoint could keep another version of a large collection.
   */
  releaseSince(changeCount: number): void {
    const { forests, intermediateForests } = this;
    let first = intermediateForests.length;
    while (first > 0 && (intermediateForests[first - 1] as IntermediateForest).change >= changeCount) first--;
    if (first === intermediateForests.length) return;
    for (const saved of intermediateForests.splice(first)) {
      if (saved.version <= this.savepointVersion) {
        intermediateForests.push(saved);
        continue;
      }
      forests[saved.at]?.release();
      forests[saved.at] = null;
      this.state.work.spendMemory(-saved.chargedBytes);
    }
  }

  /** Call when a flush keeps a table with this much content for the undo. */
  onDetached(bytes: number): void {
    this.movedBytes += bytes;
  }

  /**
   * Call before `count` bytes of `found`'s value are overwritten at `offset`. The change's version is `lastVersion`.
   * The remaining work has to finish before the value changes.
   */
  saveEdit(name: EventName, found: Item, offset: number, count: number): RemainingWork {
    const page = this.beginRecord(EventKind.set, this.state.database, found, name);
    const length = found.valueEnd - found.valueStart;
    const from = Math.min(offset, length);
    page.u8(Undo.edit);
    page.u32(Math.max(length, offset + count));
    page.u64(found.version);
    page.u32(length);
    page.u32(from);
    const { valueBytes, valueStart, keyStart, keyEnd } = found;
    const { work } = this.state;
    const start = valueStart + from;
    const savedBytes = Math.min(count, length - from);
    work.spendMemory(RECORD_BYTES + keyEnd - keyStart + savedBytes);
    this.onGrowth(offset + count - length);
    if (savedBytes <= LONG_VALUE_BYTES) return void this.saveBytes(valueBytes, start, start + savedBytes);
    page.u32(savedBytes);
    work.spend(stepsForBytes(savedBytes));
    return this.copyLargeValue(this.largeValues.push(valueBytes.subarray(start, start + savedBytes)) - 1);
  }

  /** Replaces a saved view with a copy. If a script is stopped halfway, the view still has the bytes for the undo. */
  private *copyLargeValue(at: number): Pausable<void> {
    const view = this.largeValues[at] as Uint8Array;
    const copy = new Uint8Array(view.length);
    yield* copyInPieces(this.state.work, copy, 0, view);
    this.largeValues[at] = copy;
  }

  /**
   * Saves a change that affects whole databases. `undo` reverts the change. `event` only supplies the key field of
   * the change feed event. That field is empty for a flush, and holds the other database's number for a swap.
   */
  saveCallback(
    kind: EventKind,
    database: number,
    event: Item,
    undo: () => void,
    prior: Prior = Prior.sameType,
  ): void {
    this.beginRecord(kind, database, event, EventName.ofKind, prior).u8(Undo.call);
    this.callbacks.push(undo);
    this.state.work.spendMemory(RECORD_BYTES);
  }

  /** Whether the newest change is an edit. Undoing an edit of a borrowed value would copy it without pausing. */
  get isLastAnEdit(): boolean {
    this.readRecord(this.starts[this.length - 1] as number);
    return this.reader.u8() === Undo.edit;
  }

  /** Undoes the newest change. Leaves its database selected. */
  undoLast(): void {
    const { item, present, reader, state } = this;
    const start = this.starts[--this.length] as number;
    this.edited = null;
    this.readRecord(start);
    // The record may not have been charged, so its space must be reused. It stays readable until the next change.
    while (this.pages.length > 1 + start / PAGE_BYTES) this.pages.pop();
    this.page = this.pages.at(-1) as ByteWriter;
    this.page.length = start % PAGE_BYTES;
    const { database } = this;
    state.select(database);
    const undo = reader.u8();
    if (undo === Undo.nothing) return;
    if (undo === Undo.call) return this.callbacks.pop()?.();
    if (this.intermediateForests.at(-1)?.change === this.length) this.intermediateForests.pop();
    const history = undo === Undo.putForest ? (this.forests.pop() as ForestHistory | null) : undefined;
    if (history === null) return;
    const { table, rules } = state;
    const { hash, keyBytes, keyStart, keyEnd } = item;
    const exists = table.find(hash, keyBytes, keyStart, keyEnd, present);
    // The rules have counted the whole edit, even if its script was stopped before the value had grown.
    if (undo === Undo.edit) present.valueEnd = present.valueStart + reader.u32();
    if (exists) rules.count(state, present, -1);
    if (undo === Undo.edit) {
      const [version, length, offset] = [reader.u64(), reader.u32(), reader.u32()];
      this.readValue();
      table.edit(present.position, version, offset, item.valueBytes, item.valueStart, item.valueEnd, length);
      table.find(hash, keyBytes, keyStart, keyEnd, present);
      rules.count(state, present, 1);
      return state.work.shortenSlice(CHANGE_STEPS + (stepsForBytes(length) >>> 4));
    }
    if (exists) table.remove(present);
    state.work.shortenSlice(4 * CHANGE_STEPS);
    if (undo === Undo.remove) return;
    item.isCold = undo === Undo.putCold;
    item.version = reader.u64();
    item.expiryMs = reader.u64();
    const type = reader.u8();
    if (history === undefined) this.readValue();
    else {
      item.setForest(type, history.restore(reader.u8()));
      state.work.shortenSlice(REVERSAL_STEPS * history.editCount);
      history.release();
    }
    item.type = type;
    rules.count(state, item, 1);
    table.put(item);
    item.forest?.release();
    state.work.shortenSlice(stepsForWrite(item));
  }

  /**
   * Records the oldest uncommitted change in the feed. Returns false if no change was left, in which case the journal
   * is now empty.
   */
  commitNext(): boolean {
    if (this.committedCount === this.length) {
      this.clear();
      return false;
    }
    const kind = this.readRecord(this.starts[this.committedCount++] as number);
    if (kind !== NO_EVENT)
      this.state.feed.record(kind, this.item.version, this.database, this.item, this.name, this.prior);
    this.state.work.shortenSlice(CHANGE_STEPS / 2);
    return true;
  }

  private beginRecord(
    kind: EventKind | typeof NO_EVENT,
    database: number,
    changed: Item,
    name: EventName = EventName.ofKind,
    prior: Prior = Prior.sameType,
    version = this.state.lastVersion,
  ): ByteWriter {
    const { pages, starts, state } = this;
    this.edited = null;
    if (this.length === 0) this.versionBefore = version - 1;
    if (this.page.length >= PAGE_BYTES) pages.push((this.page = new ByteWriter(2 * PAGE_BYTES)));
    const { page } = this;
    const keyLength = changed.keyEnd - changed.keyStart;
    starts[this.length++] = (pages.length - 1) * PAGE_BYTES + page.length;
    page.u32((kind << 24) | (name << 16) | (prior << 8) | database);
    page.u64(version);
    page.u32(changed.hash | 0);
    page.u32(keyLength);
    page.bytes(changed.keyBytes, changed.keyStart, changed.keyEnd);
    state.work.spend(CHANGE_STEPS + stepsForBytes(keyLength));
    return page;
  }

  /** Returns the number of bytes. */
  private saveBytes(bytes: Uint8Array, start: number, end: number): number {
    const length = end - start;
    this.page.u32(length);
    if (length > SMALL_BYTES_MAX) this.largeValues.push(copyBytes(bytes, start, end));
    else this.page.bytes(bytes, start, end);
    this.state.work.spend(stepsForBytes(length));
    return length;
  }

  /** Fills `item` with a change's key and version, and leaves the reader just after them. */
  private readRecord(start: number): EventKind | typeof NO_EVENT {
    const { item } = this;
    const page = this.pages[Math.floor(start / PAGE_BYTES)] as ByteWriter;
    const reader = this.reader.reset(page.buffer, start % PAGE_BYTES, page.length);
    const kind = reader.u8() as EventKind;
    this.name = reader.u8() as EventName;
    this.prior = reader.u8() as Prior;
    this.database = reader.u8();
    item.version = reader.u64();
    item.hash = reader.u32();
    const length = reader.u32();
    item.setKey(reader.buffer, reader.position, reader.position + length);
    reader.skip(length);
    return kind;
  }

  /** Fills `item` with the value at the end of the newest record. */
  private readValue(): void {
    const { item, reader } = this;
    const length = reader.u32();
    if (length <= SMALL_BYTES_MAX)
      return item.setValue(reader.buffer, reader.position, reader.position + length);
    item.setValue(this.largeValues.pop() as Uint8Array, 0, length);
    item.isValueRetainable = true;
  }

  /** Discards all saved changes. */
  clear(): void {
    while (this.forests.length > 0) this.forests.pop()?.release();
    this.item.release();
    this.present.release();
    this.edited = null;
    this.reader.reset(EMPTY_BYTES);
    if (this.starts.length > KEPT_CHANGES_MAX) this.starts.length = 0;
    this.length = this.committedCount = this.movedBytes = 0;
    if (this.intermediateForests.length > 0) this.intermediateForests.length = 0;
    if (this.largeValues.length + this.callbacks.length > 0)
      this.largeValues.length = this.callbacks.length = 0;
    this.page.reset();
    if (this.page.buffer.length <= KEPT_BYTES_MAX) return;
    this.pages.length = 0;
    this.pages.push((this.page = new ByteWriter(INITIAL_BYTES)));
  }
}

/**
 * What all data types except strings have in common (docs/design/data.md#collections).
 *
 * Each type has two parts: a `ValueType` object and a subclass of `Collection`. The subclass encodes the elements as
 * byte strings, called records. The table, checkpoints, the state hash and the undo journal see only records, and
 * commands see only the subclass.
 */
import {
  ByteWriter,
  type CollectionType,
  type Element,
  type ShardMs,
} from '../../../foundation/base/index.js';
import type { StoredItem } from '../table/item.js';
import { Forest, Tree } from '../table/tree.js';
import { stepsForBytes, stepsForKey, WorkBudget, type Pausable } from '../../compute/index.js';
import { Records, SHORT_PACKED_COUNT_MAX, type RecordsOwner } from './records.js';

export interface ValueType<C extends Collection = Collection> {
  /** Identifies the type in items and checkpoints, so it must never change or be reused. From 1 to 255. */
  readonly code: number;
  /** What TYPE replies. */
  readonly name: CollectionType;
  /**
   * A collection that isn't packed (see `canPack`) stores its records in one or more trees. This lists whether each
   * tree is sorted.
   */
  readonly trees: readonly boolean[];
  /**
   * Whether a new collection starts in the packed form, with all records in one byte string (records.ts). Once
   * converted to trees, it is never packed again.
   */
  readonly canPack: boolean;
  create(): C;
}

/** The context in which a collection is used. `CommandContext` implements it. */
export interface CollectionHost {
  readonly work: WorkBudget;
  /** Hash fields that expire at or before this time are hidden. */
  readonly timestampMs: number;
  /** A hash from 0 to 2^32 - 1 that is the same on all replicas but that clients can't predict. */
  hash(bytes: Uint8Array, start: number, end: number): number;
  /** Called before a collection's first change. Returns its stored trees if they may be changed in place, else null. */
  beginEdit(collection: Collection, hasStoredTrees: boolean): Forest | null;
  /** @throws BudgetExceededError */
  shouldPause(): boolean;
}

/** The cost of cloning the trees, and of copying the pages on one path from a root to a leaf. */
const CLONE_STEPS = 200;
/** The cost of copying a record to the end of a new tree. */
const APPEND_STEPS = 12;
const SPARE_COLLECTIONS_MAX = 8;
const SCRATCH_KEPT_MAX = 64 * 1024;

/** Closed collections by type code. They are reused, so that a command allocates nothing. */
const spare: Collection[][] = [];
const scratch = new ByteWriter(1024);
const NO_WORK = new WorkBudget();

/**
 * Returns an empty writer for building a record. All shards share it, so it is valid only until the next call or pause.
 */
export function beginRecord(): ByteWriter {
  if (scratch.buffer.length > SCRATCH_KEPT_MAX) scratch.buffer = new Uint8Array(1024);
  scratch.reset();
  return scratch;
}

/** Opens an item's value, or an empty collection. The caller must close the collection. */
export function takeCollection<C extends Collection>(
  type: ValueType<C>,
  host: CollectionHost,
  item: StoredItem | null,
): C {
  const collection = (spare[type.code]?.pop() as C | undefined) ?? type.create();
  collection.open(host, item);
  return collection;
}

/**
 * A collection that a command has opened. There are only four concrete subclasses, and all their fields are set by the
 * constructor. With a fifth shape, V8 would look up each of these fields and methods in a hash table.
 */
export abstract class Collection implements RecordsOwner {
  /** The index of the argument that holds the collection's key, or 0 if there is none. */
  keyAt = 0;
  /** Whether its key exists. */
  exists = false;
  expiryMs: ShardMs = 0;
  /** Whether it has changed since it was opened or saved. */
  isChanged = false;
  work = NO_WORK;
  private host: CollectionHost | null = null;
  /** The packed records, or the first tree's records. */
  protected readonly records: Records;
  /** The records of each tree. */
  protected readonly parts: Records[];
  private forest: Forest | null = null;
  /** Whether the trees are new or cloned, which means that the shard's hash table doesn't hold them. */
  private ownsForest = false;
  private isEditable = false;
  /** The tree that `retain` is building. It must be released even if the command never continues. */
  private unfinished: Tree | null = null;

  /** A hash changes its type when a field first gets an expiry. */
  type: ValueType;

  constructor(protected readonly initialType: ValueType) {
    const type = (this.type = initialType);
    this.parts = type.trees.map(() => new Records(this));
    this.records = this.parts[0] as Records;
  }

  /** The OBJECT ENCODING reply: Redis' name for the most similar encoding. */
  abstract get encoding(): string;

  /**
   * Yields the elements in portable form (foundation/base/elements.ts), starting at `index`. Each element is valid
   * until the next one is yielded or the command pauses. Implementations must not use `hash`, because backups are read
   * outside their shard.
   */
  abstract elementsFrom(index: number): Generator<Element, void>;

  /**
   * Adds the next element of the portable form. Returns false and changes nothing if the element is malformed or
   * inconsistent with the earlier elements.
   */
  abstract addElement(element: Element): boolean;

  /** Call it after the last `addElement`, before the collection is stored under its final key. */
  onComplete(): void {
    // Only a hash has something to do.
  }

  /** The number of elements. */
  get size(): number {
    return this.records.count;
  }

  /** Whether its key should be deleted. */
  get isEmpty(): boolean {
    return this.size === 0;
  }

  get isPacked(): boolean {
    return this.forest === null;
  }

  /** The number of bytes that the value counts toward the memory limit. */
  get charge(): number {
    return this.forest?.charge ?? this.records.packedBytes;
  }

  open(host: CollectionHost, item: StoredItem | null): void {
    this.host = host;
    this.work = host.work;
    this.keyAt = 0;
    this.exists = item !== null;
    this.expiryMs = item?.expiryMs ?? 0;
    this.isChanged = this.isEditable = this.ownsForest = false;
    if (item?.forest) this.useForest(item.forest);
    else if (item !== null || this.type.canPack) this.records.usePacked(item);
    else this.createForest();
  }

  close(): void {
    if (this.forest !== null) this.closeTrees();
    this.host = null;
    this.records.close();
    const list = (spare[this.initialType.code] ??= []);
    if (list.length < SPARE_COLLECTIONS_MAX) list.push(this);
  }

  private closeTrees(): void {
    if (this.ownsForest) this.forest?.release();
    this.unfinished?.release();
    this.forest = this.unfinished = null;
    for (let i = 1; i < this.parts.length; i++) (this.parts[i] as Records).close();
  }

  /** Sets the value of `item` to this collection. */
  show(item: StoredItem): void {
    if (this.forest !== null) return item.setForest(this.type.code, this.forest);
    this.records.showPacked(item);
    item.type = this.type.code;
  }

  onSaved(): void {
    this.isChanged = false;
    this.exists = !this.isEmpty;
  }

  beforeEdit(): void {
    this.isChanged = true;
    if (this.isEditable) return;
    this.isEditable = true;
    const stored = this.ownsForest ? null : this.forest;
    const editable = (this.host as CollectionHost).beginEdit(this, stored !== null);
    if (stored === null) return;
    this.ownsForest = editable === null;
    if (this.ownsForest) this.work.spend(CLONE_STEPS);
    if (editable !== stored) this.useForest(editable ?? stored.clone());
  }

  /** The hash is signed, because V8 allocates memory for an integer above 2^31. */
  protected hash(bytes: Uint8Array, start: number, end: number): number {
    this.work.spend(stepsForKey(end - start));
    return (this.host as CollectionHost).hash(bytes, start, end) | 0;
  }

  protected shouldPause(): boolean {
    return (this.host as CollectionHost).shouldPause();
  }

  /**
   * Call this before inserting a record of the given length, or replacing the one at `replacedRank` with it. Converts a
   * packed collection to trees if the record doesn't fit.
   */
  protected makeRoom(length: number, replacedRank = -1, countMax = SHORT_PACKED_COUNT_MAX): void {
    if (this.isPacked && !this.records.fitsPacked(length, replacedRank, countMax)) this.unpack();
  }

  /** Converts a packed collection to trees. */
  unpack(): void {
    const { records } = this;
    const { count } = records;
    this.beforeEdit();
    this.createForest();
    for (let rank = 0; rank < count; rank++) {
      const { bytes, start, end } = records.readPacked(rank);
      this.addUnpacked(bytes, start, end);
    }
  }

  /** Adds the next record of the packed form to the trees. */
  protected addUnpacked(bytes: Uint8Array, start: number, end: number): void {
    this.records.insert(this.records.count, bytes, start, end);
  }

  /**
   * Removes the records for which `keeps` returns false by copying the remaining records to a new tree. This is faster
   * than removing many records one by one. `keeps` is called in order, with `part` positioned at the record.
   */
  protected *retain(part: Records, keeps: (rank: number) => boolean): Pausable<void> {
    this.beforeEdit();
    const tree = part.tree as Tree;
    const kept = new Tree(tree.isSorted);
    this.unfinished = kept;
    for (let rank = 0; rank < tree.count; rank++) {
      const { bytes, start, end } = part.read(rank);
      if (keeps(rank)) {
        kept.insert(kept.count, bytes, start, end);
        this.work.spend(APPEND_STEPS + stepsForBytes(end - start));
      }
      if (this.shouldPause()) yield;
    }
    this.unfinished = null;
    tree.release();
    tree.copy(kept);
    tree.root = kept.root;
    part.useTree(tree);
  }

  /** Switches to a type that has more trees, in constant time. The stored trees must not have been edited in place. */
  protected extendTo(type: ValueType): void {
    const { forest } = this;
    this.type = type;
    if (forest === null) return;
    (this.host as CollectionHost).beginEdit(this, false);
    this.work.spend(CLONE_STEPS);
    this.useForest(
      new Forest(type.trees.map((isSorted, i) => forest.trees[i]?.clone() ?? new Tree(isSorted))),
    );
    if (this.ownsForest) forest.release();
    this.isChanged = this.isEditable = this.ownsForest = true;
  }

  private createForest(): void {
    this.ownsForest = true;
    this.useForest(new Forest(this.type.trees.map((isSorted) => new Tree(isSorted))));
  }

  private useForest(forest: Forest): void {
    this.forest = forest;
    for (let i = 0; i < forest.trees.length; i++)
      (this.parts[i] ??= new Records(this)).useTree(forest.trees[i] as Tree);
  }
}

/**
 * Lua's table. Traversal visits the array part in order, and then the other keys in the order of their insertion.
 *
 * It has its own hash index instead of a `Map`, because collisions have to be charged to the script's work budget. A
 * script can choose keys that all collide, and V8 neither reports that nor bounds it.
 */
import { BudgetExceededError, type WorkBudget } from '../compute/index.js';
import { LuaObject, SHARED_ID, type LuaValue, type Runtime } from './values.js';

/** Upper estimates of the memory that V8 uses, including spare capacity. */
const TABLE_BYTES = 136;
const PART_BYTES = 160;
const ELEMENT_BYTES = 24;
/** Two slots with 50% spare capacity, and a boxed number in each. */
const ENTRY_BYTES = 56;
/**
 * A script can't pause during a resize, so resizing a huge table would block the node's other work. A table with more
 * elements than this therefore counts as exceeding the memory budget.
 */
export const ELEMENTS_MAX = 4 * 1024 * 1024;
export const ENTRIES_MAX = 2 * 1024 * 1024;
/**
 * Only keys that were chosen to collide fill this many slots in a row. A resize or `unpack` searches many times without
 * a pause, so a longer search counts as exceeding the budget of steps.
 */
const COLLISIONS_MAX = 256;
/** Up to this many entries are searched without an index. */
const UNINDEXED_ENTRIES_MAX = 16;
/** For a key longer than this, each comparison is charged by the byte. */
const SHORT_STRING_BYTES = 32;
/** A script can't pause while a key is being hashed, so the hash covers only the start of a huge key. */
const HASHED_BYTES_MAX = 64 * 1024;

/** The shared placeholder for an empty array part or hash part. Never modified. */
const EMPTY: LuaValue[] = [];

export class LuaTable extends LuaObject {
  metatable: LuaTable | null = null;
  /** Set for the tables that all scripts share. `set` rejects changes. */
  isReadOnly = false;
  /** Lua's `#`: the last position of the array part that isn't nil. */
  length = 0;
  /**
   * The array part: the values at indexes 1, 2 and so on, which may be nil. It never shrinks, so values can be cleared
   * during a traversal.
   */
  array = EMPTY;
  /** The hash part, as alternating keys and values. A removed key stays, with a nil value, until the next rebuild. */
  entries = EMPTY;
  /**
   * Slots 0 to `mask` form an open-addressing index that is at most half full. Each slot holds 1 + the position of a
   * key in `entries`, or 0 if it is empty. The rest of this array holds each entry's hash.
   */
  private slots: Int32Array | null = null;
  private mask = 0;

  /** Call `newTable` instead, which charges the budget for the table. */
  constructor(id = SHARED_ID) {
    super(id);
  }

  get type(): 'table' {
    return 'table';
  }

  get memoryBytes(): number {
    const { array, entries, slots } = this;
    return (
      TABLE_BYTES +
      (array === EMPTY ? 0 : PART_BYTES + ELEMENT_BYTES * array.length) +
      (entries === EMPTY ? 0 : PART_BYTES + (ENTRY_BYTES * entries.length) / 2) +
      (slots === null ? 0 : PART_BYTES + slots.byteLength)
    );
  }

  /** Lua's `rawget`. */
  get(key: LuaValue, budget: WorkBudget): LuaValue {
    if (typeof key === 'number' && this.isInArray(key)) return this.array[key - 1];
    const at = this.find(key, budget);
    return at < 0 ? undefined : this.entries[at + 1];
  }

  /**
   * Lua's `rawset`.
   * @throws LuaError if the table is read-only, or the key is nil or NaN.
   */
  set(key: LuaValue, value: LuaValue, runtime: Runtime): void {
    if (this.isReadOnly) throw runtime.error('Attempt to modify a readonly table');
    if (key === undefined) throw runtime.error('table index is nil');
    if (key !== key) throw runtime.error('table index is NaN');
    this.put(key, value, runtime.budget);
  }

  /** `set` without its checks, for a table that the caller has created. */
  put(key: LuaValue, value: LuaValue, budget: WorkBudget): void {
    if (typeof key === 'number') {
      if (this.isInArray(key)) return this.replaceElement(key, value, budget);
      if (key === this.array.length + 1 && value !== undefined) return this.push(value, budget);
    }
    const at = this.find(key, budget);
    if (at >= 0) this.entries[at + 1] = value;
    else if (value !== undefined) this.addEntry(key, value, budget);
  }

  /** Extends the array part by one value, which may be nil. */
  push(value: LuaValue, budget: WorkBudget): void {
    this.addElement(value, budget);
    // Keys that were set out of order may now continue the array.
    while (this.entries !== EMPTY) {
      const at = this.find(this.array.length + 1, budget);
      if (at < 0 || this.entries[at + 1] === undefined) return;
      budget.charge(4);
      this.addElement(this.entries[at + 1], budget);
      this.entries[at + 1] = undefined;
    }
  }

  /** The first position at or after `position` that has a value, or -1 if there is none. A traversal starts at 0. */
  nextPosition(position: number, budget: WorkBudget): number {
    const end = this.array.length + this.entries.length / 2;
    let at = position;
    while (at < end && this.valueAt(at) === undefined) at++;
    budget.charge((at - position) >> 1);
    return at < end ? at : -1;
  }

  /** The position of a key, even if its value was just cleared; -1 if the table doesn't have it. */
  positionOf(key: LuaValue, budget: WorkBudget): number {
    if (typeof key === 'number' && this.isInArray(key)) return key - 1;
    const at = this.find(key, budget);
    return at < 0 ? -1 : this.array.length + at / 2;
  }

  keyAt(position: number): LuaValue {
    const { length } = this.array;
    return position < length ? position + 1 : this.entries[2 * (position - length)];
  }

  valueAt(position: number): LuaValue {
    const { length } = this.array;
    return position < length ? this.array[position] : this.entries[2 * (position - length) + 1];
  }

  private isInArray(key: number): boolean {
    return (key | 0) === key && key > 0 && key <= this.array.length;
  }

  private replaceElement(key: number, value: LuaValue, budget: WorkBudget): void {
    const { array } = this;
    array[key - 1] = value;
    if (value !== undefined) {
      if (key > this.length) this.length = key;
    } else if (key === this.length) {
      while (this.length > 0 && array[this.length - 1] === undefined) this.length--;
      budget.charge((key - this.length) >> 1);
    }
  }

  private addElement(value: LuaValue, budget: WorkBudget): void {
    if (this.array === EMPTY) {
      budget.allocate(PART_BYTES);
      this.array = [];
    }
    if (this.array.length >= ELEMENTS_MAX) throw new BudgetExceededError('size');
    budget.allocate(ELEMENT_BYTES);
    this.array.push(value);
    if (value !== undefined) this.length = this.array.length;
  }

  /** The position of the key in `entries`, or -1. */
  private find(key: LuaValue, budget: WorkBudget): number {
    const { entries, slots } = this;
    const isLong = typeof key === 'string' && key.length > SHORT_STRING_BYTES;
    if (slots === null) {
      if (isLong) budget.chargeBytes((key.length * entries.length) / 2);
      else if (typeof key === 'string') budget.charge(((key.length + 8) * entries.length) >> 6);
      for (let at = 0; at < entries.length; at += 2) if (entries[at] === key) return at;
      return -1;
    }
    const { mask } = this;
    const hash = hashOf(key, budget);
    for (let slot = hash & mask, collisions = 0; ; slot = (slot + 1) & mask) {
      const at = (slots[slot] as number) - 1;
      if (at < 0) return -1;
      if (slots[mask + 1 + at / 2] === hash) {
        if (isLong) budget.chargeBytes(key.length);
        if (entries[at] === key) return at;
      }
      chargeCollision(budget, 2, ++collisions);
    }
  }

  private addEntry(key: LuaValue, value: LuaValue, budget: WorkBudget): void {
    if (this.entries === EMPTY) {
      budget.allocate(PART_BYTES);
      this.entries = [];
    }
    budget.allocate(ENTRY_BYTES);
    const capacity = this.slots === null ? UNINDEXED_ENTRIES_MAX : (this.mask + 1) / 2;
    if (this.entries.length / 2 === capacity) this.rebuild(budget);
    this.entries.push(key, value);
    if (this.slots !== null)
      this.addToIndex(this.slots, this.entries.length - 2, hashOf(key, budget), budget);
  }

  /** Drops removed keys, and builds an index with capacity for at least 50% more keys. */
  private rebuild(budget: WorkBudget): void {
    const { entries, slots: oldSlots } = this;
    const oldHashes = this.mask + 1;
    budget.charge(2 * entries.length);
    let count = 0;
    for (let at = 1; at < entries.length; at += 2) if (entries[at] !== undefined) count++;
    let slotCount = 4 * UNINDEXED_ENTRIES_MAX;
    while (slotCount < 3 * count) slotCount *= 2;
    if (slotCount > 2 * ENTRIES_MAX) throw new BudgetExceededError('size');
    budget.allocate(PART_BYTES + 6 * slotCount);
    const slots = (this.slots = new Int32Array(1.5 * slotCount));
    this.mask = slotCount - 1;
    let kept = 0;
    for (let at = 0; at < entries.length; at += 2) {
      if (entries[at + 1] === undefined) continue;
      const hash = oldSlots === null ? hashOf(entries[at], budget) : (oldSlots[oldHashes + at / 2] as number);
      this.addToIndex(slots, kept, hash, budget);
      entries[kept++] = entries[at];
      entries[kept++] = entries[at + 1];
    }
    entries.length = kept;
  }

  private addToIndex(slots: Int32Array, at: number, hash: number, budget: WorkBudget): void {
    const { mask } = this;
    let slot = hash & mask;
    for (let collisions = 0; slots[slot] !== 0; slot = (slot + 1) & mask)
      chargeCollision(budget, 1, ++collisions);
    slots[slot] = at + 1;
    slots[mask + 1 + at / 2] = hash;
  }
}

/** An empty table, charged to the script's budget. */
export function newTable(runtime: Runtime): LuaTable {
  runtime.budget.allocate(TABLE_BYTES);
  return new LuaTable(runtime.newId());
}

function chargeCollision(budget: WorkBudget, steps: number, collisions: number): void {
  if (collisions > COLLISIONS_MAX) throw new BudgetExceededError('steps');
  budget.charge(steps);
}

const numberBits = new DataView(new ArrayBuffer(8));

function hashOf(key: LuaValue, budget: WorkBudget): number {
  let hash = 0;
  if (typeof key === 'string') {
    const end = Math.min(key.length, HASHED_BYTES_MAX);
    budget.charge(end >> 2);
    hash = key.length;
    for (let i = 0; i < end; i++) hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193) + 1;
  } else if (typeof key === 'object') {
    hash = key.id;
  } else if (typeof key === 'number' && key === key) {
    // NaN is excluded because its bits differ between CPUs. Adding 0 turns -0 into 0, so that both get the same hash.
    numberBits.setFloat64(0, key + 0);
    hash = numberBits.getInt32(0) ^ Math.imul(numberBits.getInt32(4), 0x9e3779b1);
  }
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}

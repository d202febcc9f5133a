/** The `cmsgpack` library: MessagePack without the binary and extension types, as in Redis. */
import type { WorkBudget } from '../../compute/index.js';
import { INT64_LIMIT, packFloat, packInteger, unpackFloat, unpackInteger } from '../codecs/binary-numbers.js';
import { runJob, SETUP_STEPS, TABLE_STEPS, type FunctionJob } from '../codecs/job.js';
import { TableWalk } from '../codecs/table-walk.js';
import { StringBuilder, substring } from '../strings.js';
import { LuaTable, newTable } from '../table.js';
import { DepthCost, type LuaValue, type Results, type Runtime, type Task } from '../values.js';
import { checkInteger, checkString, defineLibrary, RESULTS_MAX } from '../library.js';

/** A table that is nested more deeply is packed as nil. This also stops infinite recursion on cyclic tables. */
const NESTING_MAX = 16;
const VALUE_STEPS = 3;
/** The steps charged to the request's work budget for each byte of a number or a length. */
const NUMBER_BYTE_STEPS = 2;

/**
 * A value's first byte. The `fix` types embed a small number in that byte. The widths of a type have consecutive codes:
 * for example, `uint8` is followed by uint16, uint32 and uint64.
 */
const Type = {
  fixMap: 0x80,
  fixArray: 0x90,
  fixString: 0xa0,
  nil: 0xc0,
  false: 0xc2,
  true: 0xc3,
  float32: 0xca,
  float64: 0xcb,
  uint8: 0xcc,
  int8: 0xd0,
  int64: 0xd3,
  string8: 0xd9,
  array16: 0xdc,
  map16: 0xde,
  negativeFixInt: 0xe0,
} as const;

export class Packer implements FunctionJob {
  private readonly budget: WorkBudget;
  private readonly out: StringBuilder;
  private packedCount = 0;
  private walk: TableWalk | null = null;

  constructor(
    private readonly runtime: Runtime,
    private readonly values: readonly LuaValue[],
  ) {
    this.budget = runtime.budget;
    this.budget.charge(SETUP_STEPS);
    this.out = new StringBuilder(this.budget);
  }

  advance(): boolean {
    const { walk } = this;
    if (walk === null) {
      if (this.packedCount === this.values.length) return true;
      this.writeValue(this.values[this.packedCount++]);
    } else if (walk.order === null) {
      if (walk.measure()) this.beginTable(walk);
    } else if (walk.isDone) {
      this.runtime.leave(DepthCost.data);
      this.walk = walk.parent;
    } else {
      this.writeValue(walk.next());
    }
    return false;
  }

  results(): string {
    return this.out.finish();
  }

  private writeValue(value: LuaValue): void {
    this.budget.charge(VALUE_STEPS);
    if (typeof value === 'string') {
      if (value.length < 32) this.writeByte(Type.fixString + value.length);
      else this.writeSized(Type.string8, 1, value.length);
      this.out.add(value);
    } else if (typeof value === 'number') {
      this.writeNumber(value);
    } else if (typeof value === 'boolean') {
      this.writeByte(value ? Type.true : Type.false);
    } else if (value instanceof LuaTable && (this.walk?.depth ?? 0) < NESTING_MAX) {
      this.runtime.enter(DepthCost.data);
      this.walk = new TableWalk(value, this.walk, this.budget);
    } else {
      this.writeByte(Type.nil);
    }
  }

  /** A table is an array if its keys are 1 to n. */
  private beginTable(walk: TableWalk): void {
    const count = walk.keyCount;
    const isArray = walk.highestIndex === count;
    walk.begin(isArray ? 'list' : 'pairs', count);
    if (count < 16) this.writeByte((isArray ? Type.fixArray : Type.fixMap) + count);
    else this.writeSized(isArray ? Type.array16 : Type.map16, 2, count);
  }

  private writeNumber(number: number): void {
    if (!Number.isInteger(number) || number < -INT64_LIMIT || number >= INT64_LIMIT) {
      const size = Math.fround(number) === number ? 4 : 8;
      this.budget.charge(NUMBER_BYTE_STEPS * size);
      this.writeByte(size === 4 ? Type.float32 : Type.float64);
      this.out.add(packFloat(number, size, 'big'));
    } else if (number >= -32 && number < 128) {
      this.writeByte(number & 0xff);
    } else {
      this.writeSized(number < 0 ? Type.int8 : Type.uint8, 1, number);
    }
  }

  /**
   * Writes an integer using the smallest type that can hold it, starting with `firstType`, which has `firstSize` bytes.
   */
  private writeSized(firstType: number, firstSize: 1 | 2, integer: number): void {
    const magnitude = integer < 0 ? -2 * integer - 1 : integer;
    let type = firstType;
    let size: number = firstSize;
    for (let limit = 1 << (8 * size); size < 8 && magnitude >= limit; limit *= limit) {
      type++;
      size *= 2;
    }
    this.budget.charge(NUMBER_BYTE_STEPS * size);
    this.writeByte(type);
    this.out.add(packInteger(integer, size, 'big'));
  }

  private writeByte(byte: number): void {
    this.out.add(String.fromCharCode(byte));
  }
}

/** An array or a map that is still being read. */
interface Container {
  readonly table: LuaTable;
  readonly isMap: boolean;
  readonly parent: Container | null;
  /** The number of elements left to read. Keys and values count separately. */
  remaining: number;
  key: LuaValue;
}

export class Unpacker implements FunctionJob {
  private readonly values: LuaValue[] = [];
  private open: Container | null = null;

  /**
   * @param limit The maximum number of values to read. If the limit is finite, the results start with the offset of the
   * first unread byte, or -1 if all input was read.
   */
  constructor(
    private readonly runtime: Runtime,
    private readonly text: string,
    private at: number,
    private readonly limit: number,
  ) {
    runtime.budget.charge(SETUP_STEPS);
  }

  advance(): boolean {
    if (this.open === null) {
      if (this.at === this.text.length || this.values.length === this.limit) return true;
      if (this.values.length === RESULTS_MAX) {
        throw this.runtime.error(
          'stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)',
        );
      }
    }
    this.runtime.budget.charge(VALUE_STEPS);
    this.readValue(this.text.charCodeAt(this.skip(1)));
    return false;
  }

  results(): Results {
    if (this.limit !== Infinity) this.values.unshift(this.at === this.text.length ? -1 : this.at);
    return this.values;
  }

  private readValue(type: number): void {
    if (type < Type.fixMap) this.add(type);
    else if (type < Type.fixArray) this.openContainer(true, type - Type.fixMap);
    else if (type < Type.fixString) this.openContainer(false, type - Type.fixArray);
    else if (type < Type.nil) this.readString(type - Type.fixString);
    else if (type >= Type.negativeFixInt) this.add(type - 0x100);
    else if (type >= Type.map16) this.openContainer(true, this.readInteger(2 << (type - Type.map16)));
    else if (type >= Type.array16) this.openContainer(false, this.readInteger(2 << (type - Type.array16)));
    else if (type >= Type.string8) this.readString(this.readInteger(1 << (type - Type.string8)));
    else if (type >= Type.int8 && type <= Type.int64)
      this.add(this.readInteger(1 << (type - Type.int8), true));
    else if (type >= Type.uint8 && type < Type.int8) this.add(this.readInteger(1 << (type - Type.uint8)));
    else if (type === Type.float32 || type === Type.float64) this.readFloat(type === Type.float32 ? 4 : 8);
    else if (type === Type.true || type === Type.false) this.add(type === Type.true);
    else if (type === Type.nil) this.add(undefined);
    else throw this.runtime.error('Bad data format in input.');
  }

  /** Returns the position of the bytes that it skipped. */
  private skip(bytes: number): number {
    const { at } = this;
    if (bytes > this.text.length - at) throw this.runtime.error('Missing bytes in input.');
    // `bytes` may be a double, which would give the class a new shape that has no sample (../samples.ts).
    this.at = (at + bytes) | 0;
    return at;
  }

  /** Redis reads 64-bit integers as signed, even if their type is unsigned. */
  private readInteger(size: number, isSigned = size === 8): number {
    this.runtime.budget.charge(VALUE_STEPS + size);
    return unpackInteger(this.text, this.skip(size), size, 'big', isSigned);
  }

  private readFloat(size: 4 | 8): void {
    this.runtime.budget.charge(VALUE_STEPS + size);
    this.add(unpackFloat(this.text, this.skip(size), size, 'big'));
  }

  private readString(length: number): void {
    const start = this.skip(length);
    this.add(substring(this.text, start, this.at, this.runtime.budget));
  }

  private openContainer(isMap: boolean, count: number): void {
    this.runtime.budget.charge(TABLE_STEPS);
    const table = newTable(this.runtime);
    if (count === 0) return this.add(table);
    this.runtime.enter(DepthCost.data);
    this.open = { table, isMap, parent: this.open, remaining: isMap ? 2 * count : count, key: undefined };
  }

  /** Adds a complete value to the open containers, and closes those that it fills. */
  private add(element: LuaValue): void {
    const { runtime } = this;
    let value = element;
    for (let { open } = this; open !== null; open = this.open = open.parent) {
      if (!open.isMap) open.table.push(value, runtime.budget);
      else if (open.remaining % 2 === 0) open.key = value;
      else open.table.set(open.key, value, runtime);
      if (--open.remaining > 0) return;
      runtime.leave(DepthCost.data);
      value = open.table;
    }
    this.values.push(value);
  }
}

function pack(runtime: Runtime, args: LuaValue[]): Results | Task {
  if (args.length === 0) throw runtime.error("bad argument #0 to 'pack' (MessagePack pack needs input.)");
  return runJob(new Packer(runtime, args), runtime.budget);
}

/** If both `limit` and `offset` are 0, it reads all values. */
function unpack(runtime: Runtime, text: string, limit: number, offset: number): Results | Task {
  if (limit < 0 || offset < 0)
    throw runtime.error(`Invalid request to unpack with offset of ${offset} and limit of ${limit}.`);
  if (offset > text.length)
    throw runtime.error(`Start offset ${offset} greater than input length ${text.length}.`);
  const unpacker = new Unpacker(runtime, text, offset, limit === 0 && offset === 0 ? Infinity : limit);
  return runJob(unpacker, runtime.budget);
}

export const CMSGPACK_LIBRARY = defineLibrary({
  pack,
  unpack: (runtime, args) => unpack(runtime, checkString(runtime, args, 0), 0, 0),
  unpack_one: (runtime, args) => {
    const offset = checkInteger(runtime, args, 1, 0);
    return unpack(runtime, checkString(runtime, args, 0), 1, offset);
  },
  unpack_limit: (runtime, args) => {
    const limit = checkInteger(runtime, args, 1);
    const offset = checkInteger(runtime, args, 2, 0);
    return unpack(runtime, checkString(runtime, args, 0), limit, offset);
  },
  _NAME: 'cmsgpack',
  _VERSION: 'lua-cmsgpack 0.4.0',
  _COPYRIGHT: 'The Quorate authors',
  _DESCRIPTION: 'MessagePack for Lua',
});

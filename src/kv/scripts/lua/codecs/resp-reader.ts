/** Converts a script's keys and arguments, and the replies to the commands it calls, from bytes to Lua values. */
import { EMPTY_BYTES, readU32 } from '../../../../base/index.js';
import type { Pausable, WorkBudget } from '../../../work-budget.js';
import type { ScriptInput } from '../host.js';
import { stringToNumber } from '../numbers.js';
import { allocateString, stringFromBytes } from '../strings.js';
import { newTable, type LuaTable } from '../table.js';
import { DepthCost, type LuaValue, type Runtime } from '../values.js';
import { PIECE_BYTES, TABLE_STEPS } from './job.js';
import { CR, FORMAT_BYTES, RespType } from './resp-types.js';

const ELEMENT_STEPS = 3;
const STRING_STEPS = 8;
const DIGIT_0 = 48;
const MINUS = 45;
const TRUE = 116; // t
/** Integers with up to this many digits are exact in a double. */
const EXACT_DIGITS_MAX = 15;

/** Builds the `KEYS` and `ARGV` tables. */
export function* readArguments(
  runtime: Runtime,
  { bytes, argumentsStart }: ScriptInput,
): Pausable<[keys: LuaTable, argv: LuaTable]> {
  const { budget } = runtime;
  const keys = newTable(runtime);
  const argv = newTable(runtime);
  const keyCount = readU32(bytes, argumentsStart);
  const count = keyCount + readU32(bytes, argumentsStart + 4);
  for (let i = 0, at = argumentsStart + 8; i < count; i++) {
    const end = at + 4 + readU32(bytes, at);
    at += 4;
    allocateString(budget, end - at);
    let text = '';
    do {
      if (budget.shouldPause) yield;
      const pieceEnd = Math.min(end, at + PIECE_BYTES);
      text += readPiece(bytes, at, pieceEnd, budget);
      at = pieceEnd;
    } while (at < end);
    (i < keyCount ? keys : argv).push(text, budget);
  }
  return [keys, argv];
}

/** A table with one field, such as `{ok = 'OK'}`. */
export function tableWith(runtime: Runtime, field: string, value: LuaValue): LuaTable {
  runtime.budget.charge(TABLE_STEPS);
  const table = newTable(runtime);
  table.put(field, value, runtime.budget);
  return table;
}

/** An array, a map or a set that is still being read. */
interface Aggregate {
  readonly type: number;
  readonly table: LuaTable;
  readonly parent: Aggregate | null;
  /** The number of elements left to read. Keys and values count separately. */
  remaining: number;
  key: LuaValue;
}

/** Reads one well-formed reply in RESP2 or RESP3. The reader can be reused for the next reply. */
export class RespReader {
  private bytes: Uint8Array = EMPTY_BYTES;
  private at = 0;
  private value: LuaValue;
  private open: Aggregate | null = null;
  /** The part of a bulk or verbatim string that was read so far. */
  private text = '';
  /** The end position of that string, or -1 if no string is being read. */
  private textEnd = -1;
  private isVerbatim = false;

  begin(bytes: Uint8Array): void {
    this.bytes = bytes;
    this.at = 0;
  }

  /** The converted reply, once `advance` has returned true. */
  take(): LuaValue {
    const { value } = this;
    this.value = undefined;
    this.bytes = EMPTY_BYTES;
    return value;
  }

  /** Reads an element, or a piece of a string. Returns true at the end of the reply. */
  advance(runtime: Runtime): boolean {
    if (this.textEnd >= 0) return this.continueString(runtime);
    const { bytes } = this;
    const { budget } = runtime;
    const type = bytes[this.at] as number;
    const start = this.at + 1;
    let end = start;
    while (end < bytes.length && bytes[end] !== CR) end++;
    this.at = end + 2;
    budget.charge(ELEMENT_STEPS);
    switch (type) {
      case RespType.integer:
        return this.add(runtime, readInteger(bytes, start, end, budget));
      case RespType.bulk:
      case RespType.verbatim:
        return this.beginString(runtime, type, readInteger(bytes, start, end, budget));
      case RespType.array:
      case RespType.map:
      case RespType.set:
        return this.beginAggregate(runtime, type, readInteger(bytes, start, end, budget));
      case RespType.status:
        return this.add(runtime, tableWith(runtime, 'ok', readLine(bytes, start, end, budget)));
      case RespType.error:
        return this.add(runtime, tableWith(runtime, 'err', readLine(bytes, start, end, budget)));
      case RespType.bigNumber:
        return this.add(runtime, tableWith(runtime, 'big_number', readLine(bytes, start, end, budget)));
      case RespType.double: {
        const number = stringToNumber(readLine(bytes, start, end, budget), budget);
        return this.add(runtime, tableWith(runtime, 'double', number ?? NaN));
      }
      case RespType.boolean:
        return this.add(runtime, bytes[start] === TRUE);
      default:
        return this.add(runtime, undefined);
    }
  }

  private beginString(runtime: Runtime, type: number, length: number): boolean {
    if (length < 0) return this.add(runtime, false);
    allocateString(runtime.budget, length);
    this.textEnd = this.at + length;
    this.isVerbatim = type === RespType.verbatim;
    return this.continueString(runtime);
  }

  private continueString(runtime: Runtime): boolean {
    const end = Math.min(this.textEnd, this.at + PIECE_BYTES);
    const text = this.text + readPiece(this.bytes, this.at, end, runtime.budget);
    if (end < this.textEnd) {
      this.text = text;
      this.at = end;
      return false;
    }
    this.text = '';
    this.textEnd = -1;
    this.at = end + 2;
    if (!this.isVerbatim) return this.add(runtime, text);
    const fields = tableWith(runtime, 'format', text.slice(0, FORMAT_BYTES));
    fields.put('string', text.slice(FORMAT_BYTES + 1), runtime.budget);
    return this.add(runtime, tableWith(runtime, 'verbatim_string', fields));
  }

  private beginAggregate(runtime: Runtime, type: number, count: number): boolean {
    if (count < 0) return this.add(runtime, false);
    runtime.budget.charge(TABLE_STEPS);
    const table = newTable(runtime);
    if (count === 0) return this.add(runtime, wrapAggregate(runtime, type, table));
    runtime.enter(DepthCost.data);
    const remaining = type === RespType.map ? 2 * count : count;
    this.open = { type, table, parent: this.open, remaining, key: undefined };
    return false;
  }

  /** Adds a value to the innermost open aggregate. An aggregate that is then full is added to its parent in turn. */
  private add(runtime: Runtime, element: LuaValue): boolean {
    let value = element;
    for (let { open } = this; open !== null; open = this.open = open.parent) {
      if (open.type === RespType.array) open.table.push(value, runtime.budget);
      else if (open.type === RespType.set) open.table.set(value, true, runtime);
      else if (open.remaining % 2 === 0) open.key = value;
      else open.table.set(open.key, value, runtime);
      if (--open.remaining > 0) return false;
      runtime.leave(DepthCost.data);
      value = wrapAggregate(runtime, open.type, open.table);
    }
    this.value = value;
    return true;
  }
}

function wrapAggregate(runtime: Runtime, type: number, table: LuaTable): LuaTable {
  return type === RespType.array ? table : tableWith(runtime, type === RespType.map ? 'map' : 'set', table);
}

function readInteger(bytes: Uint8Array, start: number, end: number, budget: WorkBudget): number {
  if (end - start > EXACT_DIGITS_MAX) return Number(readPiece(bytes, start, end, budget));
  const isNegative = bytes[start] === MINUS;
  let number = 0;
  for (let at = isNegative ? start + 1 : start; at < end; at++)
    number = 10 * number + (bytes[at] as number) - DIGIT_0;
  return isNegative ? -number : number;
}

function readLine(bytes: Uint8Array, start: number, end: number, budget: WorkBudget): string {
  allocateString(budget, end - start);
  return readPiece(bytes, start, end, budget);
}

function readPiece(bytes: Uint8Array, start: number, end: number, budget: WorkBudget): string {
  budget.charge(STRING_STEPS + ((end - start) >> 1));
  return stringFromBytes(bytes, start, end);
}

/** Converts a script's keys and arguments, and the results of the commands it calls, from bytes to Lua values. */
import {
  decodeLatin1,
  ByteReader,
  EMPTY_BYTES,
  readU32,
  type ByteWriter,
} from '../../../foundation/base/index.js';
import {
  hasNestedPairs,
  KvError,
  kvErrorText,
  oneLine,
  readErrorText,
  resultsIn,
  Tag,
  type RespVersion,
} from '../../protocol/index.js';
import type { Pausable, WorkBudget } from '../../compute/index.js';
import type { ScriptInput } from '../host.js';
import { stringToNumber } from '../numbers.js';
import { allocateString } from '../strings.js';
import { newTable, type LuaTable } from '../table.js';
import type { LuaValue, Runtime } from '../values.js';
import { PIECE_BYTES, TABLE_STEPS, type FunctionJob } from './job.js';

const ELEMENT_STEPS = 3;
const STRING_STEPS = 8;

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

/** A collection that is still being read. */
interface OpenCollection {
  /** How Lua sees it. `pairs` is an array of arrays of two. */
  readonly shape: 'array' | 'pairs' | 'map' | 'set';
  readonly table: LuaTable;
  readonly parent: OpenCollection | null;
  /** The number of elements left to read. A map's keys and values count separately. */
  remaining: number;
  key: LuaValue;
}

/**
 * Converts one result (shard/protocol/result.ts) after another to the value that a script gets for that reply in Redis.
 */
export class ResultReader implements FunctionJob {
  /** Set by `redis.setresp`. */
  version: RespVersion = 2;
  private readonly reader = new ByteReader(EMPTY_BYTES);
  private value: LuaValue = undefined;
  private open: OpenCollection | null = null;
  /** The part of a long string that was read so far, and the number of its remaining bytes. */
  private text = '';
  private textBytesLeft = 0;

  constructor(private readonly runtime: Runtime) {}

  begin(result: ByteWriter): void {
    this.reader.reset(result.buffer, 0, result.length);
    this.open = null;
  }

  /** The converted result, once `advance` has returned true. */
  results(): LuaValue {
    const { value } = this;
    this.value = undefined;
    return value;
  }

  /** Reads an element, or a piece of a string. Returns true at the end of the result. */
  advance(): boolean {
    if (this.textBytesLeft > 0) return this.continueString();
    if (this.open?.shape === 'pairs') this.openCollection('array', 2);
    const { reader } = this;
    const { budget } = this.runtime;
    const tag = reader.u8();
    budget.charge(ELEMENT_STEPS);
    if (tag === Tag.bytes) {
      allocateString(budget, (this.textBytesLeft = reader.u32()));
      return this.continueString();
    }
    return resultsIn(tag) === 0 ? this.add(this.readScalar(tag)) : this.beginCollection(tag, reader.u32());
  }

  private readScalar(tag: number): LuaValue {
    const { reader, runtime, version } = this;
    switch (tag) {
      case Tag.int: {
        const value = reader.safeI64();
        return typeof value === 'number' ? value : Number(value);
      }
      case Tag.ok:
        return tableWith(runtime, 'ok', 'OK');
      case Tag.text:
        return tableWith(runtime, 'ok', this.readShortString(reader.u8()));
      case Tag.double: {
        const text = this.readShortString(reader.u8());
        return version === 2
          ? text
          : tableWith(runtime, 'double', stringToNumber(text, runtime.budget) ?? NaN);
      }
      case Tag.verbatim: {
        const text = this.readShortString(reader.u16());
        if (version === 2) return text;
        const fields = tableWith(runtime, 'format', 'txt');
        fields.put('string', text, runtime.budget);
        return tableWith(runtime, 'verbatim_string', fields);
      }
      case Tag.error: {
        const error = reader.u8();
        const text = oneLine(error === KvError.other ? readErrorText(reader) : kvErrorText(error, ''));
        allocateString(runtime.budget, text.length);
        runtime.budget.charge(STRING_STEPS + text.length);
        return tableWith(runtime, 'err', text);
      }
      default:
        // Either kind of null.
        return version === 2 ? false : undefined;
    }
  }

  private readShortString(length: number): string {
    allocateString(this.runtime.budget, length);
    return this.readText(length);
  }

  private readText(length: number): string {
    const { reader } = this;
    reader.skip(length);
    return readPiece(reader.buffer, reader.position - length, reader.position, this.runtime.budget);
  }

  private continueString(): boolean {
    const length = Math.min(this.textBytesLeft, PIECE_BYTES);
    const piece = this.readText(length);
    const text = this.text.length === 0 ? piece : this.text + piece;
    this.textBytesLeft -= length;
    this.text = this.textBytesLeft > 0 ? text : '';
    return this.textBytesLeft === 0 && this.add(text);
  }

  private beginCollection(tag: number, count: number): boolean {
    if (hasNestedPairs(tag, this.version)) return this.openCollection('pairs', count);
    const shape = this.version === 2 || tag === Tag.array ? 'array' : tag === Tag.set ? 'set' : 'map';
    return this.openCollection(shape, count * resultsIn(tag));
  }

  private openCollection(shape: OpenCollection['shape'], remaining: number): boolean {
    this.runtime.budget.charge(TABLE_STEPS);
    const open = { shape, table: newTable(this.runtime), parent: this.open, remaining, key: undefined };
    if (remaining === 0) return this.add(this.finish(open));
    this.open = open;
    return false;
  }

  /** Adds a value to the innermost open collection. A collection that is then full is added to its parent in turn. */
  private add(element: LuaValue): boolean {
    const { runtime } = this;
    let value = element;
    for (let { open } = this; open !== null; open = this.open = open.parent) {
      if (open.shape === 'set') open.table.set(value, true, runtime);
      else if (open.shape !== 'map') open.table.push(value, runtime.budget);
      else if (open.remaining % 2 === 0) open.key = value;
      else open.table.set(open.key, value, runtime);
      if (--open.remaining > 0) return false;
      value = this.finish(open);
    }
    this.value = value;
    return true;
  }

  private finish({ shape, table }: OpenCollection): LuaTable {
    return shape === 'map' || shape === 'set' ? tableWith(this.runtime, shape, table) : table;
  }
}

function readPiece(bytes: Uint8Array, start: number, end: number, budget: WorkBudget): string {
  budget.charge(STRING_STEPS + ((end - start) >> 1));
  return decodeLatin1(bytes, start, end);
}

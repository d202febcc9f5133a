/** Converts a script's return value or error to a RESP3 reply, following Redis' rules. */
import type { ByteWriter } from '../../../foundation/base/index.js';
import { formatDouble, type WorkBudget } from '../../compute/index.js';
import { numberToString } from '../numbers.js';
import { writeString } from '../strings.js';
import { LuaTable } from '../table.js';
import { typeName, type LuaValue, type Runtime } from '../values.js';
import { INT64_LIMIT } from './binary-numbers.js';
import { chargeScan, PIECE_BYTES, type Job } from './job.js';
import { CR, FORMAT_BYTES, LF, RespType } from './resp-types.js';
import { TableWalk } from './table-walk.js';

/** As in Redis, a table that is nested too deeply is replaced with an error. The rest of the reply is kept. */
export const REPLY_DEPTH_MAX = 1000;
const TOO_DEEP = 'reached lua stack limit';
/** Longer error messages are truncated. */
export const ERROR_BYTES_MAX = 64 * 1024;

const ELEMENT_STEPS = 6;
/** The cost of looking up the fields that give a table a special meaning. */
const LOOKUP_STEPS = 8;
/** The cost of formatting an integer that has more than 32 bits. */
const LARGE_INTEGER_STEPS = 25;
const DOUBLE_STEPS = 100;
/**
 * The cost of an element whose type doesn't exist in RESP2. The RESP listener may have to convert the element for a
 * RESP2 client, and can't pause while doing so.
 */
const RESP3_TYPE_STEPS = 50;
const SPACE = 32;
const DIGIT_0 = 48;

/** Formats a number as Redis does when it passes numbers to commands and clients. */
export function doubleToString(number: number, budget: WorkBudget): string {
  budget.charge(
    (number | 0) === number ? 4 : Number.isSafeInteger(number) ? LARGE_INTEGER_STEPS : DOUBLE_STEPS,
  );
  return formatDouble(number);
}

/** Truncates an error message. As in Redis, a zero byte ends the message. */
export function truncateError(message: string): string {
  return beforeZeroByte(message.slice(0, ERROR_BYTES_MAX));
}

export function trimLineBreaksAtEnd(text: string): string {
  let end = text.length;
  while (end > 0 && isLineBreak(text.charCodeAt(end - 1))) end--;
  return text.slice(0, end);
}

export function isLineBreak(byte: number): boolean {
  return byte === CR || byte === LF;
}

/** Appends the reply for a script that failed with `error` on the given line. */
export function writeErrorReply(
  runtime: Runtime,
  error: LuaValue,
  name: string,
  chunkName: string,
  line: number,
  out: ByteWriter,
): void {
  const message = truncateError(describeError(error, runtime.budget));
  const text = `${message} script: ${name}, on @${chunkName}:${line}.`;
  out.u8(RespType.error);
  writeInLine(out, text, 0, text.length);
  endLine(out);
}

export function describeError(error: LuaValue, budget: WorkBudget): string {
  const isTable = error instanceof LuaTable;
  const value = isTable ? error.get('err', budget) : error;
  const prefix = isTable ? '' : 'ERR ';
  if (typeof value === 'string') return prefix + value.slice(0, ERROR_BYTES_MAX);
  if (typeof value === 'number') return prefix + numberToString(value, budget);
  if (isTable) return 'ERR unknown error';
  return prefix + (typeof value === 'boolean' ? String(value) : typeName(value));
}

/** Appends one value. The request's memory budget bounds the size of the reply. */
export class RespWriter implements Job {
  private isStarted = false;
  private walk: TableWalk | null = null;
  /** The header type (map or set) to write once `walk` has counted its table's keys. */
  private walkType: number = RespType.map;
  /** The string being written, or null. `textAt` is the position reached so far. */
  private text: string | null = null;
  private textAt = 0;
  private isInLine = false;

  /** @param version Set by `redis.setresp`. It only affects booleans. */
  constructor(
    private readonly root: LuaValue,
    private readonly version: 2 | 3,
    private readonly out: ByteWriter,
    private readonly budget: WorkBudget,
    private readonly host: Runtime['host'],
  ) {}

  advance(): boolean {
    const { walk, out } = this;
    const before = out.length;
    if (this.text !== null) {
      this.continueText(this.text);
    } else if (!this.isStarted) {
      this.isStarted = true;
      this.writeValue(this.root);
    } else if (walk === null) {
      return true;
    } else if (walk.order === null) {
      if (!walk.measure()) return false;
      walk.begin(this.walkType === RespType.map ? 'pairs' : 'keys', walk.keyCount);
      writeHeader(out, this.walkType, walk.keyCount);
    } else if (walk.isDone) {
      this.walk = walk.parent;
    } else {
      this.writeValue(walk.next());
    }
    // The buffer doubles when it is full, so it can take twice the memory of its content.
    this.budget.allocate(2 * (out.length - before));
    return false;
  }

  private writeValue(value: LuaValue): void {
    const { out } = this;
    this.budget.charge(ELEMENT_STEPS);
    if (typeof value === 'string') {
      writeHeader(out, RespType.bulk, value.length);
      this.beginText(value, false);
    } else if (typeof value === 'number') {
      this.writeInteger(Math.trunc(value));
    } else if (value instanceof LuaTable) {
      this.writeTable(value);
    } else if (typeof value === 'boolean' && this.version === 3) {
      this.budget.charge(RESP3_TYPE_STEPS);
      this.writeLine(RespType.boolean, value ? 't' : 'f');
    } else if (value === true) {
      writeHeader(out, RespType.integer, 1);
    } else {
      this.budget.charge(RESP3_TYPE_STEPS);
      out.u8(RespType.null);
      endLine(out);
    }
  }

  private writeInteger(integer: number): void {
    if (integer >= 0 && integer === (integer | 0))
      return writeHeader(this.out, RespType.integer, integer | 0);
    this.budget.charge(LARGE_INTEGER_STEPS);
    // Out-of-range values, including NaN, become the lowest integer, as they do in Redis on x86-64.
    const fitting = Math.abs(integer) < INT64_LIMIT ? integer : -INT64_LIMIT;
    this.writeLine(RespType.integer, String(Number.isSafeInteger(fitting) ? fitting : BigInt(fitting)));
  }

  private writeTable(table: LuaTable): void {
    const { budget } = this;
    budget.charge(LOOKUP_STEPS);
    if (this.walk?.depth === REPLY_DEPTH_MAX) {
      this.host.onLimit(TOO_DEEP);
      return this.writeLine(RespType.error, `ERR ${TOO_DEEP}`);
    }
    if (table.entries.length > 0 && this.writeSpecialTable(table)) return budget.charge(RESP3_TYPE_STEPS);
    const { array } = table;
    let length = 0;
    while (length < array.length && array[length] !== undefined) length++;
    chargeScan(budget, length);
    writeHeader(this.out, RespType.array, length);
    this.walk = new TableWalk(table, this.walk, budget);
    this.walk.begin('list', length);
  }

  /** Handles tables such as `{ok = …}` and `{map = …}`. Returns false for any other table. */
  private writeSpecialTable(table: LuaTable): boolean {
    const { budget } = this;
    let field: LuaValue;
    if (typeof (field = table.get('err', budget)) === 'string') {
      const message = truncateError(field);
      chargeScan(budget, message.length);
      this.writeLine(RespType.error, trimLineBreaksAtEnd(message));
    } else if (typeof (field = table.get('ok', budget)) === 'string') {
      budget.chargeBytes(field.length);
      this.writeLine(RespType.status, beforeZeroByte(field));
    } else if (typeof (field = table.get('double', budget)) === 'number') {
      this.writeLine(RespType.double, doubleToString(field, budget));
    } else if (typeof (field = table.get('big_number', budget)) === 'string') {
      this.writeLine(RespType.bigNumber, field);
    } else if (this.writeVerbatim(table.get('verbatim_string', budget))) {
      return true;
    } else if ((field = table.get('map', budget)) instanceof LuaTable) {
      this.walk = new TableWalk(field, this.walk, budget);
      this.walkType = RespType.map;
    } else if ((field = table.get('set', budget)) instanceof LuaTable) {
      this.walk = new TableWalk(field, this.walk, budget);
      this.walkType = RespType.set;
    } else {
      return false;
    }
    return true;
  }

  private writeVerbatim(fields: LuaValue): boolean {
    if (!(fields instanceof LuaTable)) return false;
    const format = fields.get('format', this.budget);
    const text = fields.get('string', this.budget);
    if (typeof format !== 'string' || typeof text !== 'string') return false;
    this.budget.charge(LOOKUP_STEPS);
    const prefix = `${beforeZeroByte(format.slice(0, FORMAT_BYTES)).padEnd(FORMAT_BYTES)}:`;
    writeHeader(this.out, RespType.verbatim, prefix.length + text.length);
    writeInLine(this.out, prefix, 0, prefix.length);
    this.beginText(text, false);
    return true;
  }

  private writeLine(type: number, text: string): void {
    this.out.u8(type);
    this.beginText(text, true);
  }

  private beginText(text: string, isInLine: boolean): void {
    this.out.reserve(text.length + 2);
    this.textAt = 0;
    this.isInLine = isInLine;
    this.continueText(text);
  }

  private continueText(text: string): void {
    const start = this.textAt;
    const end = (this.textAt = Math.min(text.length, start + PIECE_BYTES));
    chargeScan(this.budget, end - start);
    if (this.isInLine) writeInLine(this.out, text, start, end);
    else writeString(this.out, text, start, end);
    this.text = end < text.length ? text : null;
    if (this.text === null) endLine(this.out);
  }
}

function beforeZeroByte(text: string): string {
  const end = text.indexOf('\0');
  return end < 0 ? text : text.slice(0, end);
}

/** Replaces CR and LF with spaces, because a script could otherwise use them to forge replies. */
function writeInLine(out: ByteWriter, text: string, start: number, end: number): void {
  out.reserve(end - start);
  for (let i = start; i < end; i++) {
    const byte = text.charCodeAt(i);
    out.buffer[out.length++] = isLineBreak(byte) ? SPACE : byte;
  }
}

/** Writes a line that consists of a type byte and a number from 0 to 2^31 - 1. */
function writeHeader(out: ByteWriter, type: number, number: number): void {
  let digits = 1;
  for (let rest = number; rest >= 10; rest = (rest / 10) | 0) digits++;
  out.reserve(digits + 3);
  const { buffer, length } = out;
  buffer[length] = type;
  for (let at = length + digits, rest = number; at > length; at--, rest = (rest / 10) | 0)
    buffer[at] = DIGIT_0 + (rest % 10);
  out.length += digits + 1;
  endLine(out);
}

function endLine(out: ByteWriter): void {
  out.u16((CR << 8) | LF);
}

/** `cjson.encode`. */
import type { WorkBudget } from '../../../work/work-budget.js';
import { formatFloat } from '../numbers.js';
import { StringBuilder } from '../strings.js';
import { LuaTable } from '../table.js';
import { DepthCost, NULL_USERDATA, typeName, type LuaError, type LuaValue, type Runtime } from '../values.js';
import { chargeScan, PIECE_BYTES, SETUP_STEPS, type FunctionJob } from './job.js';
import type { JsonSettings } from './json-settings.js';
import { TableWalk } from './table-walk.js';

const VALUE_STEPS = 2;
const SHORT_ESCAPES = {
  '"': '"',
  '\\': '\\',
  '/': '/',
  '\b': 'b',
  '\f': 'f',
  '\n': 'n',
  '\r': 'r',
  '\t': 't',
};

/** The escape sequence of each byte, or '' if it needs none. */
const ESCAPES = Array.from({ length: 256 }, (_, byte) =>
  byte < 0x20 || byte === 0x7f ? `\\u${byte.toString(16).padStart(4, '0')}` : '',
);
for (const [character, letter] of Object.entries(SHORT_ESCAPES))
  ESCAPES[character.charCodeAt(0)] = `\\${letter}`;
const NEEDS_ESCAPE = Uint8Array.from(ESCAPES, (escape) => escape.length);

export class JsonEncoder implements FunctionJob {
  private readonly budget: WorkBudget;
  private readonly out: StringBuilder;
  private isStarted = false;
  private walk: TableWalk | null = null;
  /** A string that is written up to `textAt`, or null. */
  private text: string | null = null;
  private textAt = 0;

  constructor(
    private readonly runtime: Runtime,
    private readonly settings: JsonSettings,
    private readonly root: LuaValue,
  ) {
    this.budget = runtime.budget;
    this.budget.charge(SETUP_STEPS);
    this.out = new StringBuilder(this.budget);
  }

  advance(): boolean {
    const { walk, out } = this;
    if (this.text !== null) {
      this.continueString(this.text);
    } else if (!this.isStarted) {
      this.isStarted = true;
      this.writeValue(this.root);
    } else if (walk === null) {
      return true;
    } else if (walk.order === null) {
      if (walk.measure()) this.beginTable(walk);
    } else if (walk.isDone) {
      out.add(walk.order === 'list' ? ']' : '}');
      this.runtime.leave(DepthCost.data);
      this.walk = walk.parent;
    } else if (walk.order === 'pairs' && walk.visited % 2 === 1) {
      out.add(':');
      this.writeValue(walk.next());
    } else {
      if (walk.visited > 0) out.add(',');
      if (walk.order === 'list') this.writeValue(walk.next());
      else this.writeKey(walk.next());
    }
    return false;
  }

  results(): string {
    return this.out.finish();
  }

  private writeValue(value: LuaValue): void {
    this.budget.charge(VALUE_STEPS);
    if (typeof value === 'string') this.beginString(value);
    else if (typeof value === 'number') this.out.add(this.formatNumber(value));
    else if (typeof value === 'boolean') this.out.add(value ? 'true' : 'false');
    else if (value instanceof LuaTable) this.enterTable(value);
    else if (value === undefined || value === NULL_USERDATA) this.out.add('null');
    else throw this.error(value, 'type not supported');
  }

  private writeKey(key: LuaValue): void {
    if (typeof key === 'string') this.beginString(key);
    else if (typeof key === 'number') this.beginString(this.formatNumber(key));
    else throw this.error(key, 'table key must be a number or string');
  }

  private formatNumber(number: number): string {
    const { encodeInvalidNumbers, numberPrecision } = this.settings;
    if (Number.isFinite(number) || encodeInvalidNumbers === 'on')
      return formatFloat(number, 'g', numberPrecision, this.budget);
    if (encodeInvalidNumbers === 'null') return 'null';
    throw this.error(number, 'must not be NaN or Inf');
  }

  private enterTable(table: LuaTable): void {
    const { depth } = (this.walk = new TableWalk(table, this.walk, this.budget));
    if (depth > this.settings.encodeMaxDepth)
      throw this.runtime.error(`Cannot serialise, excessive nesting (${depth})`);
    this.runtime.enter(DepthCost.data);
  }

  /** A table is an array if all of its keys are positive integers, and not too many are missing. */
  private beginTable(walk: TableWalk): void {
    const { sparseConvert, sparseRatio, sparseSafe } = this.settings;
    const { highestIndex, keyCount } = walk;
    const isSparse = sparseRatio > 0 && highestIndex > sparseSafe && highestIndex > keyCount * sparseRatio;
    if (isSparse && sparseConvert === 'off')
      throw this.runtime.error('Cannot serialise table: excessively sparse array');
    const isArray = highestIndex > 0 && !isSparse;
    if (isArray) walk.begin('list', highestIndex);
    else walk.begin('pairs', keyCount);
    this.out.add(isArray ? '[' : '{');
  }

  private beginString(text: string): void {
    this.out.add('"');
    this.textAt = 0;
    this.continueString(text);
  }

  /** Writes up to the next escape sequence, or one piece. */
  private continueString(text: string): void {
    const { out, textAt: start } = this;
    const pieceEnd = Math.min(text.length, start + PIECE_BYTES);
    let at = start;
    while (at < pieceEnd && NEEDS_ESCAPE[text.charCodeAt(at)] === 0) at++;
    chargeScan(this.budget, at - start);
    if (at > start) out.add(text.slice(start, at));
    if (at < pieceEnd) out.add(ESCAPES[text.charCodeAt(at++)] as string);
    this.textAt = at;
    this.text = at < text.length ? text : null;
    if (this.text === null) out.add('"');
  }

  private error(value: LuaValue, problem: string): LuaError {
    return this.runtime.error(`Cannot serialise ${typeName(value)}: ${problem}`);
  }
}

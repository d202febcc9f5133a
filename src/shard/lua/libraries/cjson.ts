/** The `cjson` library. Unlike in Redis, changes to its settings last for one run only. */
import type { WorkBudget } from '../../compute/index.js';
import {
  chargeScan,
  PIECE_BYTES,
  runJob,
  SETUP_STEPS,
  TABLE_STEPS,
  type FunctionJob,
} from '../codecs/job.js';
import { TableWalk } from '../codecs/table-walk.js';
import { checkInteger, checkString, defineLibrary } from '../library.js';
import { formatFloat, stringToNumber } from '../numbers.js';
import { StringBuilder, substring } from '../strings.js';
import { LuaTable, newTable } from '../table.js';
import {
  DepthCost,
  NativeFunction,
  NULL_USERDATA,
  typeName,
  type LuaError,
  type LuaValue,
  type NativeBody,
  type Results,
  type Runtime,
} from '../values.js';

export type Switch = 'off' | 'on';

const ARRAY_MARK = '__is_cjson_array';
const ARRAY_METATABLE = defineLibrary({ [ARRAY_MARK]: true });

/** The settings of one instance of `cjson`, with their defaults. They last for one run. */
export class JsonSettings {
  /** Whether an excessively sparse array becomes an object instead of an error. */
  sparseConvert: Switch = 'off';
  /**
   * An array is excessively sparse if its highest index is above both `sparseSafe` and `sparseRatio` times its key
   * count.
   */
  sparseRatio = 2;
  sparseSafe = 10;
  encodeMaxDepth = 1000;
  decodeMaxDepth = 1000;
  numberPrecision = 14;
  /** Whether decoded arrays get `ARRAY_METATABLE`, so that an empty one is encoded as an array again. */
  marksArrays: Switch = 'off';
  /** Has no effect. */
  keepBuffer: Switch = 'on';
  /** How to encode NaN and the infinities. */
  encodeInvalidNumbers: Switch | 'null' = 'off';
  /** Whether to accept NaN, the infinities, hexadecimal numbers, a plus sign and leading zeros. */
  decodeInvalidNumbers: Switch = 'on';
}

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

/** `cjson.encode`. */
export class JsonEncoder implements FunctionJob {
  private readonly budget: WorkBudget;
  private readonly out: StringBuilder;
  private isStarted = false;
  private walk: TableWalk | null = null;
  /** The string being written, or null. `textAt` is the position reached so far. */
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
    const walk = (this.walk = new TableWalk(table, this.walk, this.budget));
    const { depth } = walk;
    if (depth > this.settings.encodeMaxDepth)
      throw this.runtime.error(`Cannot serialise, excessive nesting (${depth})`);
    this.runtime.enter(DepthCost.data);
    const mark = table.metatable?.get(ARRAY_MARK, this.budget);
    if (mark === undefined || mark === false) return;
    walk.begin('list', table.length);
    this.out.add('[');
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

  /** Writes the string up to the next escape sequence, but at most `PIECE_BYTES` bytes. */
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

const TOKEN_STEPS = 2;
const ESCAPE_STEPS = 3;
/** The cost of a number that isn't a short integer. */
const NUMBER_STEPS = 16;
/** At most this many bytes are read as one number, because the conversion can't pause. */
const NUMBER_BYTES_MAX = PIECE_BYTES;
/** Integers with up to this many digits are exact in a double. */
const EXACT_DIGITS_MAX = 15;

const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const MINUS = 0x2d;
const DIGIT_0 = 0x30;

/** What C's `strtod` accepts. Matching takes linear time: nothing that follows a repetition can fail. */
const NUMBER =
  /^[+-]?(?:0x(?:[\da-f]+\.?|\.[\da-f])[\da-f]*(?:p[+-]?\d+)?|(?:\d+\.?|\.\d)\d*(?:e[+-]?\d+)?|inf(?:inity)?|nan)/i;
/** The numbers that `decode_invalid_numbers(false)` rejects. */
const INVALID_NUMBER = /^(?:\+|-?(?:0[\dx]|[in]))/i;
const IS_IN_NUMBER = Uint8Array.from({ length: 256 }, (_, byte) =>
  Number(/[\w.+-]/.test(String.fromCharCode(byte))),
);
const ESCAPE_LETTERS = '"\\/bfnrt';
const ESCAPED_BYTES = '"\\/\b\f\n\r\t';

/** The tokens that may come next, as they are named in error messages. */
const Expected = {
  value: 'value',
  key: 'object key string',
  colon: 'colon',
  arrayComma: 'comma or array end',
  objectComma: 'comma or object end',
  end: 'the end',
} as const;
type Expected = (typeof Expected)[keyof typeof Expected];

/** An array or an object that is still being read. */
interface Container {
  readonly table: LuaTable;
  readonly isArray: boolean;
  readonly parent: Container | null;
  readonly depth: number;
  isEmpty: boolean;
  key: string;
}

/** `cjson.decode`. Strings are bytes: UTF-8 isn't validated, and `\u` escapes are converted to UTF-8. */
export class JsonDecoder implements FunctionJob {
  private readonly budget: WorkBudget;
  private at = 0;
  private tokenStart = 0;
  private expected: Expected = Expected.value;
  private open: Container | null = null;
  /** The part read so far of a string that is long or has escapes. */
  private partial: StringBuilder | null = null;
  private result: LuaValue;

  constructor(
    private readonly runtime: Runtime,
    private readonly settings: JsonSettings,
    private readonly text: string,
  ) {
    this.budget = runtime.budget;
    this.budget.charge(SETUP_STEPS);
    if (text.length >= 2 && (text.charCodeAt(0) === 0 || text.charCodeAt(1) === 0))
      throw runtime.error('JSON parser does not support UTF-16 or UTF-32');
  }

  /** Reads one token, or a piece of one. */
  advance(): boolean {
    this.budget.charge(TOKEN_STEPS);
    if (this.partial !== null) {
      this.readString();
      return false;
    }
    const byte = this.byteAt((this.tokenStart = this.at++));
    if (byte !== 0) this.readToken(byte);
    else if (this.expected !== Expected.end) throw this.unexpected('T_END');
    return byte === 0;
  }

  results(): LuaValue {
    return this.result;
  }

  /** Returns 0 at the end of the text. As in Redis, a zero byte also ends the text. */
  private byteAt(position: number): number {
    return position < this.text.length ? this.text.charCodeAt(position) : 0;
  }

  private readToken(byte: number): void {
    switch (byte) {
      case QUOTE:
        return this.readString();
      case 0x3a: // :
        if (this.expected !== Expected.colon) throw this.unexpected('T_COLON');
        this.expected = Expected.value;
        return;
      case 0x2c: // ,
        if (this.expected === Expected.arrayComma) this.expected = Expected.value;
        else if (this.expected === Expected.objectComma) this.expected = Expected.key;
        else throw this.unexpected('T_COMMA');
        return;
      case 0x5b: // [
        return this.openContainer(true);
      case 0x7b: // {
        return this.openContainer(false);
      case 0x5d: // ]
        return this.closeContainer(true);
      case 0x7d: // }
        return this.closeContainer(false);
      case 0x74:
        return this.readWord('true', true, 'T_BOOLEAN');
      case 0x66:
        return this.readWord('false', false, 'T_BOOLEAN');
      case 0x6e:
        return this.readWord('null', NULL_USERDATA, 'T_NULL');
      default:
        return isSpace(byte) ? this.skipSpaces() : this.readNumber(byte);
    }
  }

  private skipSpaces(): void {
    const pieceEnd = this.at + PIECE_BYTES;
    while (this.at < pieceEnd && isSpace(this.byteAt(this.at))) this.at++;
    this.budget.charge((this.at - this.tokenStart) >> 2);
  }

  private openContainer(isArray: boolean): void {
    const { runtime, open: parent } = this;
    if (this.expected !== Expected.value) throw this.unexpected(isArray ? 'T_ARR_BEGIN' : 'T_OBJ_BEGIN');
    const depth = parent === null ? 1 : parent.depth + 1;
    if (depth > this.settings.decodeMaxDepth)
      throw runtime.error(`Found too many nested data structures (${depth}) at character ${this.at}`);
    runtime.enter(DepthCost.data);
    this.budget.charge(TABLE_STEPS);
    this.open = { table: newTable(runtime), isArray, parent, depth, isEmpty: true, key: '' };
    if (isArray && this.settings.marksArrays === 'on') this.open.table.metatable = ARRAY_METATABLE;
    this.expected = isArray ? Expected.value : Expected.key;
  }

  private closeContainer(isArray: boolean): void {
    const { open, expected } = this;
    const isComplete = open?.isEmpty || expected === (isArray ? Expected.arrayComma : Expected.objectComma);
    if (open?.isArray !== isArray || !isComplete) throw this.unexpected(isArray ? 'T_ARR_END' : 'T_OBJ_END');
    this.runtime.leave(DepthCost.data);
    this.open = open.parent;
    this.store(open.table);
  }

  private addValue(value: LuaValue, token: string): void {
    if (this.expected !== Expected.value) throw this.unexpected(token);
    this.store(value);
  }

  private store(value: LuaValue): void {
    const { open } = this;
    if (open === null) {
      this.result = value;
      this.expected = Expected.end;
    } else if (open.isArray) {
      open.table.push(value, this.budget);
      open.isEmpty = false;
      this.expected = Expected.arrayComma;
    } else {
      open.table.put(open.key, value, this.budget);
      this.expected = Expected.objectComma;
    }
  }

  private readWord(word: string, value: LuaValue, token: string): void {
    if (!this.text.startsWith(word, this.tokenStart)) return this.readNumber(word.charCodeAt(0));
    this.at = this.tokenStart + word.length;
    this.addValue(value, token);
  }

  private readNumber(first: number): void {
    const { tokenStart } = this;
    const start = first === MINUS ? tokenStart + 1 : tokenStart;
    let end = start;
    let integer = 0;
    for (; end - start < EXACT_DIGITS_MAX && isDigit(this.byteAt(end)); end++)
      integer = 10 * integer + this.byteAt(end) - DIGIT_0;
    const isPlain = end === start + 1 || (end > start && this.byteAt(start) !== DIGIT_0);
    while (end - start < NUMBER_BYTES_MAX && IS_IN_NUMBER[this.byteAt(end)] === 1) {
      end++;
      integer = -1;
    }
    chargeScan(this.budget, 2 * (end - tokenStart));
    if (!isPlain || integer < 0) return this.readOtherNumber(this.text.slice(tokenStart, end), first);
    this.at = end;
    this.addValue(first === MINUS ? -integer : integer, 'T_NUMBER');
  }

  /** Reads the number at the start of `word`. */
  private readOtherNumber(word: string, first: number): void {
    this.budget.charge(NUMBER_STEPS);
    const allowsInvalid = this.settings.decodeInvalidNumbers === 'on';
    const numeral = NUMBER.exec(word)?.[0];
    if (numeral === undefined || (!allowsInvalid && INVALID_NUMBER.test(word))) {
      const isNumber = first === MINUS || isDigit(first) || (allowsInvalid && word.startsWith('+'));
      throw this.unexpected(isNumber ? 'invalid number' : 'invalid token');
    }
    if (word.startsWith('.')) throw this.unexpected('invalid token');
    this.at = this.tokenStart + numeral.length;
    this.addValue(stringToNumber(numeral, this.budget), 'T_NUMBER');
  }

  /** Reads up to the end of the string or the next escape sequence, but at most `PIECE_BYTES` bytes. */
  private readString(): void {
    const { text, at: start, budget } = this;
    const pieceEnd = Math.min(text.length, start + PIECE_BYTES);
    let at = start;
    for (; at < pieceEnd; at++) {
      const byte = text.charCodeAt(at);
      if (byte === QUOTE || byte === BACKSLASH || byte === 0) break;
    }
    chargeScan(budget, at - start);
    const next = this.byteAt((this.at = at));
    if (next === 0) throw this.unexpected('unexpected end of string', at);
    if (next === QUOTE && this.partial === null) return this.endString(substring(text, start, at, budget));
    const partial = (this.partial ??= new StringBuilder(budget));
    if (at > start) partial.add(text.slice(start, at));
    if (next === BACKSLASH) partial.add(this.readEscape());
    if (next !== QUOTE) return;
    budget.charge(SETUP_STEPS);
    this.partial = null;
    this.endString(partial.finish());
  }

  private endString(value: string): void {
    const { open } = this;
    this.at++;
    if (open === null || this.expected !== Expected.key) return this.addValue(value, 'T_STRING');
    open.key = value;
    open.isEmpty = false;
    this.expected = Expected.colon;
  }

  private readEscape(): string {
    const { at } = this;
    this.budget.charge(ESCAPE_STEPS);
    const letter = String.fromCharCode(this.byteAt(at + 1));
    if (letter !== 'u') {
      const index = ESCAPE_LETTERS.indexOf(letter);
      if (index < 0) throw this.unexpected('invalid escape code', at);
      this.at += 2;
      return ESCAPED_BYTES.charAt(index);
    }
    let code = this.readCodeUnit();
    if (code >= 0xd800 && code < 0xe000) {
      const low = this.readCodeUnit();
      const isPair = code < 0xdc00 && low >= 0xdc00 && low < 0xe000;
      code = isPair ? 0x10000 + ((code - 0xd800) << 10) + (low - 0xdc00) : -1;
    }
    if (code < 0) throw this.unexpected('invalid unicode escape code', at);
    return toUtf8(code);
  }

  /** Reads `\uXXXX`. Returns -1 for anything else. */
  private readCodeUnit(): number {
    const { at } = this;
    this.budget.charge(ESCAPE_STEPS);
    if (!this.text.startsWith('\\u', at)) return -1;
    this.at += 6;
    let code = 0;
    for (let i = at + 2; i < this.at; i++) {
      const byte = this.byteAt(i);
      const letter = (byte | 0x20) - 0x61;
      if (!isDigit(byte) && (letter < 0 || letter > 5)) return -1;
      code = 16 * code + (isDigit(byte) ? byte - DIGIT_0 : 10 + letter);
    }
    return code;
  }

  private unexpected(found: string, position = this.tokenStart): LuaError {
    return this.runtime.error(`Expected ${this.expected} but found ${found} at character ${position + 1}`);
  }
}

function isSpace(byte: number): boolean {
  return byte === 0x20 || byte === 0x0a || byte === 0x0d || byte === 0x09;
}

function isDigit(byte: number): boolean {
  return byte >= DIGIT_0 && byte <= DIGIT_0 + 9;
}

function toUtf8(code: number): string {
  if (code < 0x80) return String.fromCharCode(code);
  const last = 0x80 | (code & 0x3f);
  if (code < 0x800) return String.fromCharCode(0xc0 | (code >> 6), last);
  const middle = 0x80 | ((code >> 6) & 0x3f);
  if (code < 0x10000) return String.fromCharCode(0xe0 | (code >> 12), middle, last);
  return String.fromCharCode(0xf0 | (code >> 18), 0x80 | ((code >> 12) & 0x3f), middle, last);
}

const INT32_MAX = 0x7fffffff;
const PRECISION_MAX = 14;
/** Memory and steps for the functions of `cjson.new()`. */
const INSTANCE_BYTES = 4096;
const INSTANCE_STEPS = 200;
const SWITCH: readonly Switch[] = ['off', 'on'];

/**
 * Handles one argument of a configuration function: updates the setting unless the argument is nil, and returns the
 * setting's value.
 */
type Option = (runtime: Runtime, settings: JsonSettings, args: LuaValue[], index: number) => LuaValue;

type NamesOf<T> = { [K in keyof JsonSettings]: JsonSettings[K] extends T ? K : never }[keyof JsonSettings];

function integerOption(name: NamesOf<number>, min: number, max = INT32_MAX): Option {
  return (runtime, settings, args, index) => {
    const value = checkInteger(runtime, args, index, settings[name]);
    // Redis always reports the first argument, no matter which one is wrong.
    if (value < min || value > max)
      throw runtime.argumentError(0, `expected integer between ${min} and ${max}`);
    return (settings[name] = value);
  };
}

/** Booleans stand for 'off' and 'on'. */
function choiceOption<K extends NamesOf<string>>(name: K, choices: readonly JsonSettings[K][]): Option {
  return (runtime, settings, args, index) => {
    const given = args[index];
    const text =
      typeof given === 'boolean' ? (given ? 'on' : 'off') : checkString(runtime, args, index, settings[name]);
    const choice = choices.find((candidate) => candidate === text);
    if (choice === undefined) throw runtime.argumentError(index, `invalid option '${text.slice(0, 100)}'`);
    settings[name] = choice;
    return text === 'null' ? text : text === 'on';
  };
}

const CONFIGURATION_FUNCTIONS = Object.entries({
  encode_sparse_array: [
    choiceOption('sparseConvert', SWITCH),
    integerOption('sparseRatio', 0),
    integerOption('sparseSafe', 0),
  ],
  encode_max_depth: [integerOption('encodeMaxDepth', 1)],
  decode_max_depth: [integerOption('decodeMaxDepth', 1)],
  encode_number_precision: [integerOption('numberPrecision', 1, PRECISION_MAX)],
  encode_keep_buffer: [choiceOption('keepBuffer', SWITCH)],
  encode_invalid_numbers: [choiceOption('encodeInvalidNumbers', [...SWITCH, 'null'])],
  decode_array_with_array_mt: [choiceOption('marksArrays', SWITCH)],
  decode_invalid_numbers: [choiceOption('decodeInvalidNumbers', SWITCH)],
});

function configure(runtime: Runtime, settings: JsonSettings, args: LuaValue[], options: Option[]): Results {
  if (args.length > options.length) throw runtime.argumentError(options.length, 'found too many arguments');
  runtime.budget.charge(5 * options.length);
  return options.map((option, index) => option(runtime, settings, args, index));
}

function checkOneArgument(runtime: Runtime, args: LuaValue[]): void {
  if (args.length !== 1) throw runtime.argumentError(0, 'expected 1 argument');
}

function membersOf(settingsOf: (runtime: Runtime) => JsonSettings): [string, NativeBody | LuaValue][] {
  const encode: NativeBody = (runtime, args) => {
    checkOneArgument(runtime, args);
    return runJob(new JsonEncoder(runtime, settingsOf(runtime), args[0]), runtime.budget);
  };
  const decode: NativeBody = (runtime, args) => {
    checkOneArgument(runtime, args);
    return runJob(
      new JsonDecoder(runtime, settingsOf(runtime), checkString(runtime, args, 0)),
      runtime.budget,
    );
  };
  return [
    ['encode', encode],
    ['decode', decode],
    ...CONFIGURATION_FUNCTIONS.map(([name, options]): [string, NativeBody] => [
      name,
      (runtime, args) => configure(runtime, settingsOf(runtime), args, options),
    ]),
    ['new', newInstance],
    ['null', NULL_USERDATA],
    ['_NAME', 'cjson'],
    ['_VERSION', '2.1.0'],
  ];
}

/** A copy of the library with its own settings. */
function newInstance(runtime: Runtime): LuaTable {
  const { budget } = runtime;
  budget.retain(INSTANCE_BYTES);
  budget.charge(INSTANCE_STEPS);
  const settings = new JsonSettings();
  const instance = newTable(runtime);
  for (const [name, member] of membersOf(() => settings)) {
    const value = typeof member === 'function' ? new NativeFunction(name, member, runtime.newId()) : member;
    instance.put(name, value, budget);
  }
  return instance;
}

export const CJSON_LIBRARY = defineLibrary(
  Object.fromEntries(membersOf((runtime) => runtime.state(JsonSettings))),
);

/**
 * Lua's `string` library. It is not in ../libraries/ because the virtual machine needs it: the metatable of strings
 * uses it as `__index`.
 */
import { decodeLatin1 } from '../../../foundation/base/index.js';
import type { WorkBudget } from '../../compute/index.js';
import { checkInteger, checkString, defineLibrary, RESULTS_MAX, withManyNumbers } from '../library.js';
import { numberToString } from '../numbers.js';
import { allocateString, StringBuilder, substring } from '../strings.js';
import { LuaTable } from '../table.js';
import {
  Call,
  isTruthy,
  LuaFunction,
  NATIVE_FUNCTION_BYTES,
  NativeFunction,
  NO_RESULTS,
  typeName,
  type LuaValue,
  type NativeBody,
  type Results,
  type Runtime,
  type Task,
} from '../values.js';
import { format } from './format.js';
import { Matcher, PATTERN_BYTES_MAX } from './matcher.js';

// The functions that take a pattern: `find`, `match`, `gmatch` and `gsub`.

const GSUB_STEPS = 16;

const IS_SPECIAL = new Uint8Array(256);
for (const special of '^$*+?.([%-') IS_SPECIAL[special.charCodeAt(0)] = 1;

/** Searches, and then computes the results. Only a long search returns a `Task`, a generator that can pause. */
function search(matcher: Matcher, start: number, results: (matcher: Matcher) => Results): Results | Task {
  return matcher.search(start) ? results(matcher) : finishSearch(matcher, results);
}

function* finishSearch(matcher: Matcher, results: (matcher: Matcher) => Results): Task {
  yield* matcher.finish();
  return results(matcher);
}

/** The argument `init`, as an offset in the subject. */
function checkStart(runtime: Runtime, args: LuaValue[], subject: string): number {
  const init = checkInteger(runtime, args, 2, 1);
  return Math.min(Math.max(init < 0 ? subject.length + init : init - 1, 0), subject.length);
}

/** Whether `find` can treat the pattern as plain text. Like Lua, it looks only as far as the first zero byte. */
function isPlainText(runtime: Runtime, pattern: string): boolean {
  if (pattern.length > PATTERN_BYTES_MAX) return false;
  runtime.budget.charge(pattern.length >> 1);
  for (let at = 0; at < pattern.length && pattern.charCodeAt(at) !== 0; at++)
    if (IS_SPECIAL[pattern.charCodeAt(at)] === 1) return false;
  return true;
}

function findResults(matcher: Matcher): Results {
  return matcher.isFound ? matcher.addCaptures([matcher.start + 1, matcher.position]) : undefined;
}

function find(runtime: Runtime, args: LuaValue[]): Results | Task {
  const subject = checkString(runtime, args, 0);
  const pattern = checkString(runtime, args, 1);
  const start = checkStart(runtime, args, subject);
  const syntax = isTruthy(args[3]) || isPlainText(runtime, pattern) ? 'plain' : 'pattern';
  return search(new Matcher(runtime, subject, pattern, syntax), start, findResults);
}

function matchResults(matcher: Matcher): Results {
  return matcher.isFound ? matcher.addCaptures([]) : undefined;
}

function match(runtime: Runtime, args: LuaValue[]): Results | Task {
  const subject = checkString(runtime, args, 0);
  const matcher = new Matcher(runtime, subject, checkString(runtime, args, 1), 'pattern');
  return search(matcher, checkStart(runtime, args, subject), matchResults);
}

/** Where the search after this match starts: one byte later if the match was empty. */
function nextStart(matcher: Matcher): number {
  return Math.max(matcher.position, matcher.start + 1);
}

function gmatch(runtime: Runtime, args: LuaValue[]): Results {
  const texts: [subject: string, pattern: string] = [
    checkString(runtime, args, 0),
    checkString(runtime, args, 1),
  ];
  runtime.budget.allocate(NATIVE_FUNCTION_BYTES);
  let start = 0;
  const results = (matcher: Matcher): Results => {
    if (!matcher.isFound) return NO_RESULTS;
    start = nextStart(matcher);
    return matcher.addCaptures([]);
  };
  const iterate = (): Results | Task =>
    start > texts[0].length
      ? NO_RESULTS
      : search(new Matcher(runtime, texts[0], texts[1], 'unanchored'), start, results);
  return new NativeFunction('?', iterate, runtime.newId(), texts);
}

function* gsub(runtime: Runtime, args: LuaValue[]): Task {
  const { budget } = runtime;
  const subject = checkString(runtime, args, 0);
  const matcher = new Matcher(runtime, subject, checkString(runtime, args, 1), 'pattern');
  const countMax = checkInteger(runtime, args, 3, Infinity);
  const replacement = typeof args[2] === 'number' ? checkString(runtime, args, 2) : args[2];
  if (
    typeof replacement !== 'string' &&
    !(replacement instanceof LuaTable) &&
    !(replacement instanceof LuaFunction)
  )
    throw runtime.argumentError(2, 'string/function/table expected');
  budget.charge(GSUB_STEPS);
  const out = new StringBuilder(budget);
  let copied = 0;
  let count = 0;
  for (let start = 0; count < countMax && start <= subject.length; start = nextStart(matcher)) {
    if (!matcher.search(start)) yield* matcher.finish();
    if (!matcher.isFound) break;
    count++;
    budget.charge(4);
    let value: LuaValue = replacement;
    if (typeof replacement !== 'string') {
      budget.charge(6);
      if (replacement instanceof LuaTable) value = yield* runtime.index(replacement, matcher.capture(0));
      else value = (yield new Call(replacement, matcher.addCaptures([])))[0];
    }
    // If the replacement is nil or false, the matched text stays unchanged.
    if (isTruthy(value)) {
      if (matcher.start > copied) out.add(subject.slice(copied, matcher.start));
      copied = matcher.position;
      if (typeof replacement === 'string' && replacement.includes('%'))
        yield* expand(runtime, replacement, matcher, out);
      else out.add(replacementText(runtime, value));
    }
    if (matcher.isAnchored) break;
    if (budget.shouldPause) yield;
  }
  if (copied === 0 && out.length === 0) return [subject, count];
  out.add(subject.slice(copied));
  return [out.finish(), count];
}

function replacementText(runtime: Runtime, value: LuaValue): string {
  if (typeof value === 'string') return value;
  if (typeof value === 'number') return numberToString(value, runtime.budget);
  throw runtime.error(`invalid replacement value (a ${typeName(value)})`);
}

/** Appends a replacement string, in which `%0` is the match and `%1` to `%9` are its captures. */
function* expand(runtime: Runtime, template: string, matcher: Matcher, out: StringBuilder): Task<void> {
  const { budget } = runtime;
  let copied = 0;
  for (let at = template.indexOf('%'); at >= 0; at = template.indexOf('%', copied)) {
    budget.charge(6);
    if (at > copied) out.add(template.slice(copied, at));
    // As in Lua 5.1, a `%` at the end gives a zero byte.
    const escaped = template.charAt(at + 1) || '\0';
    const digit = escaped.charCodeAt(0) - 0x30;
    if (digit < 0 || digit > 9) out.add(escaped);
    else out.add(digit === 0 ? matcher.matchedText() : replacementText(runtime, matcher.capture(digit - 1)));
    copied = at + 2;
    if (budget.shouldPause) yield;
  }
  if (copied < template.length) out.add(template.slice(copied));
}

// The other functions, except `format`.

const ROPE_NODE_BYTES = 32;
/** The number of bytes that `lower`, `upper` and `reverse` convert without pausing. */
const CHUNK_BYTES = 4096;
/** A scratch buffer, which is never in use across a pause. */
const chunk = new Uint8Array(CHUNK_BYTES);

/** Converts a position that may be relative to the end into a 1-based position. */
function absolute(position: number, text: string): number {
  return position < 0 ? text.length + position + 1 : position;
}

function sub(runtime: Runtime, args: LuaValue[]): string {
  const text = checkString(runtime, args, 0);
  const first = Math.max(absolute(checkInteger(runtime, args, 1), text), 1);
  const last = Math.min(absolute(checkInteger(runtime, args, 2, -1), text), text.length);
  return first > last ? '' : substring(text, first - 1, last, runtime.budget);
}

function byte(runtime: Runtime, args: LuaValue[]): Results {
  const text = checkString(runtime, args, 0);
  const position = Math.max(absolute(checkInteger(runtime, args, 1, 1), text), 0);
  const first = Math.max(position, 1);
  const last = Math.min(absolute(checkInteger(runtime, args, 2, position), text), text.length);
  if (first === last) return text.charCodeAt(first - 1);
  if (last - first + 1 + args.length > RESULTS_MAX)
    throw runtime.error('stack overflow (string slice too long)');
  runtime.budget.charge(Math.max(last - first, 0));
  const bytes: LuaValue[] = [];
  for (let at = first - 1; at < last; at++) bytes.push(text.charCodeAt(at));
  return bytes;
}

function char(runtime: Runtime, args: LuaValue[]): string {
  allocateString(runtime.budget, args.length);
  runtime.budget.charge(2 * args.length);
  const bytes = args.length <= CHUNK_BYTES ? chunk : new Uint8Array(args.length);
  for (let i = 0; i < args.length; i++) {
    const code = checkInteger(runtime, args, i);
    if (code < 0 || code > 0xff) throw runtime.argumentError(i, 'invalid value');
    bytes[i] = code;
  }
  return decodeLatin1(bytes, 0, args.length);
}

function rep(runtime: Runtime, args: LuaValue[]): string {
  const text = checkString(runtime, args, 0);
  const count = checkInteger(runtime, args, 1);
  if (count <= 0 || text === '') return '';
  allocateString(runtime.budget, text.length * count);
  // V8 repeats the text by doubling it, and each doubling allocates a rope node.
  runtime.budget.allocate(ROPE_NODE_BYTES * 2 * (32 - Math.clz32(count)));
  return text.repeat(count);
}

/** Fills `chunk` with the bytes `[start, start + length)` of a function's result. */
type ChunkFiller = (text: string, start: number, length: number) => void;

/** A function whose result is as long as its argument. */
function bytewise(fill: ChunkFiller): NativeBody {
  const convert = (text: string, start: number, budget: WorkBudget): string => {
    const length = Math.min(text.length - start, CHUNK_BYTES);
    budget.charge(6 + length);
    fill(text, start, length);
    return decodeLatin1(chunk, 0, length);
  };
  function* convertSlowly(text: string, budget: WorkBudget): Task {
    const out = new StringBuilder(budget);
    for (let start = 0; start < text.length; start += CHUNK_BYTES) {
      out.add(convert(text, start, budget));
      if (budget.shouldPause) yield;
    }
    return out.finish();
  }
  return (runtime, args) => {
    const text = checkString(runtime, args, 0);
    if (text.length > CHUNK_BYTES) return convertSlowly(text, runtime.budget);
    allocateString(runtime.budget, text.length);
    return convert(text, 0, runtime.budget);
  };
}

/** Changes the case of the 26 letters from `firstLetter` on. */
function changeCase(firstLetter: string): NativeBody {
  const first = firstLetter.charCodeAt(0);
  const changed = Uint8Array.from({ length: 256 }, (_, code) =>
    code >= first && code < first + 26 ? code ^ 0x20 : code,
  );
  return bytewise((text, start, length) => {
    for (let i = 0; i < length; i++) chunk[i] = changed[text.charCodeAt(start + i)] as number;
  });
}

export const STRING_LIBRARY = defineLibrary({
  byte,
  char: withManyNumbers(char),
  dump: (runtime) => {
    throw runtime.error('unable to dump given function');
  },
  find,
  format,
  gfind: gmatch,
  gmatch,
  gsub,
  len: (runtime, args) => checkString(runtime, args, 0).length,
  lower: changeCase('A'),
  match,
  rep,
  reverse: bytewise((text, start, length) => {
    for (let i = 0; i < length; i++) chunk[i] = text.charCodeAt(text.length - 1 - start - i);
  }),
  sub,
  upper: changeCase('a'),
});

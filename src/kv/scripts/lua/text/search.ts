/** The functions of the `string` library that take a pattern: `find`, `match`, `gmatch` and `gsub`. */
import { checkInteger, checkString } from '../libraries/library.js';
import { numberToString } from '../numbers.js';
import { StringBuilder } from '../strings.js';
import { LuaTable } from '../table.js';
import {
  Call,
  isTruthy,
  LuaFunction,
  NativeFunction,
  NO_RESULTS,
  typeName,
  type LuaValue,
  type Results,
  type Runtime,
  type Task,
} from '../values.js';
import { Matcher, PATTERN_BYTES_MAX } from './matcher.js';

/** An iterator of `gmatch`, with its closures. */
const ITERATOR_BYTES = 320;
const GSUB_STEPS = 16;

const IS_SPECIAL = new Uint8Array(256);
for (const special of '^$*+?.([%-') IS_SPECIAL[special.charCodeAt(0)] = 1;

/** Searches, and then computes the results. Only a long search needs a task. */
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

export function find(runtime: Runtime, args: LuaValue[]): Results | Task {
  const subject = checkString(runtime, args, 0);
  const pattern = checkString(runtime, args, 1);
  const start = checkStart(runtime, args, subject);
  const syntax = isTruthy(args[3]) || isPlainText(runtime, pattern) ? 'plain' : 'pattern';
  return search(new Matcher(runtime, subject, pattern, syntax), start, findResults);
}

function matchResults(matcher: Matcher): Results {
  return matcher.isFound ? matcher.addCaptures([]) : undefined;
}

export function match(runtime: Runtime, args: LuaValue[]): Results | Task {
  const subject = checkString(runtime, args, 0);
  const matcher = new Matcher(runtime, subject, checkString(runtime, args, 1), 'pattern');
  return search(matcher, checkStart(runtime, args, subject), matchResults);
}

/** Where the search after this match starts: one byte later if the match was empty. */
function nextStart(matcher: Matcher): number {
  return Math.max(matcher.position, matcher.start + 1);
}

export function gmatch(runtime: Runtime, args: LuaValue[]): Results {
  const subject = checkString(runtime, args, 0);
  const pattern = checkString(runtime, args, 1);
  runtime.budget.allocate(ITERATOR_BYTES);
  let start = 0;
  const results = (matcher: Matcher): Results => {
    if (!matcher.isFound) return NO_RESULTS;
    start = nextStart(matcher);
    return matcher.addCaptures([]);
  };
  const iterate = (): Results | Task =>
    start > subject.length
      ? NO_RESULTS
      : search(new Matcher(runtime, subject, pattern, 'unanchored'), start, results);
  return new NativeFunction('?', iterate, runtime.newId());
}

export function* gsub(runtime: Runtime, args: LuaValue[]): Task {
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
    // nil and false keep the match.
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

/** Lua's `string` library. Patterns and `format` are in ../text/. */
import type { WorkBudget } from '../../../work/work-budget.js';
import { allocateString, stringFromBytes, StringBuilder, substring } from '../strings.js';
import { format } from '../text/format.js';
import { find, gmatch, gsub, match } from '../text/search.js';
import type { LuaValue, NativeBody, Results, Runtime, Task } from '../values.js';
import { checkInteger, checkString, defineLibrary, RESULTS_MAX, withManyNumbers } from './library.js';

const ROPE_NODE_BYTES = 32;
/** Bytes that `lower`, `upper` and `reverse` convert without a pause. */
const CHUNK_BYTES = 4096;
/** Never in use across a pause. */
const chunk = new Uint8Array(CHUNK_BYTES);

/** A position that may count from the end, as one that counts from 1. */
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
  return stringFromBytes(bytes, 0, args.length);
}

function rep(runtime: Runtime, args: LuaValue[]): string {
  const text = checkString(runtime, args, 0);
  const count = checkInteger(runtime, args, 1);
  if (count <= 0 || text === '') return '';
  allocateString(runtime.budget, text.length * count);
  // V8 doubles the text with one rope node at a time.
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
    return stringFromBytes(chunk, 0, length);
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

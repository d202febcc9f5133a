/** Builds Lua strings, and charges them to the request's work budget. Also converts them to and from bytes. */
import type { ByteWriter } from '../../foundation/base/index.js';
import { BudgetExceededError, type WorkBudget } from '../compute/index.js';

/** V8's memory overhead per string. */
export const STRING_OVERHEAD_BYTES = 32;
/** A shorter string never shares memory with other strings. */
export const SHARING_BYTES_MIN = 13;
/** The maximum string length. It bounds the work of operations that can't pause, such as concatenation. */
export const STRING_BYTES_MAX = 32 * 1024 * 1024;

/**
 * Charges for a new string. Call it before building the string.
 * @throws BudgetExceededError
 */
export function allocateString(budget: WorkBudget, length: number): void {
  if (length > STRING_BYTES_MAX) throw new BudgetExceededError('size');
  budget.allocate(length + STRING_OVERHEAD_BYTES);
}

/** Returns an equal string that keeps no other string alive. Charges nothing. */
export function copyOfString(text: string): string {
  return [text.charAt(0), text.slice(1)].join('');
}

/** Appends the bytes `[start, end)` of a Lua string. Charges nothing. */
export function writeString(out: ByteWriter, text: string, start = 0, end = text.length): void {
  out.reserve(end - start);
  const { buffer } = out;
  let at = out.length;
  for (let i = start; i < end; i++) buffer[at++] = text.charCodeAt(i);
  out.length = at;
}

/** How many parts are joined at a time, so that many tiny parts don't retain much memory. */
const PARTS_MAX = 1024;

/** Collects the parts of a string, and charges for each before it is added. */
export class StringBuilder {
  length = 0;
  private joined = '';
  private parts: string[] = [];

  constructor(private readonly budget: WorkBudget) {}

  /** @throws BudgetExceededError */
  add(part: string): void {
    this.length += part.length;
    if (this.length > STRING_BYTES_MAX) throw new BudgetExceededError('size');
    this.budget.allocate(part.length);
    this.budget.charge(2);
    if (this.parts.push(part) < PARTS_MAX) return;
    this.joined += this.parts.join('');
    this.parts = [];
  }

  /** @throws BudgetExceededError */
  finish(): string {
    this.budget.allocate(STRING_OVERHEAD_BYTES);
    return this.joined + this.parts.join('');
  }
}

/**
 * The bytes `[start, end)` of `text`. Only the overhead is charged: V8 copies only short substrings, and a longer
 * substring shares the memory of `text`, which is already charged.
 * @throws BudgetExceededError
 */
export function substring(text: string, start: number, end: number, budget: WorkBudget): string {
  // A string of length 1 needs no memory, because V8 keeps all such strings in a shared table.
  if (end - start > 1) budget.allocate(STRING_OVERHEAD_BYTES);
  budget.charge(1);
  return text.slice(start, end);
}

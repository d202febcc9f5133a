/**
 * Turns the arguments of a call that `wrap` caches into text, for its key. The method receives a copy of the arguments,
 * and the exact text describes that copy completely. So two calls with the same text can't differ.
 *
 * The text has no braces, which would form a hash tag. It is part of stored keys, so changing it empties caches.
 */
import { invalidArgument } from '../arguments.js';
import { isPlainObject } from '../keys-and-values.js';

type Data = Record<PropertyKey, unknown>;

/** Returns a deep copy. Throws INVALID_ARGUMENT for anything that text can't describe to another process. */
export function copyArguments(args: readonly unknown[]): unknown[] {
  /** An object maps to null while its parts are being copied. */
  let copies: Map<object, object | null> | undefined;
  const copyOf = (value: unknown): unknown => {
    if (typeof value === 'function') throw notPlain(value);
    if (typeof value === 'symbol' && Symbol.keyFor(value) === undefined)
      throw notPlain(value, "a symbol that isn't from Symbol.for");
    if (typeof value !== 'object' || value === null) return value;
    const known = (copies ??= new Map()).get(value);
    if (known === null) throw notPlain(value, 'a cycle');
    if (known !== undefined) return known;
    copies.set(value, null);
    const copy = emptyCopyOf(value);
    for (const name of Reflect.ownKeys(value)) {
      if (name === 'length' && Array.isArray(value)) continue;
      const property = Object.getOwnPropertyDescriptor(value, name) as PropertyDescriptor;
      if (!('value' in property)) throw notPlain(value, 'a getter or setter');
      if (property.enumerable !== true) throw notPlain(value, "a property that isn't enumerable");
      const part = copyOf(property.value);
      // Assigning to `__proto__` would change the prototype.
      if (name === '__proto__') Object.defineProperty(copy, name, { ...OWN_PROPERTY, value: part });
      else (copy as Data)[copyOf(name) as PropertyKey] = part;
    }
    copies.set(value, copy);
    return copy;
  };
  return Array.from(args, copyOf);
}

const OWN_PROPERTY = { enumerable: true, writable: true, configurable: true };

/** Describes the result of `copyArguments`, including everything that `looseTextOf` ignores. */
export function exactTextOf(copies: readonly unknown[]): string {
  const seen = new Map<object, number>();
  return copies.map((copy) => textOf(copy, seen)).join();
}

/**
 * Describes the result of `copyArguments` without the differences that most methods ignore: the order of properties,
 * undefined properties and last arguments, the sign of zero, null prototypes, and which parts are the same object. The
 * result is the exact text of the arguments that have none of these peculiarities.
 */
export function looseTextOf(copies: readonly unknown[]): string {
  const given = copies.slice(0, copies.findLastIndex((copy) => copy !== undefined) + 1);
  return given.map((copy) => textOf(copy, null)).join();
}

/** `seen` numbers the objects so far. It is null for a loose text. */
function textOf(value: unknown, seen: Map<object, number> | null): string {
  if (typeof value === 'string') return JSON.stringify(value).replace(/[%{}]/g, encodeURIComponent);
  if (typeof value === 'symbol') return `$${textOf(Symbol.keyFor(value), null)}`;
  if (typeof value === 'bigint') return `${value}n`;
  if (typeof value !== 'object' || value === null)
    return seen !== null && Object.is(value, -0) ? '-0' : String(value);
  const number = seen?.get(value);
  if (number !== undefined) return `#${number}`;
  seen?.set(value, seen.size);
  const names = Reflect.ownKeys(value);
  // An array's own names are its indexes, then `length`, and then any others.
  const isList = Array.isArray(value) && names.length === value.length + 1 && names.at(-1) === 'length';
  if (isList) return `[${value.map((item) => textOf(item, seen)).join()}]`;
  const properties = names
    .filter((name) => seen !== null || (value as Data)[name] !== undefined)
    .map((name) => `${textOf(name, seen)}:${textOf((value as Data)[name], seen)}`);
  return `${kindTextOf(value, seen !== null)}(${(seen === null ? properties.sort() : properties).join()})`;
}

function kindTextOf(copy: object, isExact: boolean): string {
  if (Array.isArray(copy)) return 'array';
  if (copy instanceof Date) return `@${Date.prototype.getTime.call(copy)}`;
  return isExact && Object.getPrototypeOf(copy) === null ? 'bare' : '';
}

/** Accepts the arrays, dates and objects of any JavaScript realm, but no instance of a subclass. */
function emptyCopyOf(value: object): object {
  const prototype = Object.getPrototypeOf(value) as object | null;
  if (Array.isArray(value)) {
    if (!Array.isArray(prototype) || !isPlainObject(prototype as unknown)) throw notPlain(value);
    return new Array<unknown>(value.length);
  }
  if (isPlainObject(value)) return prototype === null ? (Object.create(null) as object) : {};
  const isDate = Object.prototype.toString.call(value) === '[object Date]';
  if (!isDate || !isPlainObject(prototype)) throw notPlain(value);
  return new Date(Date.prototype.getTime.call(value));
}

function notPlain(value: unknown, without?: string): Error {
  const data = without === undefined ? 'plain data' : `plain data without ${without}`;
  return invalidArgument('argument', value, `${data}, or the option 'key' for this method`);
}

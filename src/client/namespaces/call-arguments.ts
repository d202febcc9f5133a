/**
 * Turns the arguments of a call that `wrap` caches into text, for its key. The method receives a copy of the arguments,
 * and the exact text describes that copy completely. So two calls with the same text can't differ.
 *
 * The text has no braces, which would form a hash tag. It is part of stored keys, so changing it empties caches.
 */
import { invalidArgument } from '../arguments.js';
import { isPlainObject } from '../keys-and-values.js';

type Data = Record<PropertyKey, unknown>;

const OWN_PROPERTY = { enumerable: true, writable: true, configurable: true };
const ESCAPED = /[%{}]/g;

export interface CallArguments {
  /** A deep copy of the arguments. */
  readonly copies: unknown[];
  readonly exactText: string;
  /**
   * Leaves out the differences that most methods ignore: the order of properties, undefined properties and last
   * arguments, the sign of zero, null prototypes, and which parts are the same object. It is the exact text of the
   * arguments that have none of these peculiarities.
   */
  readonly usualText: string;
}

/** Throws INVALID_ARGUMENT for anything that text can't describe to another process. */
export function readCallArguments(args: readonly unknown[]): CallArguments {
  const exact = new Copier(true);
  const copies = exact.copyAll(args);
  const count = args.findLastIndex((arg) => arg !== undefined) + 1;
  if (exact.isUsual && count === args.length) return { copies, exactText: exact.text, usualText: exact.text };
  const usual = new Copier(false);
  usual.copyAll(copies.slice(0, count));
  return { copies, exactText: exact.text, usualText: usual.text };
}

/** Copies and describes values in one pass, so that each property is read only once. */
class Copier {
  /** The text of what was copied last. */
  text = '';
  /** No peculiarity has been found. */
  isUsual = true;
  /** Numbers the objects so far. `copy` is null while an object's parts are being copied. */
  private seen: Map<object, { readonly number: number; copy: object | null }> | undefined;

  constructor(private readonly isExact: boolean) {}

  copyAll(values: readonly unknown[]): unknown[] {
    const copies = [];
    let text = '';
    for (const value of values) {
      copies.push(this.copy(value));
      text += text === '' ? this.text : `,${this.text}`;
    }
    this.text = text;
    return copies;
  }

  private copy(value: unknown): unknown {
    if (typeof value === 'object' && value !== null) return this.copyObject(value);
    this.text = Object.is(value, -0) && this.keepsPeculiarity() ? '-0' : textOfPrimitive(value);
    return value;
  }

  private copyObject(value: object): object {
    const seen = (this.seen ??= new Map());
    const known = seen.get(value);
    if (known?.copy === null) throw notPlain(value, 'a cycle');
    if (known !== undefined && this.keepsPeculiarity()) {
      this.text = `#${known.number}`;
      return known.copy;
    }
    const copy = emptyCopyOf(value);
    const visit = { number: seen.size, copy: null as object | null };
    seen.set(value, visit);
    this.copyProperties(value, copy);
    return (visit.copy = copy);
  }

  private copyProperties(value: object, copy: object): void {
    const names = Reflect.ownKeys(value);
    const isArray = Array.isArray(value);
    // An array's own names are its indexes, then `length`, and then any others.
    const isList = isArray && names.length === value.length + 1 && names.at(-1) === 'length';
    const kind = this.kindTextOf(copy);
    const texts: string[] = [];
    for (const name of names) {
      if (isArray && name === 'length') continue;
      const part = this.copy(dataOf(value, name));
      // Assigning to `__proto__` would change the prototype.
      if (name === '__proto__') Object.defineProperty(copy, name, { ...OWN_PROPERTY, value: part });
      else (copy as Data)[name] = part;
      if (isList) texts.push(this.text);
      else if (part !== undefined || this.keepsPeculiarity())
        texts.push(`${textOfPrimitive(name)}:${this.text}`);
    }
    const isUnsorted = !isList && texts.some((text, i) => i > 0 && text < (texts[i - 1] as string));
    if (isUnsorted && !this.keepsPeculiarity()) texts.sort();
    this.text = isList ? `[${texts.join()}]` : `${kind}(${texts.join()})`;
  }

  /** `copy` has no properties yet. */
  private kindTextOf(copy: object): string {
    if (Array.isArray(copy)) return `array${copy.length}`;
    if (!isPlainObject(copy)) return `@${Number(copy)}`;
    return Object.getPrototypeOf(copy) === null && this.keepsPeculiarity() ? 'bare' : '';
  }

  /** Notes a peculiarity, and returns whether the text shows it. */
  private keepsPeculiarity(): boolean {
    this.isUsual = false;
    return this.isExact;
  }
}

function textOfPrimitive(value: unknown): string {
  if (typeof value === 'string') return JSON.stringify(value).replace(ESCAPED, encodeURIComponent);
  if (typeof value === 'bigint') return `${value}n`;
  if (typeof value === 'function') throw notPlain(value);
  if (typeof value !== 'symbol') return String(value);
  const key = Symbol.keyFor(value);
  if (key === undefined) throw notPlain(value, "a symbol that isn't from Symbol.for");
  return `$${textOfPrimitive(key)}`;
}

function dataOf(object: object, name: string | symbol): unknown {
  const property = Object.getOwnPropertyDescriptor(object, name) as PropertyDescriptor;
  if (!('value' in property)) throw notPlain(object, 'a getter or setter');
  if (property.enumerable !== true) throw notPlain(object, "a property that isn't enumerable");
  return property.value;
}

/** Accepts the arrays, dates and objects of any JavaScript realm, but no instance of a subclass. */
function emptyCopyOf(value: object): object {
  const prototype = Object.getPrototypeOf(value) as object | null;
  if (Array.isArray(value)) {
    if (!Array.isArray(prototype) || !isPlainObject(prototype as unknown)) throw notPlain(value);
    return new Array<unknown>(value.length);
  }
  if (isPlainObject(value)) return prototype === null ? (Object.create(null) as object) : {};
  const isDate = !(Symbol.toStringTag in value) && Object.prototype.toString.call(value) === '[object Date]';
  if (!isDate || !isPlainObject(prototype)) throw notPlain(value);
  return structuredClone(value);
}

function notPlain(value: unknown, without?: string): Error {
  const data = without === undefined ? 'plain data' : `plain data without ${without}`;
  return invalidArgument('argument', value, `${data}, or the option 'key' for this method`);
}

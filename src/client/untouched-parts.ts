/**
 * `update` decodes a value, passes it to a function, and encodes the result. Decoding can lose what the function never
 * saw: the digits of a JSON number, or a property that a schema drops. This puts them back, or rejects the update.
 */
import { decodeExactUtf8, decodeUtf8, encodeUtf8, QuorateError } from '../foundation/base/index.js';
import type { ValueFormats } from '../foundation/ports/index.js';
import { isPlainObject } from './keys-and-values.js';
import type { CodedValue } from './value-forms.js';

/** JSON with access to the source text of its numbers. */
const EXACT_JSON = JSON as unknown as {
  parse(
    text: string,
    revive: (name: string, value: unknown, context: { source: string }) => unknown,
  ): unknown;
  rawJSON(text: string): unknown;
};

/** A JSON number that JavaScript would print differently, such as `1.0` or `9007199254740993`. */
class Literal {
  constructor(
    readonly value: number,
    readonly source: string,
  ) {}
}

/** The value that an update replaces. */
export interface Replaced {
  /** It was parsed as JSON. */
  readonly isJson: boolean;
  /** It has no envelope. */
  readonly isBare: boolean;
  /** Uncompressed. */
  readonly payload: Uint8Array;
}

/** Returns `next`, which is uncompressed, in the form of the value that it replaces. Throws WRONG_TYPE. */
export function keepForm(old: Replaced, next: CodedValue): CodedValue {
  if (old.isJson) return keepNumbers(decodeUtf8(old.payload), next);
  const staysBare = old.isBare && next.codec === 'bytes' && decodeExactUtf8(next.payload) === null;
  return staysBare ? { ...next, mayOmitEnvelope: true } : next;
}

/**
 * A number that is still in its place keeps its text. A rounded number must not be stored, so it is rejected if it has
 * moved, or if another number of the old value rounds to the same result.
 */
function keepNumbers(oldText: string, next: CodedValue): CodedValue {
  const sources = new Map<number, Set<string>>();
  const rounded = new Map<number, string>();
  let hasLiterals = false;
  const old = EXACT_JSON.parse(oldText, (_name, value, { source }) => {
    if (typeof value !== 'number') return value;
    sources.set(value, (sources.get(value) ?? new Set<string>()).add(source));
    if (source === String(value)) return value;
    if (digitsOf(source) !== digitsOf(String(value))) rounded.set(value, source);
    hasLiterals = true;
    return new Literal(value, source);
  });
  const refuse = (source: string): never => {
    throw wouldChange(`it has the number ${source}, which JavaScript can't represent exactly`);
  };
  if (next.codec !== 'json') for (const source of rounded.values()) refuse(source);
  if (next.codec !== 'json' || !hasLiterals) return next;

  const restore = (was: unknown, now: unknown): unknown => {
    if (Array.isArray(now)) return now.map((item, i) => restore(Array.isArray(was) ? was[i] : null, item));
    if (isPlainObject(now))
      return Object.fromEntries(
        Object.keys(now).map((name) => [name, restore(partOf(was, name), now[name])]),
      );
    if (typeof now !== 'number') return now;
    const isInPlace = was instanceof Literal && was.value === now;
    const source = rounded.get(now);
    if (source !== undefined && !(isInPlace && sources.get(now)?.size === 1)) refuse(source);
    return isInPlace ? EXACT_JSON.rawJSON(was.source) : now;
  };
  return {
    ...next,
    payload: encodeUtf8(JSON.stringify(restore(old, JSON.parse(decodeUtf8(next.payload))))),
  };
}

/** The significant digits of a number's text. */
function digitsOf(text: string): string {
  const digits = text.replace(/e.*|\D/gi, '');
  let end = digits.length;
  while (digits[end - 1] === '0') end--;
  return digits.slice(0, end).replace(/^0+/, '');
}

/**
 * Adds the properties that a schema has dropped to `next`. `stored` is the decoded value, and `seen` is what the schema
 * made of it. Returns `next` itself if nothing was dropped. Throws WRONG_TYPE.
 */
export function keepDropped(formats: ValueFormats, stored: unknown, seen: unknown, next: unknown): unknown {
  if (!dropsAny(stored, seen, new Set())) return next;
  if (isPlainObject(stored)) {
    if (!isPlainObject(next)) return next;
    const kept = Object.keys(stored).filter((name) => !Object.hasOwn(seen as object, name));
    return Object.fromEntries([
      ...kept.map((name) => [name, stored[name]]),
      ...Object.keys(next).map((name) => [
        name,
        keepDropped(formats, partOf(stored, name), partOf(seen, name), next[name]),
      ]),
    ]);
  }
  const [seenItems, nextItems] = [itemsOf(seen) ?? [], itemsOf(next) ?? []];
  if (nextItems.length === 0) return next;
  if (formats.areEqual(seen, next)) return stored;
  // Items have no identity, so they can be matched only if they are all still there, unchanged.
  const isAppended = formats.areEqual(seenItems, nextItems.slice(0, seenItems.length));
  if (isAppended && Array.isArray(stored) && Array.isArray(next))
    return [...stored, ...next.slice(seenItems.length)];
  throw wouldChange('the schema drops properties from items that the function has changed or moved');
}

function dropsAny(stored: unknown, seen: unknown, visited: Set<unknown>): boolean {
  if (typeof stored !== 'object' || visited.has(stored)) return false;
  visited.add(stored);
  if (isPlainObject(stored) && isPlainObject(seen))
    return Object.keys(stored).some(
      (name) => !Object.hasOwn(seen, name) || dropsAny(stored[name], seen[name], visited),
    );
  const seenItems = itemsOf(seen);
  return (
    seenItems !== null && (itemsOf(stored) ?? []).some((item, i) => dropsAny(item, seenItems[i], visited))
  );
}

function itemsOf(value: unknown): readonly unknown[] | null {
  return Array.isArray(value) ? value : value instanceof Map || value instanceof Set ? [...value] : null;
}

function partOf(value: unknown, name: string): unknown {
  return isPlainObject(value) && Object.hasOwn(value, name) ? value[name] : undefined;
}

export function wouldChange(reason: string): QuorateError {
  return new QuorateError(
    'WRONG_TYPE',
    `the update would also change other parts of the stored value: ${reason}; nothing was written`,
  );
}

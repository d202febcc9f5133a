/** Decides whether the default encoding can use JSON, which is several times as fast as the structured format. */
import { isPlainObject } from './keys-and-values.js';

const DEPTH_MAX = 100;

/** Whether `JSON.parse` would return exactly this value, in which no object occurs twice. */
export function isPlainData(value: unknown, seen = new Set<object>(), depth = 0): boolean {
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return true;
  if (typeof value === 'number') return Number.isFinite(value) && !Object.is(value, -0);
  if (typeof value !== 'object' || depth > DEPTH_MAX || seen.has(value) || 'toJSON' in value) return false;
  seen.add(value);
  if (Array.isArray(value)) {
    // A hole reads as undefined.
    for (const item of value) if (!isPlainData(item, seen, depth + 1)) return false;
    return true;
  }
  if (!isPlainObject(value) || Object.getPrototypeOf(value) === null) return false;
  if (Object.hasOwn(value, '__proto__') || Object.getOwnPropertySymbols(value).length > 0) return false;
  for (const name in value) if (!isPlainData(value[name], seen, depth + 1)) return false;
  return true;
}

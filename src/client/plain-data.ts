/**
 * The default encoding stores plain data as JSON, which is several times as fast as the structured format. Its codec is
 * `json`, which every release reads. A leading tab tells it from JSON that the caller chose, and may also read as text.
 */
import { encodeUtf8 } from '../foundation/base/index.js';
import { isPlainObject } from './keys-and-values.js';

const DEPTH_MAX = 100;
const MARK = '\t';

/** Returns null if the value isn't plain data. */
export function encodePlainData(value: unknown): Uint8Array | null {
  const isPlain = typeof value === 'object' && value !== null && isPlainData(value, new Set(), 0);
  return isPlain ? encodeUtf8(MARK + JSON.stringify(value)) : null;
}

/** Whether `encodePlainData` wrote this uncompressed payload. */
export function holdsPlainData(codec: string, payload: Uint8Array): boolean {
  return codec === 'json' && payload[0] === MARK.charCodeAt(0);
}

/** Whether `JSON.parse` would return exactly this value, in which no object occurs twice. */
function isPlainData(value: unknown, seen: Set<object>, depth: number): boolean {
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

/** Formats a decoded value like a JavaScript literal. Unlike JSON, this preserves dates, maps, sets and big integers. */
import { printable } from './bytes.js';

const BYTES_SHOWN_MAX = 256;
/** Shared references can expand exponentially, so the number of formatted values is limited. */
const SPARE_VALUES = 20_000;
const VALUES_MAX = 1_000_000;
const DEPTH_MAX = 32;

/** `encodedBytes` is the size that the value was decoded from. Without shared references, each value takes at least a byte. */
export function formatValue(root: unknown, encodedBytes = 0): string {
  let remaining = Math.min(VALUES_MAX, SPARE_VALUES + encodedBytes);
  const parents: object[] = [];

  const format = (value: unknown): string => {
    remaining--;
    if (typeof value === 'string') return formatString(value);
    if (typeof value === 'bigint') return charge(`${value}n`);
    if (Object.is(value, -0)) return '-0';
    if (typeof value !== 'object' || value === null) return String(value);
    if (value instanceof Date) return `Date(${value.toJSON() ?? 'invalid'})`;
    if (value instanceof RegExp || value instanceof URL) return charge(String(value));
    if (value instanceof ArrayBuffer) return formatBytes('ArrayBuffer', new Uint8Array(value));
    if (value instanceof Uint8Array) return formatBytes('Uint8Array', value);
    if (parents.includes(value)) return '[Circular]';
    if (parents.length === DEPTH_MAX) return '…';
    parents.push(value);
    const text = formatContainer(value);
    parents.pop();
    return text;
  };

  const formatContainer = (value: object): string => {
    if (value instanceof Map) return block('Map {', value, ([key, item]) => `${format(key)} => ${format(item)}`, '}');
    if (value instanceof Set) return block('Set {', value, format, '}');
    if (Symbol.iterator in value) return block('[', value as Iterable<unknown>, format, ']');
    return block('{', Object.entries(value), ([key, item]) => `${formatString(key)}: ${format(item)}`, '}');
  };

  const block = <T>(open: string, items: Iterable<T>, formatItem: (item: T) => string, close: string): string => {
    const indent = '  '.repeat(parents.length);
    const lines: string[] = [];
    for (const item of items) {
      if (remaining <= 0) {
        lines.push(`${indent}…`);
        break;
      }
      lines.push(indent + formatItem(item));
    }
    return lines.length === 0 ? open + close : `${open}\n${lines.join(',\n')}\n${indent.slice(2)}${close}`;
  };

  const formatString = (text: string): string => JSON.stringify(charge(text));

  /** Long text counts as several values. */
  const charge = (text: string): string => {
    remaining -= Math.floor(text.length / 100);
    return text;
  };

  return format(root);
}

function formatBytes(type: string, bytes: Uint8Array): string {
  return `${type}(${bytes.length}) ${printable(bytes.subarray(0, BYTES_SHOWN_MAX))}${bytes.length > BYTES_SHOWN_MAX ? '…' : ''}`;
}

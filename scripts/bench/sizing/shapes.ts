/** The shapes of data whose memory the `sizing` suite measures. Pure. */
import type { Words } from './client.js';

export interface Shape {
  readonly label: string;
  /** How many commands are measured at scale 1, and how many elements each adds. */
  readonly commands: number;
  readonly elements: number;
  readonly commandOf: (n: number) => Words;
}

/** The words that `wordsOf` returns for each of the `count` elements of command `n`. Elements are numbered across commands. */
export function elementsOf(n: number, count: number, wordsOf: (element: number) => Words): Words {
  const words: (string | number)[] = [];
  for (let element = n * count; element < (n + 1) * count; element++) words.push(...wordsOf(element));
  return words;
}

/** A unique text of this length. */
export function textOf(n: number, bytes: number): string {
  return String(n).padStart(bytes, 'x');
}

/** Multiplying by an odd number visits the 32-bit integers in a scattered order. */
function scattered(n: number): number {
  return Math.imul(n, 0x9e3779b1) >>> 0;
}

export const SHAPES: Readonly<Record<string, Shape>> = {
  strings: {
    label: 'String: a key of 16 bytes with a value of 100',
    commands: 1000,
    elements: 500,
    commandOf: (n) => ['MSET', ...elementsOf(n, 500, (i) => [textOf(i, 16), textOf(i, 100)])],
  },
  records: {
    label: 'Field of a hash with 10 fields: a name of 6 bytes with a value of 16',
    commands: 120_000,
    elements: 10,
    commandOf: (n) => ['HSET', textOf(n, 16), ...elementsOf(n, 10, (i) => [`field${i % 10}`, textOf(i, 16)])],
  },
  buckets: {
    label: 'Field of a hash with 400 fields: a number below 400 with a value of up to 7 digits',
    commands: 6000,
    elements: 400,
    commandOf: (n) => ['HSET', textOf(n, 16), ...elementsOf(n, 400, (i) => [i % 400, i % 10_000_000])],
  },
  integers: {
    label: 'Member of a set of 400 integers with up to 8 digits',
    commands: 8000,
    elements: 400,
    commandOf: (n) => ['SADD', textOf(n, 16), ...elementsOf(n, 400, (i) => [scattered(i) % 2 ** 25])],
  },
  list: {
    label: 'Element of a long list: 100 bytes',
    commands: 1000,
    elements: 500,
    commandOf: (n) => ['RPUSH', 'list', ...elementsOf(n, 500, (i) => [textOf(i, 100)])],
  },
  ranking: {
    label: 'Member of a large sorted set: 16 bytes',
    commands: 600,
    elements: 500,
    commandOf: (n) => ['ZADD', 'ranking', ...elementsOf(n, 500, (i) => [scattered(i), textOf(i, 16)])],
  },
  stream: {
    label: 'Entry of a stream: 4 fields, with 34 bytes of names and values of 2 or 3 bytes',
    commands: 500_000,
    elements: 1,
    commandOf: (n) => [
      ...['XADD', 'stream', '*', 'sensor_id', 100 + (n % 900), 'temperature', 15 + (n % 17)],
      ...['humidity', 30 + (n % 41), 'status', 'ok'],
    ],
  },
};

/** The values of a run with `--values`: their keys and sizes, and the comparison of each read with what was written. */
import type { Prng } from '../../src/foundation/base/index.js';
import { largeValue, recordedValue } from './values.js';

const KIB = 1024;
const MIB = 1024 * KIB;
const BYTES_MIN = 100;
const BYTES_MAX = 8 * MIB;
/** Nodes keep values between these sizes in reused buffers (docs/design/memory.md#large-buffers). */
const POOLED_BYTES_MIN = 8 * KIB;
const POOLED_BYTES_MAX = 2 * MIB;
/** The sizes near which a node changes how it handles a value. The headers of a request count too. */
const THRESHOLDS = [POOLED_BYTES_MIN, 64 * KIB, 128 * KIB, 256 * KIB, MIB, POOLED_BYTES_MAX];
const HEADER_BYTES_MAX = 128;

/** This many bytes of a value are enough to tell which write it came from. */
export const IDENTIFYING_BYTES = 24;

/**
 * There are few keys, so that they are overwritten while they are read. The keys of a group are in one shard. The same
 * keys are used for the whole run, so that values don't pile up.
 */
export const KEY_GROUPS: readonly (readonly string[])[] = ['a', 'b', 'c', 'd', 'e', 'f'].map((tag) => [
  `large:{${tag}}:0`,
  `large:{${tag}}:1`,
]);

export const READ_WAYS = [
  'GET',
  'pipeline',
  'MGET',
  'GETRANGE',
  'slow reader',
  'quitting reader',
  'proxy',
  'SDK',
  'HTTP',
] as const;
export type ReadWay = (typeof READ_WAYS)[number];

export const SIZE_CLASSES = ['below 8 KiB', '8 KiB to 2 MiB', 'above 2 MiB'] as const;
export type SizeClass = (typeof SIZE_CLASSES)[number];

/** The first and last byte, as in GETRANGE. Negative positions count from the end. */
export type ByteRange = readonly [number, number];
export const WHOLE: ByteRange = [0, -1];

export interface Received {
  readonly text: string;
  /** The length that the reply announced, if the connection ended before all of it had arrived. */
  readonly announcedBytes?: number;
}

/** A read that returned a value. */
export interface ComparedRead {
  readonly way: ReadWay;
  /** The number of bytes that were received and compared. */
  readonly bytes: number;
  /** Whether a write to the key was acknowledged during the read. */
  readonly wasOverwritten: boolean;
  readonly problem: string | null;
}

interface Write {
  readonly name: string;
  readonly bytes: number;
  /** The value in the history. */
  readonly recorded: string;
}

export function sizeClassOf(bytes: number): SizeClass {
  if (bytes < POOLED_BYTES_MIN) return 'below 8 KiB';
  return bytes <= POOLED_BYTES_MAX ? '8 KiB to 2 MiB' : 'above 2 MiB';
}

export function drawSize(prng: Prng): number {
  const logarithmic = (min: number, max: number): number => Math.round(min * (max / min) ** prng.unit());
  const share = prng.unit();
  if (share < 0.02) return BYTES_MIN;
  if (share < 0.1) return logarithmic(BYTES_MIN, POOLED_BYTES_MIN);
  if (share < 0.2) return prng.pick(THRESHOLDS) + 1 - prng.below(HEADER_BYTES_MAX);
  if (share < 0.94) return logarithmic(POOLED_BYTES_MIN, POOLED_BYTES_MAX);
  return share < 0.98 ? logarithmic(POOLED_BYTES_MAX, BYTES_MAX) : BYTES_MAX;
}

/** Returns a range that has at least `IDENTIFYING_BYTES` of every value, whatever its size. */
export function drawRange(prng: Prng): ByteRange {
  const bytes = drawSize(prng);
  if (prng.chance(0.5)) return [-bytes, -1];
  const first = prng.below(BYTES_MIN - IDENTIFYING_BYTES);
  return [first, first + bytes - 1];
}

/** Keeps only the name and size of each write, and generates its bytes again to compare them. */
export class LargeValues {
  private readonly writes = new Map<string, Write[]>();
  private count = 0;

  /** Returns a new value, which reads of the key may return from now on. */
  create(key: string, bytes: number): { readonly text: string; readonly recorded: string } {
    const name = `write ${++this.count}`;
    const text = largeValue(name, bytes);
    const recorded = recordedValue(text);
    const writes = this.writes.get(key) ?? [];
    writes.push({ name, bytes, recorded });
    this.writes.set(key, writes);
    return { text, recorded };
  }

  /**
   * Finds the write that the first bytes came from, and compares the rest with it. `recorded` is that write's whole
   * value in the history, so that a part of a value is checked for linearizability too.
   */
  compare(
    key: string,
    range: ByteRange,
    { text, announcedBytes = text.length }: Received,
  ): { readonly recorded: string; readonly problem: string | null } {
    const wrong = (problem: string) => ({ recorded: `wrong: ${recordedValue(text)}`, problem });
    const head = text.slice(0, IDENTIFYING_BYTES);
    const write = this.writes.get(key)?.findLast(({ name, bytes }) => {
      const [from] = boundsOf(range, bytes);
      return largeValue(name, from + IDENTIFYING_BYTES, from) === head;
    });
    if (write === undefined)
      return wrong(`its ${announcedBytes} bytes start with ${excerpt(text, 0)}, as no write to the key does`);
    const [from, to] = boundsOf(range, write.bytes);
    const what = `${write.name} (${write.bytes} bytes)`;
    if (announcedBytes !== to - from)
      return wrong(`it has ${announcedBytes} bytes of ${what}, not ${to - from}`);
    const expected = largeValue(write.name, from + text.length, from);
    if (text === expected) return { recorded: write.recorded, problem: null };
    let at = 0;
    while (text[at] === expected[at]) at++;
    return wrong(
      `from byte ${from + at} of ${what}, it has ${excerpt(text, at)}, not ${excerpt(expected, at)}`,
    );
  }
}

/** Returns the start and the exclusive end of the range in a value of this size. */
function boundsOf([first, last]: ByteRange, bytes: number): [number, number] {
  return [
    first < 0 ? Math.max(0, bytes + first) : first,
    last < 0 ? bytes + last + 1 : Math.min(bytes, last + 1),
  ];
}

function excerpt(text: string, at: number): string {
  return JSON.stringify(text.slice(at, at + IDENTIFYING_BYTES));
}

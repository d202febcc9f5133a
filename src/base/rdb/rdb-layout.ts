/**
 * How the layouts of RDB are described. A value may be larger than memory, and RESTORE must be able to pause. So a layout is a
 * generator of small steps, which its driver (rdb-reader.ts, or RESTORE) runs one at a time. It also yields the elements that it
 * has decoded (base/elements.ts). They may be views of the driver's strings.
 */
import { EMPTY_BYTES, type ByteReader } from '../bytes.js';
import type { Element } from '../elements.js';
import { readLength, readStringHead } from './rdb-strings.js';

/**
 * Reads a few bytes and returns a number, which the layout gets. With `skips` that is a number of bytes to skip. If bytes are
 * missing, it is run again later.
 */
export interface Step {
  readonly read: (reader: ByteReader) => number;
  readonly skips?: true;
}

/** It throws `MalformedRdb` or `ShortBytesError` for a damaged value. */
export type Layout<Result = void> = Generator<Step | Element, Result, number>;

/** What a value's layout and its driver share. */
export class ValueState {
  /** The result of the last `WHOLE_STRING`. */
  string: Uint8Array = EMPTY_BYTES;
  /** Why the value can't be copied although it is intact; null if it can. The layout still runs to its end. */
  problem: string | null = null;
}

export const TOO_LARGE = 'the value is too large';

export const LENGTH: Step = { read: readLength };
/** Skips a string. */
export const STRING: Step = { read: readStringHead, skips: true };
/** The driver reads this string itself, into `ValueState.string`. If it is too long, it sets `problem` and skips it. */
export const WHOLE_STRING: Step = { ...STRING };
/** Reads nothing. It lets the driver count work, and pause. */
export const TICK: Step = { read: () => 0 };
export const skipped = (byteCount: number): Step => ({ read: () => byteCount, skips: true });

export function isElement(yielded: Step | Element): yielded is Element {
  return Array.isArray(yielded);
}

/** A step whose result is not a number. */
export function* take<T>(read: (reader: ByteReader) => T): Layout<T> {
  let result: T | undefined;
  yield {
    read(reader) {
      result = read(reader);
      return 0;
    },
  };
  return result as T;
}

export function* sequence(...steps: readonly Step[]): Layout {
  for (const step of steps) yield step;
}

/** A count, and as many times the steps. */
export function* repeated(...steps: readonly Step[]): Layout {
  for (let left = yield LENGTH; left > 0; left--) for (const step of steps) yield step;
}

/**
 * Building blocks for layouts, which describe how an RDB value is parsed. A value may be larger than memory, and
 * RESTORE must be able to pause. A layout is therefore a generator of small steps. The code that runs the steps, one at
 * a time, is called the driver (rdb-reader.ts or RESTORE). The layout also yields the elements that it decodes
 * (foundation/base/elements.ts). An element may share its memory with a string that the driver has read.
 */
import { EMPTY_BYTES, type ByteReader, type Element } from '../../foundation/base/index.js';
import { readLength, readStringHead } from './rdb-strings.js';

/**
 * A step reads a few bytes and returns a number, which is passed back to the layout. If `skips` is set, the driver
 * skips that number of bytes. If the input is incomplete, the step is run again later.
 */
export interface Step {
  readonly read: (reader: ByteReader) => number;
  readonly skips?: true;
}

/** A layout throws `MalformedRdb` or `ShortBytesError` if the value is corrupt. */
export type Layout<Result = void> = Generator<Step | Element, Result, number>;

/** The state that a value's layout shares with its driver. */
export class ValueState {
  /** The result of the last `WHOLE_STRING`. */
  string: Uint8Array = EMPTY_BYTES;
  /**
   * Why an otherwise valid value can't be loaded into Quorate, or null if it can. The layout runs to its end either
   * way.
   */
  problem: string | null = null;
}

export const TOO_LARGE = 'the value is too large';

export const LENGTH: Step = { read: readLength };
/** Skips a string. */
export const STRING: Step = { read: readStringHead, skips: true };
/**
 * Makes the driver read a string into `ValueState.string`. If the string is too long, the driver skips it and sets
 * `problem`.
 */
export const WHOLE_STRING: Step = { ...STRING };
/** Reads nothing, but gives the driver a chance to count work and pause. */
export const TICK: Step = { read: () => 0 };
export const skipped = (byteCount: number): Step => ({ read: () => byteCount, skips: true });

export function isElement(yielded: Step | Element): yielded is Element {
  return Array.isArray(yielded);
}

/** Runs `read` as one step and returns its result. Use this for results that aren't numbers. */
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

/** Reads a count, then runs the steps that many times. */
export function* repeated(...steps: readonly Step[]): Layout {
  for (let left = yield LENGTH; left > 0; left--) for (const step of steps) yield step;
}

/** Tunes V8's optimizing compiler. */
import v8 from 'node:v8';

/**
 * Makes V8 inline functions of up to 110 bytes of bytecode, instead of 27, even after a caller has used up its budget for
 * inlining. That covers helpers such as `ByteWriter.u8` and `WorkBudget.charge`, which a script calls thousands of times
 * (docs/design/requests.md#short-paths). This applies for the rest of the process's life.
 *
 * A larger budget speeds up scripts too, but loses as much in compile time. A higher `--max-valid-polymorphic-map-count`
 * removes the slow lookups in Raft messages, but each rare type of message then discards optimized code.
 */
export function inlineSmallFunctions(): void {
  v8.setFlagsFromString('--max-inlined-bytecode-size-small=110');
}

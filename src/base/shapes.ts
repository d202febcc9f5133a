/** Keeps optimized code from being discarded while a node is idle. */

const samples: object[] = [];

/**
 * Keeps one instance of a short-lived class alive, so that commands don't slow down after an idle period.
 *
 * On an idle node, garbage collection drops the hidden class ("shape") of any class without live instances, and V8 then
 * discards all optimized code that uses it. The sample must have the same shape as the real instances. A field that
 * will hold fractions must therefore start as a double, such as `-Infinity`. Object literals need no sample, because V8
 * keeps their shapes, unless they use a spread.
 */
export function keepShape(sample: object): void {
  samples.push(sample);
}

/** Keeps optimized code from being discarded while a node is idle. */

const samples: object[] = [];

/**
 * Keeps one instance of a short-lived class alive, so that commands don't slow down after an idle period.
 *
 * On an idle node, garbage collection drops the hidden class ("shape") of any class without live instances, and V8 then
 * discards all optimized code that uses it. A field that will hold fractions must start as a double, such as
 * `-Infinity`, or real objects will get a different shape from the sample. Object literals keep their shape unless they
 * use a spread.
 */
export function keepShape(sample: object): void {
  samples.push(sample);
}

/** Keeps optimized code from being discarded while a node is idle. */

const samples: object[] = [];

/**
 * Keeps a sample of a short-lived class alive, so that the first commands after a pause are as fast as the others.
 *
 * The garbage collection of an idle node drops the hidden class ("shape") of objects that don't exist at the moment, and V8 then
 * discards all optimized code that uses it. A field that will hold fractions must start as a double, such as `-Infinity`, or real
 * objects get another shape than the sample. Object literals keep their shape, unless they have a spread.
 */
export function keepShape(sample: object): void {
  samples.push(sample);
}

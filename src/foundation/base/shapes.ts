/** Keeps optimized code from being discarded while a node is idle. */

const samples: object[] = [];

/**
 * Keeps one instance of a short-lived class alive, so that commands don't slow down after an idle period.
 *
 * On an idle node, garbage collection drops the hidden class ("shape") of any class without live instances, and V8 then
 * discards all optimized code that uses it. Object literals need no sample, because V8 keeps their shapes, unless they
 * use a spread. The sample is modified, and must not be used.
 *
 * To find such classes, run a node with `node --trace-deopt`, and look for "weak objects" after a pause.
 */
export function keepShape(sample: object): void {
  // A class gets a new shape when an integer field first holds a double, which even a log index can be. A field that has
  // held null accepts any value, so the sample's shape stays the current one.
  for (const [name, value] of Object.entries(sample))
    if (Number.isInteger(value)) Reflect.set(sample, name, null);
  samples.push(sample);
}

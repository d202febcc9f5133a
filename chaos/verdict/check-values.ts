/**
 * Checks that the reads of a run with `--values` returned exactly the bytes that were written, and that there were
 * enough of each kind. The minimums are so low that a starved machine reaches them too. As a speed check, they couldn't
 * fail there.
 */
import { READ_WAYS, SIZE_CLASSES, sizeClassOf, type ComparedRead } from '../clients/large-values.js';
import { firstFew, type Check } from './check.js';

/** The minimum rates per second, of the reads of pooled sizes, and of every other kind of read. */
const POOLED_MIN = 1;
const EACH_KIND_MIN = 1 / 30;

export function checkValues(reads: readonly ComparedRead[], durationMs: number): Check {
  const large = reads.filter(({ bytes }) => sizeClassOf(bytes) !== 'below 8 KiB');
  const kinds = [
    ...SIZE_CLASSES.map((name) => ({
      name,
      count: reads.filter(({ bytes }) => sizeClassOf(bytes) === name).length,
    })),
    ...READ_WAYS.map((name) => ({
      name: `large by ${name}`,
      count: large.filter(({ way }) => way === name).length,
    })),
    { name: 'large and overwritten meanwhile', count: large.filter((read) => read.wasOverwritten).length },
  ];
  const tooFew = kinds.flatMap(({ name, count }) => {
    const countMin = Math.ceil(
      ((name === '8 KiB to 2 MiB' ? POOLED_MIN : EACH_KIND_MIN) * durationMs) / 1000,
    );
    return count < countMin ? [`only ${count} reads were "${name}"; expected at least ${countMin}`] : [];
  });
  const wrong = reads.flatMap(({ way, problem }) => (problem === null ? [] : [`${way} of ${problem}`]));
  const bytes = reads.reduce((sum, read) => sum + read.bytes, 0);
  const longest = reads.reduce((most, read) => Math.max(most, read.bytes), 0);
  return {
    name: 'values',
    holds:
      `all ${Math.round(bytes / 1e6)} MB of ${reads.length} reads of up to ${longest} bytes were as written ` +
      `(${kinds.map(({ name, count }) => `${count} ${name}`).join(', ')})`,
    problems: [...firstFew(wrong), ...tooFew],
  };
}

/**
 * The seed that caught each mutant in its arena, which names the scenario if there is one. A record only saves time: an
 * unrelated change can shift what a seed does, and the search then continues with the other seeds.
 */
import { readFileSync, writeFileSync } from 'node:fs';

export const SEEDS_FILE = 'test/sim/mutants/recorded-seeds.json';

export function readRecordedSeeds(file = SEEDS_FILE): Record<string, number> {
  return JSON.parse(readFileSync(file, 'utf8')) as Record<string, number>;
}

/** Returns the recorded seed, followed by the other seeds from 1 to `count`. */
export function seedsToTry(recorded: number | null, count: number): number[] {
  const seeds = Array.from({ length: count }, (_, i) => i + 1);
  return recorded === null ? seeds : [recorded, ...seeds.filter((seed) => seed !== recorded)];
}

/** Replaces the records of the caught mutants, and drops those of mutants that no longer exist. */
export function recordSeeds(
  caught: readonly (readonly [name: string, seed: number])[],
  mutants: readonly { readonly name: string }[],
  file = SEEDS_FILE,
): void {
  const seeds = { ...readRecordedSeeds(file), ...Object.fromEntries(caught) };
  const names = mutants.map(({ name }) => name).sort();
  writeFileSync(file, `${JSON.stringify(seeds, names, 2)}\n`);
}

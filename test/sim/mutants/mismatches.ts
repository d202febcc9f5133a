/** Finds the mutants that no longer fit the source, because a line was reworded or a name has changed. */
import { unknownNames } from '../../support/unknown-names.js';
import { editsOf, plant, type Mutant } from './mutant.js';

export function findMismatches(mutants: readonly Mutant[], read: (file: string) => string): string[] {
  return mutants.flatMap((mutant) => {
    try {
      check(mutant, read);
      return [];
    } catch (error) {
      return `${mutant.name}: ${(error as Error).message}`;
    }
  });
}

function check(mutant: Mutant, read: (file: string) => string): void {
  for (const [file, edits] of Map.groupBy(editsOf(mutant), (edit) => edit.file)) {
    const source = read(file);
    let changed = source;
    for (const edit of edits) {
      if (edit.find === edit.replace) throw new Error(`${file}: the edit changes nothing`);
      changed = plant(changed, edit);
    }
    const unknown = unknownNames(source, edits.map(({ replace }) => replace).join('\n'));
    if (unknown.length > 0) throw new Error(`${file} has no ${unknown.join(', ')}`);
  }
}

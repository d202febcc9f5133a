/** Finds the valid name that is closest to a misspelled one, to suggest it to the user. */

/** Longer input gets no suggestion. No valid name is anywhere near this long, and comparing long texts is slow. */
const LENGTH_MAX = 128;

/** Returns the name with the smallest edit distance, or null if none is close enough. */
export function nearestName<Name extends string>(wanted: string, names: readonly Name[]): Name | null {
  if (wanted.length > LENGTH_MAX) return null;
  const plain = plainOf(wanted);
  let nearest: Name | null = null;
  let fewest = Math.max(1, Math.floor(plain.length / 4)) + 1;
  for (const name of names) {
    // The user may have omitted the section, as in `tickMs` for `raft.tickMs`.
    const changes = Math.min(changesBetween(plain, plainOf(name)), lastPartOf(name) === plain ? 1 : Infinity);
    if (changes >= fewest) continue;
    fewest = changes;
    nearest = name;
  }
  return nearest;
}

function plainOf(name: string): string {
  return name.toLowerCase().replaceAll(/[^a-z0-9]/g, '');
}

function lastPartOf(name: string): string {
  return plainOf(name.slice(name.lastIndexOf('.') + 1));
}

/** Levenshtein distance, computed row by row. */
function changesBetween(from: string, to: string): number {
  let row = Array.from({ length: to.length + 1 }, (_, i) => i);
  for (const [i, letter] of [...from].entries()) {
    const next = [i + 1];
    for (let j = 0; j < to.length; j++) {
      const exchanged = (row[j] ?? 0) + (letter === to[j] ? 0 : 1);
      next.push(Math.min(exchanged, (row[j + 1] ?? 0) + 1, (next[j] ?? 0) + 1));
    }
    row = next;
  }
  return row[to.length] ?? 0;
}

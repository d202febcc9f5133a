/**
 * Reduces a failing run's faults to a minimal set by delta debugging (Zeller and Hildebrandt, 2002, "ddmin"). Seeds are
 * fixed, so the remaining faults happen as before. The rest of the run changes and may no longer fail, so every
 * candidate is replayed. The result is minimal in that none of the last round's chunks can be removed.
 */
export interface Shrunk {
  readonly faults: readonly number[];
  readonly runs: number;
  /** False if time ran out first, so that fewer faults might be enough. */
  readonly isMinimal: boolean;
}

/** `fails` replays the run with only the given faults. `isTimeOver` is called before every run. */
export function shrink(
  all: readonly number[],
  fails: (faults: readonly number[]) => boolean,
  isTimeOver: () => boolean,
): Shrunk {
  let runs = 0;
  let isCut = false;
  const stillFails = (faults: readonly number[]): boolean => {
    isCut ||= isTimeOver();
    if (isCut) return false;
    runs++;
    return fails(faults);
  };
  const result = (faults: readonly number[]): Shrunk => ({ faults, runs, isMinimal: !isCut });
  if (stillFails([])) return result([]);
  let left = [...all];
  let parts = Math.min(2, left.length);
  while (left.length > 1 && !isCut) {
    const chunks = cutInto(left, parts);
    const rests = chunks.map((chunk) => left.filter((fault) => !chunk.includes(fault)));
    // With two chunks, each is the other's complement.
    const alone = chunks.find(stillFails);
    const rest = alone === undefined && parts > 2 ? rests.find(stillFails) : undefined;
    if (alone !== undefined) {
      left = alone;
      parts = Math.min(2, left.length);
    } else if (rest !== undefined) {
      left = rest;
      parts = Math.max(2, parts - 1);
    } else if (parts < left.length) {
      parts = Math.min(left.length, parts * 2);
    } else break;
  }
  return result(left);
}

/** Consecutive parts whose sizes differ by at most one. */
function cutInto(list: readonly number[], parts: number): number[][] {
  return Array.from({ length: parts }, (_, i) =>
    list.slice(Math.floor((i * list.length) / parts), Math.floor(((i + 1) * list.length) / parts)),
  );
}

/** The interface of the Lua fuzzer's two modes, and the code that shrinks a failing program. */

export interface Mode {
  /** Generates the program for a seed. Each character is one byte. */
  generate(seed: number): string;
  /** Runs a program, using the seed for all other random choices. Returns what went wrong, or null. */
  check(source: string, seed: number): Promise<string | null>;
  /** Statistics of the programs so far. */
  summary(): string;
}

/** Longer runs of lines are only tried at multiples of their length. */
const SLIDING_LINES_MAX = 8;

/** Removes runs of lines as long as the program still fails. */
export async function shrink(source: string, fails: (source: string) => Promise<boolean>): Promise<string> {
  let lines = source.split('\n');
  for (let before = Infinity; lines.length < before;) {
    before = lines.length;
    for (let count = before >> 1; count > 0; count = count > 2 * SLIDING_LINES_MAX ? count >> 1 : count - 1) {
      for (let at = 0; at + count <= lines.length;) {
        const rest = lines.toSpliced(at, count);
        if (await fails(rest.join('\n'))) lines = rest;
        else at += count > SLIDING_LINES_MAX ? count >> 2 : 1;
      }
    }
  }
  return lines.join('\n');
}

/** Formats a byte string for the terminal. */
export function printable(text: string, lengthMax = 400): string {
  return JSON.stringify(text.length > lengthMax ? `${text.slice(0, lengthMax)}...` : text);
}

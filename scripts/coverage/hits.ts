/**
 * Records which statements have run. Every instrumented module imports this one.
 *
 * All threads and processes share one file, which has a byte for each statement. The byte is written when the statement
 * first runs, so there is nothing to merge, and a killed process loses nothing.
 */
import fs from 'node:fs';

// Tests may replace these functions later.
const { closeSync, openSync, readFileSync, writeSync } = fs;
const file = process.env['QUORATE_TEST_COVERAGE'];

/** Empty in a process that a test has started without its environment. Such a process isn't counted. */
export const $hits = new Uint8Array(file === undefined ? [] : readFileSync(file));

export function $hit(statement: number): void {
  if (file === undefined) return;
  $hits[statement] = 1;
  try {
    const descriptor = openSync(file, 'r+');
    try {
      writeSync(descriptor, $hits, statement, 1, statement);
    } finally {
      closeSync(descriptor);
    }
  } catch {
    // Some tests limit the number or size of a process's files. The statement then stays uncovered.
  }
}

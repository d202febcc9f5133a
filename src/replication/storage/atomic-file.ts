/**
 * Writes a small file atomically: write a temporary file, fsync it, rename it, and fsync the directory. This file also
 * has `runSteps`, a helper for such callback chains.
 */
import type { Done, Files, OpenFile, Timers } from '../../foundation/ports/index.js';

export type Step = (next: Done) => void;

/** Runs the steps in sequence, stopping at the first error. */
export function runSteps(steps: readonly Step[], done: Done): void {
  let at = 0;
  const next: Done = (error) => {
    if (error) return done(error);
    const step = steps[at++];
    if (step) step(next);
    else done(null);
  };
  next(null);
}

const WAIT_POLL_MS = 5;

/** Polls until `check` returns true or an error. For rare background work that shouldn't add hooks to a hot path. */
export function waitUntil(timers: Timers, check: () => Error | boolean, done: Done): void {
  const outcome = check();
  if (outcome === false) timers.after(WAIT_POLL_MS, () => waitUntil(timers, check, done));
  else done(outcome === true ? null : outcome);
}

/** Closes the file, then reports `error` or, if there is none, any error from closing. */
export function closeAfter(file: OpenFile, error: Error | null, done: Done): void {
  file.close((closeError) => done(error ?? closeError));
}

export function writeAtomically(
  files: Files,
  directory: string,
  name: string,
  content: Uint8Array | ((file: OpenFile, written: Done) => void),
  done: Done,
  mode: 'create' | 'private' = 'create',
): void {
  const temporary = `${directory}/${name}.tmp`;
  files.open(temporary, mode, (error, file) => {
    if (error || !file) return done(error);
    const write: Step = (next) =>
      typeof content === 'function' ? content(file, next) : file.write(0, content, next);
    runSteps([write, (next) => file.sync(next)], (writeError) =>
      closeAfter(file, writeError, (failure) => {
        if (failure) return done(failure);
        runSteps(
          [
            (next) => files.rename(temporary, `${directory}/${name}`, next),
            (next) => files.syncDirectory(directory, next),
          ],
          done,
        );
      }),
    );
  });
}

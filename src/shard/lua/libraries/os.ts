/** The `os` library, which in Redis has only `clock`. */
import { defineLibrary } from '../library.js';

/** A call takes 10 µs on this clock, about as long as one round of a loop that calls a command. */
const CALLS_PER_SECOND = 100_000;

/** Every replica must see the same times, so the clock counts its own calls. A loop that waits for it still ends. */
class Clock {
  calls = 0;
}

export const OS_LIBRARY = defineLibrary({
  clock: (runtime) => ++runtime.state(Clock).calls / CALLS_PER_SECOND,
});

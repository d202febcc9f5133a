/**
 * The only reasons for a test to let a fixed amount of real time pass. In each, the time is itself the input, so a slow
 * machine can't make the test fail. To wait for something, poll for it with `until` or `expect.poll`.
 */

/** With `ref: false`, the timer doesn't keep the process alive. */
type Pause = (durationMs: number, value?: undefined, options?: { readonly ref: boolean }) => Promise<void>;

/** Keeps an injected fault or delay in effect. */
export const holdFault: Pause;
/** Lets a TTL end that the server has already acknowledged. */
export const letExpire: Pause;
/** A period in which something must not happen. The test checks that afterward. */
export const observeQuiet: Pause;
/** The interval between two rounds of a loop that sends requests, retries or polls. */
export const pace: Pause;

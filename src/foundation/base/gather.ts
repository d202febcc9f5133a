/** Runs asynchronous steps concurrently and collects their results, like `Promise.all` for code that uses callbacks. */

/**
 * Calls `step` for every item, and then calls `done` with the results in the order of the items. Each step must call
 * `reply` exactly once, so a step that can fail replies with a value that says so. If there are no items, or all steps
 * reply synchronously, `done` is called before this returns.
 */
export function gather<Item, Result = void>(
  items: readonly Item[],
  step: (item: Item, reply: (result: Result) => void) => void,
  done: (results: Result[]) => void,
): void {
  const results: Result[] = [];
  // The extra 1 holds back `done` until every step has started.
  let pending = items.length + 1;
  const countDown = (): void => {
    if (--pending === 0) done(results);
  };
  items.forEach((item, i) =>
    step(item, (result) => {
      results[i] = result;
      countDown();
    }),
  );
  countDown();
}

/** Runs the tasks of one key one after the other, in the order of the calls. Keys without tasks take no memory. */
export class KeyedQueue {
  /** For each key, when its last task has ended. Never rejected. */
  private readonly ends = new Map<string, Promise<void>>();

  /**
   * A key's first task begins within this call. Later ones wait through `limit`, and never run if that rejects. `isLast`: no other
   * task waits behind this one.
   */
  run<T>(
    key: string,
    limit: (turn: Promise<void>) => Promise<void>,
    task: (isLast: boolean) => Promise<T>,
  ): Promise<T> {
    const earlier = this.ends.get(key);
    const result =
      earlier === undefined ? task(true) : limit(earlier).then(() => task(this.ends.get(key) === end));
    const forget = (): void => {
      if (this.ends.get(key) === end) this.ends.delete(key);
    };
    // A task that gave up waiting must not let the next one overtake those before it.
    const end: Promise<void> = result.then(forget, () => (earlier ?? Promise.resolve()).then(forget));
    this.ends.set(key, end);
    return result;
  }

  has(key: string): boolean {
    return this.ends.has(key);
  }
}

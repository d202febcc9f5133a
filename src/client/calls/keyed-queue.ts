/** Runs the tasks of one key one after the other, in the order of the calls. Keys without tasks take no memory. */
export class KeyedQueue {
  /** For each key, when its last task has ended. Never rejected. */
  private readonly ends = new Map<string, Promise<void>>();

  /** A key's first task begins within this call. */
  run<T>(key: string, task: () => Promise<T>): Promise<T> {
    const result = this.ends.get(key)?.then(task) ?? task();
    const forget = (): void => {
      if (this.ends.get(key) === end) this.ends.delete(key);
    };
    const end = result.then(forget, forget);
    this.ends.set(key, end);
    return result;
  }

  /** Resolves when the tasks that the key has now have ended; undefined if it has none. */
  endOf(key: string): Promise<void> | undefined {
    return this.ends.get(key);
  }
}

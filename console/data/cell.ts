/** An observable value that lives outside the components. Components that use it re-render when it changes. */
import { useLayoutEffect, useState } from 'preact/hooks';

export class Cell<T> {
  readonly listeners = new Set<() => void>();

  constructor(private current: T) {}

  get value(): T {
    return this.current;
  }

  set value(value: T) {
    if (value === this.current) return;
    this.current = value;
    for (const listener of [...this.listeners]) listener();
  }
}

export function useCell<T>(cell: Cell<T>): T {
  const [, setCount] = useState(0);
  useLayoutEffect(() => {
    const listener = (): void => setCount((count) => count + 1);
    cell.listeners.add(listener);
    return () => void cell.listeners.delete(listener);
  }, [cell]);
  return cell.value;
}

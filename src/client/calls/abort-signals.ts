/**
 * Aborts calls when their signal fires. A signal gets one listener, however many calls use it: Node.js warns of a leak when
 * there are more than ten.
 */

/** An `AbortSignal` that the SDK hands out. In a project without the platform's types it is an `AbortSource`. */
export type PlatformSignal = typeof globalThis extends { AbortSignal: { prototype: infer Signal } }
  ? Signal
  : AbortSource;

/** The part of `AbortSignal` that the SDK uses. */
export interface AbortSource {
  readonly aborted: boolean;
  readonly reason: unknown;
  addEventListener(type: 'abort', listener: () => void): void;
  removeEventListener(type: 'abort', listener: () => void): void;
}

interface Listening {
  readonly calls: Set<() => void>;
  readonly abortAll: () => void;
}

export class AbortSignals {
  private readonly known = new Map<AbortSource, Listening>();

  /** Calls `onAbort` when the signal fires, unless the function that is returned was called before. */
  listen(signal: AbortSource, onAbort: () => void): () => void {
    let listening = this.known.get(signal);
    if (listening === undefined) {
      const calls = new Set<() => void>();
      // A call that is aborted stops listening, and so leaves the set.
      const abortAll = (): void => {
        for (const call of calls) call();
      };
      listening = { calls, abortAll };
      this.known.set(signal, listening);
      signal.addEventListener('abort', abortAll);
    }
    const { calls, abortAll } = listening;
    calls.add(onAbort);
    return () => {
      if (!calls.delete(onAbort) || calls.size > 0) return;
      this.known.delete(signal);
      signal.removeEventListener('abort', abortAll);
    };
  }
}

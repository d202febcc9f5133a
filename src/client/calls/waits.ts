/**
 * A client's timers, waits and abort signals. All waits end when the client is closed, so nothing keeps the process
 * running.
 */
import type { CancelTimer, Timers } from '../../foundation/ports/index.js';
import { clientIsClosed } from '../connections/operation.js';

/**
 * The type of the signals that the SDK hands out. It is `AbortSignal`, or `AbortSource` in a project without Node.js or
 * DOM types.
 */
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

/**
 * Aborts calls when their signal fires. Each signal gets one listener regardless of how many calls use it, because
 * Node.js warns of a leak when there are more than ten.
 */
export class AbortSignals {
  private readonly known = new Map<AbortSource, Listening>();

  /** Calls `onAbort` when the signal fires. Returns a function that stops listening. */
  listen(signal: AbortSource, onAbort: () => void): () => void {
    let listening = this.known.get(signal);
    if (listening === undefined) {
      const calls = new Set<() => void>();
      // An aborted call stops listening, which removes it from the set.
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

export class Waits {
  private readonly closeListeners = new Set<() => void>();
  isClosed = false;

  constructor(
    private readonly timers: Timers,
    private readonly signals: AbortSignals,
  ) {}

  /** Calls `listener` when the client is closed. Returns a function that removes the listener. */
  onClose(listener: () => void): () => void {
    this.closeListeners.add(listener);
    return () => void this.closeListeners.delete(listener);
  }

  /** A timer that doesn't fire once the client is closed. */
  after(delayMs: number, run: () => void): CancelTimer {
    if (this.isClosed) return () => undefined;
    const cancelTimer = this.timers.after(delayMs, () => {
      forget();
      run();
    });
    const forget = this.onClose(cancelTimer);
    return () => {
      cancelTimer();
      forget();
    };
  }

  /**
   * Resolves after `delayMs`. Rejects with the signal's reason if the signal fires first, and with UNAVAILABLE if the
   * client is closed first.
   */
  sleep(delayMs: number, signal: AbortSource | null = null): Promise<void> {
    let cancel: CancelTimer = () => undefined;
    const over = new Promise<void>((resolve) => (cancel = this.timers.after(delayMs, resolve)));
    return this.race(over, signal).finally(cancel);
  }

  /** Settles like `work`, but rejects with `late()` after `timeoutMs`. It also rejects in the same cases as `sleep`. */
  within<T>(
    work: Promise<T>,
    timeoutMs: number,
    late: () => Error,
    signal: AbortSource | null = null,
  ): Promise<T> {
    let cancel: CancelTimer = () => undefined;
    const over = new Promise<never>(
      (_, reject) => (cancel = this.timers.after(timeoutMs, () => reject(late()))),
    );
    return this.race(Promise.race([work, over]), signal).finally(cancel);
  }

  /**
   * Settles like `work`, unless the signal fires or the client is closed first. In that case the work keeps running.
   */
  race<T>(work: Promise<T>, signal: AbortSource | null): Promise<T> {
    const stops: (() => void)[] = [];
    return new Promise<T>((resolve, reject) => {
      if (this.isClosed) reject(clientIsClosed());
      else if (signal?.aborted === true) reject(signal.reason);
      work.then(resolve, reject);
      stops.push(this.onClose(() => reject(clientIsClosed())));
      if (signal !== null) stops.push(this.signals.listen(signal, () => reject(signal.reason)));
    }).finally(() => stops.forEach((stop) => stop()));
  }

  close(): void {
    this.isClosed = true;
    for (const listener of [...this.closeListeners]) listener();
    this.closeListeners.clear();
  }
}

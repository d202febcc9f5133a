/** Timers and waits of one client. They all end when the client is closed, so that nothing keeps the process running. */
import type { CancelTimer, Timers } from '../../ports/index.js';
import { clientIsClosed } from '../dispatch/failures.js';
import type { AbortSignals, AbortSource } from './abort-signals.js';

export class Waits {
  private readonly closeListeners = new Set<() => void>();
  isClosed = false;

  constructor(
    private readonly timers: Timers,
    private readonly signals: AbortSignals,
  ) {}

  /** Calls `listener` when the client is closed, unless the returned function was called before. */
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

  /** Rejects with the signal's reason when it fires, and with UNAVAILABLE when the client is closed. */
  sleep(delayMs: number, signal: AbortSource | null = null): Promise<void> {
    let cancel: CancelTimer = () => undefined;
    const over = new Promise<void>((resolve) => (cancel = this.timers.after(delayMs, resolve)));
    return this.race(over, signal).finally(cancel);
  }

  /** Settles like `work`, but rejects with `late()` after `timeoutMs`, and otherwise as `sleep` does. */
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

  /** Settles like `work`, unless the signal fires or the client is closed before. The work goes on then. */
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

/** A circuit breaker around the loaders of a namespace: a database that fails is left alone for a while. */
import { QuorateError, type MonoMs } from '../../base/index.js';
import { messageOf } from '../client-events.js';
import type { NamespaceSettings } from './namespace-options.js';

export class LoaderBreaker {
  private failures = 0;
  private lastError: unknown;
  private pausedUntil: MonoMs = -Infinity;

  constructor(private readonly options: NamespaceSettings['loaderBreaker']) {}

  /** Throws UNAVAILABLE while no loader is to be called. */
  check(nowMs: MonoMs): void {
    if (nowMs >= this.pausedUntil) return;
    const message = `the loader is not called, because the last ${this.failures} failed: ${messageOf(this.lastError)}`;
    const details = { breaker: 'loader', retryAfterMs: Math.ceil(this.pausedUntil - nowMs) };
    throw new QuorateError('UNAVAILABLE', message, details, { cause: this.lastError });
  }

  /** A loader is about to be called. After a pause it is the only one, until it has succeeded. */
  onCall(nowMs: MonoMs): void {
    this.check(nowMs);
    this.pauseIfFailing(nowMs);
  }

  onSuccess(): void {
    this.failures = 0;
    this.pausedUntil = -Infinity;
  }

  onFailure(error: unknown, nowMs: MonoMs): void {
    this.failures++;
    this.lastError = error;
    this.pauseIfFailing(nowMs);
  }

  private pauseIfFailing(nowMs: MonoMs): void {
    const { options } = this;
    if (options !== null && this.failures >= options.failures) this.pausedUntil = nowMs + options.pauseMs;
  }
}

/**
 * Queues login attempts, so that password guessing is slow and doesn't affect other clients. Valid tokens skip the
 * queue. A password that is already known to be correct skips it if `mayPass` allows that.
 *
 * Each host has its own queue (a `Line`). One attempt is checked at a time, starting with the host that has the fewest
 * failures. The reply to a failed attempt is delayed, and the host's queue is blocked until then.
 *
 * Invariants: every attempt gets exactly one reply. The numbers of hosts and waiting attempts are bounded.
 */
import { Backoff, type MonoMs } from '../../foundation/base/index.js';
import type { Clock, Timers } from '../../foundation/ports/index.js';

const DELAY_MS_MAX = 1_000;
const REPLY_BACKOFF = new Backoff(100, DELAY_MS_MAX);
/** A host's failures are forgotten this long after the last one. */
const FORGET_MS = 60_000;
const HOSTS_MAX = 4096;
const WAITING_MAX = 20_000;
const WAITING_OF_HOST_MAX = 256;
/** Once a host has this many failed logins, its queue holds at most this many attempts. */
const FAILURES_TOLERATED = 4;

export interface Attempt {
  /** The user whose password is being tried. Empty if there is no such user. */
  readonly user: string;
  /** Calls `done` exactly once, possibly synchronously. */
  check(done: (isRight: boolean) => void): void;
  /** `isChecked` is false if the attempt was rejected unchecked because there were too many attempts. */
  reject(isChecked: boolean): void;
}

class Line {
  readonly waiting: Attempt[] = [];
  /** The users that were tried since the queue was last empty. */
  readonly users = new Set<string>();
  /** True while an attempt is being checked, or the reply to a failed attempt is being delayed. */
  isBusy = false;
  failures = 0;
  failedMs: MonoMs = 0;

  get lengthMax(): number {
    return this.failures >= FAILURES_TOLERATED ? FAILURES_TOLERATED : WAITING_OF_HOST_MAX;
  }
}

export class LoginQueue {
  private readonly lines = new Map<string, Line>();
  /** The queues whose first attempt can be checked, in the order in which they became ready. */
  private readonly ready = new Set<Line>();
  private waitingCount = 0;
  private isChecking = false;

  constructor(private readonly deps: { readonly clock: Clock; readonly timers: Timers }) {}

  /** Whether a password that is already known to be correct can skip the queue. */
  mayPass(host: string, user: string): boolean {
    const line = this.lines.get(host);
    return line === undefined ? this.lines.size < HOSTS_MAX : !line.users.has(user);
  }

  add(host: string, attempt: Attempt): void {
    if (!this.lines.has(host) && this.lines.size < HOSTS_MAX) this.lines.set(host, new Line());
    const line = this.lines.get(host);
    line?.users.add(attempt.user);
    const isFull = (known: Line): boolean =>
      known.waiting.length >= (this.waitingCount < WAITING_MAX ? known.lengthMax : 1);
    if (line === undefined || isFull(line)) {
      this.deps.timers.after(DELAY_MS_MAX, () => attempt.reject(false));
      return;
    }
    line.waiting.push(attempt);
    this.waitingCount++;
    if (!line.isBusy) this.ready.add(line);
    this.checkNext();
  }

  /** Forgets hosts that have no pending attempts and no recent failures. Must be called periodically. */
  forgetIdle(nowMs: MonoMs): void {
    const isCrowded = this.lines.size > HOSTS_MAX / 2;
    for (const [host, { isBusy, waiting, failures, failedMs }] of this.lines) {
      const isHarmless = isCrowded || failures === 0 || nowMs - failedMs > FORGET_MS;
      if (isHarmless && !isBusy && waiting.length === 0) this.lines.delete(host);
    }
  }

  private checkNext(): void {
    if (this.isChecking || this.ready.size === 0) return;
    const line = [...this.ready].reduce((best, other) => (other.failures < best.failures ? other : best));
    const attempt = line.waiting.shift() as Attempt;
    this.waitingCount--;
    this.ready.delete(line);
    this.isChecking = line.isBusy = true;
    attempt.check((isRight) => {
      this.isChecking = false;
      if (isRight) this.release(line);
      else this.delay(line, attempt);
      this.deps.timers.soon(() => this.checkNext());
    });
  }

  private delay(line: Line, attempt: Attempt): void {
    line.failedMs = this.deps.clock.monoMs();
    this.deps.timers.after(REPLY_BACKOFF.delayMs(++line.failures), () => {
      const surplus = line.waiting.splice(line.lengthMax);
      this.waitingCount -= surplus.length;
      this.release(line);
      attempt.reject(true);
      for (const other of surplus) other.reject(false);
      this.checkNext();
    });
  }

  private release(line: Line): void {
    line.isBusy = false;
    if (line.waiting.length > 0) this.ready.add(line);
    else line.users.clear();
  }
}

/**
 * Lets logins wait that can't be decided at once, so that guessing is slow and takes nothing from other clients.
 *
 * Each host has a line. One attempt is checked at a time, that of the host with the fewest failures. A failure is answered late,
 * and the host's line stands still until then.
 *
 * Invariants: every attempt is answered once. Hosts and attempts that wait are bounded.
 */
import type { MonoMs } from '../base/index.js';
import type { Clock, Timers } from '../ports/index.js';

const FIRST_DELAY_MS = 100;
const DELAY_MS_MAX = 1_000;
/** A host's failures are forgotten this long after the last one. */
const FORGET_MS = 60_000;
const HOSTS_MAX = 4096;
const WAITING_MAX = 20_000;
const WAITING_OF_HOST_MAX = 256;
/** After this many failures a host's line is no longer than this. */
const FAILURES_TOLERATED = 4;

export interface Attempt {
  /** The user whose password is tried; empty if there is no such user. */
  readonly user: string;
  /** Calls `done` once, and may do so before it returns. */
  check(done: (isRight: boolean) => void): void;
  /** `isChecked` is false if there were too many attempts. */
  refuse(isChecked: boolean): void;
}

class Line {
  readonly waiting: Attempt[] = [];
  /** Users that were tried since the line was empty. */
  readonly users = new Set<string>();
  /** An attempt is being checked, or its failure is being delayed. */
  isBusy = false;
  failures = 0;
  failedMs: MonoMs = 0;

  get lengthMax(): number {
    return this.failures >= FAILURES_TOLERATED ? FAILURES_TOLERATED : WAITING_OF_HOST_MAX;
  }
}

export class LoginQueue {
  private readonly lines = new Map<string, Line>();
  /** Lines whose first attempt may be checked, in the order in which they got there. */
  private readonly ready = new Set<Line>();
  private waitingCount = 0;
  private isChecking = false;

  constructor(private readonly deps: { readonly clock: Clock; readonly timers: Timers }) {}

  /** Whether a password that is known to be right may be accepted without waiting. */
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
      this.deps.timers.after(DELAY_MS_MAX, () => attempt.refuse(false));
      return;
    }
    line.waiting.push(attempt);
    this.waitingCount++;
    if (!line.isBusy) this.ready.add(line);
    this.checkNext();
  }

  /** Forgets hosts that have no attempt under way and no recent failure. To be called from time to time. */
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
    this.deps.timers.after(Math.min(DELAY_MS_MAX, FIRST_DELAY_MS * 2 ** line.failures++), () => {
      const surplus = line.waiting.splice(line.lengthMax);
      this.waitingCount -= surplus.length;
      this.release(line);
      attempt.refuse(true);
      for (const other of surplus) other.refuse(false);
      this.checkNext();
    });
  }

  private release(line: Line): void {
    line.isBusy = false;
    if (line.waiting.length > 0) this.ready.add(line);
    else line.users.clear();
  }
}

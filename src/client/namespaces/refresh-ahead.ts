/**
 * Decides when `refreshAhead` reloads a fresh value (docs/design/clients.md#namespaces).
 *
 * A value can be brief: its lifetime is about as short as `refreshAhead`, because its loader chose that, or a rule
 * limits it. It would be due as soon as it is stored, so it is reloaded after half of its lifetime instead.
 *
 * A read shows how much of a lifetime remains, but not how much has passed. So a process learns from its own loads that
 * the namespace has brief values. After that, it reloads a value that may be brief only once it has known that version
 * for as long as remains of it. Forgetting a version can delay a reload, but never causes one.
 */
import type { MonoMs } from '../../foundation/base/index.js';
import type { Clock } from '../../foundation/ports/index.js';
import type { Policy } from './namespace-options.js';

const KNOWN_VALUES_MAX = 10_000;
/** A value isn't due within this time of its load, or within a tenth of `refreshAhead` if that is less. */
const REST_MS_MIN = 1000;

interface KnownValue {
  readonly version: number;
  /** When this process stored the value, or first saw it. */
  readonly since: MonoMs;
  readonly isOwn: boolean;
  /** Until this time, the value isn't due, although less than `refreshAhead` remains of it. */
  readonly restsUntil: MonoMs;
}

/** A version of a key, and the time until it becomes stale. */
export interface FreshVersion {
  readonly version: number;
  readonly freshMs: number;
}

/** The shortest lifetime that a call's options give a value, and how long before its end the value is due. */
interface Schedule {
  readonly lifetimeMs: number;
  readonly aheadMs: number;
}

export class RefreshAhead {
  /** A value with at most this much time left may be brief. */
  private briefMs = 0;
  /** Spares the near cache's hits a lookup in namespaces that have no brief values. */
  private hasRested = false;
  private readonly known = new Map<string, KnownValue>();

  constructor(private readonly clock: Clock) {}

  /** `isNothing` is true for undefined and null. */
  isDue(key: string, { version, freshMs }: FreshVersion, isNothing: boolean, policy: Policy): boolean {
    if (freshMs > policy.refreshAheadMs) return false;
    const schedule = scheduleOf(policy, isNothing);
    const nowMs = this.clock.monoMs();
    const known = this.known.get(key);
    const { since, isOwn } = known?.version === version ? known : { since: nowMs, isOwn: false };
    const lifetimeMs = nowMs - since + freshMs;
    // A tag's marker can end a value's life before its TTL does, which only a read shows. Even if another process has
    // replaced the value, it is no older than this process's load.
    if (known?.isOwn === true) this.noteLifetime(nowMs - known.since + freshMs, schedule);
    const aheadMs = Math.min(schedule.aheadMs, freshMs <= this.briefMs ? lifetimeMs / 2 : Infinity);
    if (freshMs <= aheadMs) return true;
    this.hasRested = true;
    this.remember(key, { version, since, isOwn, restsUntil: nowMs + freshMs - aheadMs });
    return false;
  }

  /** This process has stored a loaded value. */
  onStored(key: string, { version, freshMs }: FreshVersion, isNothing: boolean, policy: Policy): void {
    if (policy.refreshAheadMs === 0) return;
    this.noteLifetime(freshMs, scheduleOf(policy, isNothing));
    this.remember(key, { version, since: this.clock.monoMs(), isOwn: true, restsUntil: -Infinity });
  }

  /** Returns how much time a copy in the near cache must have left, so that it certainly isn't due. */
  marginMsOf(key: unknown, { refreshAheadMs }: Policy): number {
    if (!this.hasRested) return refreshAheadMs;
    const restsUntil = this.known.get(String(key))?.restsUntil ?? -Infinity;
    return restsUntil !== -Infinity && this.clock.monoMs() < restsUntil ? 0 : refreshAheadMs;
  }

  private noteLifetime(lifetimeMs: number, { lifetimeMs: usualMs, aheadMs }: Schedule): void {
    const restMsMin = Math.max(Math.min(aheadMs, usualMs - aheadMs) / 2, Math.min(REST_MS_MIN, aheadMs / 10));
    // The factor covers the values that jitter, or their data, makes somewhat longer.
    if (lifetimeMs - aheadMs < restMsMin) this.briefMs = Math.max(this.briefMs, 2 * lifetimeMs);
  }

  private remember(key: string, value: KnownValue): void {
    const { known } = this;
    known.delete(key);
    known.set(key, value);
    if (known.size > KNOWN_VALUES_MAX) known.delete(known.keys().next().value as string);
  }
}

function scheduleOf({ ttlMs, jitter, negativeTtlMs, refreshAheadMs }: Policy, isNothing: boolean): Schedule {
  return isNothing && negativeTtlMs > 0
    ? { lifetimeMs: negativeTtlMs, aheadMs: Math.min(refreshAheadMs, negativeTtlMs / 2) }
    : { lifetimeMs: ttlMs === Infinity ? Infinity : ttlMs * (1 - jitter), aheadMs: refreshAheadMs };
}

/**
 * Holds, by which restores make hand-overs wait (docs/decisions/0115-changing-shards.md). Each is an entry among the
 * settings:
 *
 *   hold:PURPOSE:ID = the time at which it expires, in milliseconds since 1970
 *
 * A hold counts for as long as its entry exists. Only the leader of the meta group looks at the time, to remove the entry. So
 * a command that still finds its hold knows that no hand-over has begun since it was taken.
 */
import type { WallMs } from '../base/index.js';
import type { MemoryState } from './settings-and-shares.js';

export const HOLD_PREFIX = 'hold:';

/**
 * Set when the meta group is recovered, until the shards have confirmed that the map knows of all their hand-overs. It never expires,
 * and while it exists nothing but a commit may give a shard a new epoch (recoveries.ts).
 */
export const RECOVERY_HOLD = `${HOLD_PREFIX}recovery`;
export const UNCONFIRMED = 'the meta group was recovered, and some shards have not confirmed their slots yet';

/** How long a hold lasts without a renewal. */
export const HOLD_MS = 60_000;

export interface Hold {
  /** The name of its entry. */
  readonly name: string;
  /** Such as `restore`. */
  readonly purpose: string;
  readonly untilMs: WallMs;
}

export function holdName(purpose: string, id: string): string {
  return `${HOLD_PREFIX}${purpose}:${id}`;
}

/** Its command has died or stalled. A time far in the future comes from a wrong clock. */
export function isHoldExpired({ untilMs }: Hold, nowMs: WallMs): boolean {
  return untilMs < nowMs || untilMs > nowMs + 2 * HOLD_MS;
}

export function isOwnershipUnconfirmed({ settings }: Pick<MemoryState, 'settings'>): boolean {
  return settings.some(({ name }) => name === RECOVERY_HOLD);
}

/** Those of restores. */
export function holdsOf({ settings }: Pick<MemoryState, 'settings'>): Hold[] {
  return settings
    .filter(({ name }) => name.startsWith(HOLD_PREFIX) && name !== RECOVERY_HOLD)
    .map(({ name, value }) => ({ name, purpose: name.split(':')[1] ?? '', untilMs: Number(value) }));
}

/**
 * A hold blocks slot migrations, which are transfers of keys between shards. A restore from a backup takes a hold while
 * it runs (docs/design/moving-keys.md#restores). Each hold is stored as an entry among the settings:
 *
 *   hold:PURPOSE:ID = expiration time in Unix milliseconds
 *
 * A hold is in effect for as long as its entry exists, even past its expiration time. That time only tells the meta
 * group's leader when to remove the entry. So if a restore still finds its entry, no slot migration has started since
 * the hold was taken.
 */
import type { WallMs } from '../../foundation/base/index.js';
import type { MemoryState } from './settings-and-shares.js';

export const HOLD_PREFIX = 'hold:';

/**
 * This hold is set when the meta group is recovered after losing its majority (recoveries.ts). It never expires, and is
 * removed once the shards have confirmed that the map includes all their slot migrations.
 *
 * Each shard has an epoch: the map version since which it has owned its current keys. Epochs are compared to detect
 * missing slot migrations, so while this hold exists, a shard may get a new epoch only when a slot migration commits.
 */
export const RECOVERY_HOLD = `${HOLD_PREFIX}recovery`;
export const UNCONFIRMED = 'the meta group was recovered, and some shards have not confirmed their slots yet';

/** How long a hold lasts unless it is renewed. */
export const HOLD_MS = 60_000;

export interface Hold {
  /** The name of its entry. */
  readonly name: string;
  /** For example, `restore`. */
  readonly purpose: string;
  readonly untilMs: WallMs;
}

export function holdName(purpose: string, id: string): string {
  return `${HOLD_PREFIX}${purpose}:${id}`;
}

/**
 * Whether the hold has expired, which means that the restore that took it has died or stalled. An expiration time far
 * in the future comes from a wrong clock, and also counts as expired.
 */
export function isHoldExpired({ untilMs }: Hold, nowMs: WallMs): boolean {
  return untilMs < nowMs || untilMs > nowMs + 2 * HOLD_MS;
}

export function isOwnershipUnconfirmed({ settings }: Pick<MemoryState, 'settings'>): boolean {
  return settings.some(({ name }) => name === RECOVERY_HOLD);
}

/** The holds taken by restores, excluding the recovery hold. */
export function holdsOf({ settings }: Pick<MemoryState, 'settings'>): Hold[] {
  return settings
    .filter(({ name }) => name.startsWith(HOLD_PREFIX) && name !== RECOVERY_HOLD)
    .map(({ name, value }) => ({ name, purpose: name.split(':')[1] ?? '', untilMs: Number(value) }));
}

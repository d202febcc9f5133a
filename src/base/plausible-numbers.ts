/**
 * Limits for terms, versions, indexes and ids that a peer claims. These numbers only grow, and are stored. If a node
 * accepted one near the end of the range, no higher one could ever follow. So a node refuses a number that correct
 * nodes can't have reached since it last heard from them. docs/decisions/0035-terms-that-leap.md has the reasons for
 * each limit.
 */
import type { LogIndex, ReplicaId } from './ids/cluster-ids.js';

const LEAP_MAX = 2 ** 32;
const INDEX_LEAP_MAX = 2 ** 45;
const ID_LEAP_MAX = 2 ** 20;
/** No higher term or version is accepted: this leaves 2^32 further ones. */
const HIGHEST_PLAUSIBLE = Number.MAX_SAFE_INTEGER - LEAP_MAX;

/** For terms and versions. A node that knows none yet (0) accepts any number up to the limit. */
export function isImplausible(known: number, told: number): boolean {
  return told > HIGHEST_PLAUSIBLE || (known > 0 && told - known > LEAP_MAX);
}

export function isImplausibleIndex(known: LogIndex, told: LogIndex): boolean {
  return told - known > INDEX_LEAP_MAX;
}

export function isImplausibleId(highestKnown: ReplicaId, told: ReplicaId): boolean {
  return highestKnown > 0 && told - highestKnown > ID_LEAP_MAX;
}

/**
 * Checks the SDK's locks, semaphores and elections against docs/guides/locks.md#locks. All holders run in one process
 * (chaos/clients/coordination.ts), so their times come from one clock and can be compared.
 */
import type { ExpiryTolerance } from '../expiry-bounds.js';
import type { Span } from '../report/outages.js';
import { firstFew, type Check } from './check.js';

export const HOLD_KINDS = ['lock', 'semaphore', 'election'] as const;
export type HoldKind = (typeof HOLD_KINDS)[number];

export const PERMITS: Readonly<Record<HoldKind, number>> = { lock: 1, semaphore: 2, election: 1 };
export const LEASE_TTL_MS = 2_000;

const CHECK_NAMES = { lock: 'sdk-locks', semaphore: 'semaphores', election: 'elections' } as const;

/** One grant of a lock, a permit or a leadership. `fromMs` is when the holder got it. */
export interface Hold extends Span {
  readonly key: string;
  /** Unique for each call. */
  readonly holder: string;
  readonly token: number;
  readonly calledMs: number;
  /** The last time at which `isHeld` was true, or less than `fromMs` if it never was. */
  readonly untilMs: number;
  /** Whether the release succeeded, which proves that the hold didn't expire. */
  readonly isConfirmed: boolean;
}

/** A result of `election.leader` or `election.observe`, which was read at some time within the span. */
export interface Sighting extends Span {
  readonly key: string;
  readonly leader: { readonly name: string; readonly token: number } | undefined;
}

export interface HoldFindings {
  readonly kind: HoldKind;
  readonly holds: readonly Hold[];
  readonly sightings: readonly Sighting[];
  /** The keys that a new client couldn't acquire, after the faults had ended and all holders had gone. */
  readonly stuck: readonly string[];
}

export function checkHolds({ kind, holds, sightings, stuck }: HoldFindings, earlyMs: ExpiryTolerance): Check {
  const permits = PERMITS[kind];
  const problems: string[] = [];
  for (const key of new Set(holds.map((hold) => hold.key))) {
    const own = holds
      .filter((hold) => hold.key === key)
      .map((hold) => guaranteedPart(hold, earlyMs))
      .sort((a, b) => a.fromMs - b.fromMs);
    const seen = sightings.filter((sighting) => sighting.key === key);
    problems.push(...overlaps(own, permits), ...wrongTokens(own, permits), ...wrongSightings(own, seen));
  }
  problems.push(...stuck.map((key) => `${key} never became free after its holders had gone`));
  const unreleased = holds.filter(({ isConfirmed }) => !isConfirmed).length;
  return {
    name: CHECK_NAMES[kind],
    holds:
      `${holds.length} grants had increasing tokens, and at most ${permits} held a key at a time ` +
      `(${contendedCount({ kind, holds })} had to wait, ${unreleased} were lost or abandoned)` +
      (kind === 'election' ? `; ${sightings.length} observations agree` : ''),
    problems: firstFew(problems),
  };
}

/** The number of grants whose caller had to wait for another holder. */
export function contendedCount({ kind, holds }: Pick<HoldFindings, 'kind' | 'holds'>): number {
  const hadToWait = ({ key, calledMs }: Hold): boolean =>
    holdersAt(holds, calledMs).filter((other) => other.key === key).length >= PERMITS[kind];
  return holds.filter(hadToWait).length;
}

/** Ends a hold at the earliest time that it may have expired. That is never much less than a TTL after its call. */
function guaranteedPart(hold: Hold, earlyMs: ExpiryTolerance): Hold {
  if (hold.isConfirmed) return hold;
  const { calledMs, untilMs } = hold;
  const expiryMs = Math.max(untilMs, calledMs + LEASE_TTL_MS) - earlyMs(untilMs - LEASE_TTL_MS, untilMs);
  return { ...hold, untilMs: Math.min(untilMs, expiryMs) };
}

function holdersAt(holds: readonly Hold[], atMs: number): Hold[] {
  return holds.filter(({ fromMs, untilMs }) => fromMs <= atMs && atMs < untilMs);
}

function overlaps(holds: readonly Hold[], permits: number): string[] {
  return holds.flatMap(({ key, fromMs, untilMs }) => {
    const holders = untilMs > fromMs ? holdersAt(holds, fromMs) : [];
    if (holders.length <= permits) return [];
    return `${key} had ${holders.length} holders at once: ${holders.map(describeHold).join(', ')}`;
  });
}

/** Returns the hold with the highest token of those that were granted before this time. */
function latestBefore(holds: readonly Hold[], atMs: number): Hold | undefined {
  let latest: Hold | undefined;
  for (const hold of holds) if (hold.fromMs < atMs && hold.token > (latest?.token ?? 0)) latest = hold;
  return latest;
}

function wrongTokens(holds: readonly Hold[], permits: number): string[] {
  const tokens = new Set<number>();
  return holds.flatMap((hold) => {
    const { key, token, calledMs, fromMs, untilMs } = hold;
    if (tokens.has(token)) return `${key} granted the token of ${describeHold(hold)} twice`;
    tokens.add(token);
    // The grants of two permits may arrive in either order. So may a grant that expired on its way, and the next one.
    const earlier = latestBefore(holds, permits === 1 && untilMs > fromMs ? fromMs : calledMs);
    if (earlier === undefined || earlier.token < token) return [];
    return `the tokens of ${key} decreased from ${describeHold(earlier)} to ${describeHold(hold)}`;
  });
}

function wrongSightings(holds: readonly Hold[], sightings: readonly Sighting[]): string[] {
  const byToken = new Map(holds.map((hold) => [hold.token, hold]));
  return sightings.flatMap(({ key, leader, fromMs, untilMs }) => {
    const seen = leader === undefined ? 'no leader' : `${leader.name} with token ${leader.token}`;
    const text = `an observer of ${key} saw ${seen} at ${Math.round(untilMs)} ms`;
    const latest = latestBefore(holds, fromMs);
    if (latest !== undefined && latest.untilMs > untilMs && latest.token !== leader?.token)
      return `${text}, while ${describeHold(latest)} was the leader`;
    if (leader === undefined) return [];
    if (latest !== undefined && leader.token < latest.token) return `${text}, after ${describeHold(latest)}`;
    // A candidate whose reply was lost has a token that no hold shows.
    const owner = byToken.get(leader.token);
    if (owner === undefined || owner.holder === leader.name) return [];
    return `${text}, but that is the token of ${owner.holder}`;
  });
}

function describeHold({ holder, token, fromMs, untilMs }: Hold): string {
  return `${holder} (token ${token}, ${Math.round(fromMs)} to ${Math.round(untilMs)} ms)`;
}

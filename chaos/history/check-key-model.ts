/**
 * The sequential model of one key, used by the linearizability checker. A pure step function maps a state and an
 * operation with its output to the next state, or to null if the output is impossible in that state.
 *
 * Expiry: A value with a TTL may disappear on its own (`fade`), but never before `earliestNs`, and no operation called
 * after `latestNs` may find it. The history doesn't record when the value expired, so that is inferred from the
 * outputs. Expiry is a separate transition, after which only a write can bring a value back. This models the rule that
 * a key that one read saw as expired is expired on every later leader.
 *
 * Eviction: A key may only be evicted if the eviction was recorded. It appears in the history as a compare-and-delete
 * operation (evictions.ts).
 *
 * Versions: Every change gives the key a higher version than it ever had, even after a deletion. Not every reply
 * includes the version. Until one does, the version is unknown but greater than `floor`.
 */
import type { HistoryLine } from './history-record.js';

export interface KeyState {
  /** The key's value, or null if the key doesn't exist. */
  readonly value: string | null;
  /** The key can't expire before this time. Infinity if it has no TTL. */
  readonly earliestNs: number;
  /** No operation called after this time can find the key. Infinity if it has no TTL or the time is unknown. */
  readonly latestNs: number;
  /** The current value's version. Null if it is only known to be greater than `floor`. */
  readonly version: number | null;
  /** The highest version that the key is known to have had. */
  readonly floor: number;
}

export const ABSENT: KeyState = {
  value: null,
  earliestNs: Infinity,
  latestNs: Infinity,
  version: null,
  floor: 0,
};

/** The tolerated error of the clocks that determine expiry. */
export interface ExpiryBounds {
  /**
   * How early a key may expire because of clock offsets, in milliseconds. Either a constant or a function of the key's
   * lifetime.
   */
  readonly earlyMs: number | ((fromMs: number, untilMs: number) => number);
  /** How late a key may expire, because clocks differ or the timestamps in its shard's log advance too slowly. It has the same forms. */
  readonly lateMs: ExpiryBounds['earlyMs'];
}

export const NO_EXPIRY_SLACK: ExpiryBounds = { earlyMs: 0, lateMs: 0 };

/** The time window in which a value may expire. */
interface Lifetime {
  readonly earliestNs: number;
  readonly latestNs: number;
}
const FOREVER: Lifetime = { earliestNs: Infinity, latestNs: Infinity };

export function lifetime(o: HistoryLine, bounds: ExpiryBounds): Lifetime {
  if (o.ttl_ms === undefined) return FOREVER;
  const { earlyMs: early, lateMs: late } = bounds;
  const calledMs = o.call_ns / 1e6;
  const earlyMs = typeof early === 'number' ? early : early(calledMs, calledMs + o.ttl_ms);
  const earliestNs = o.call_ns + (o.ttl_ms - earlyMs) * 1e6;
  if (o.return_ns === null) return { earliestNs, latestNs: Infinity };
  // The timestamps in a shard's log may advance 10% slower than real time while they are being corrected. The factor of
  // 1.2 allows for that.
  const dueNs = o.return_ns + o.ttl_ms * 1.2 * 1e6;
  const latestNs = dueNs + (typeof late === 'number' ? late : late(calledMs, dueNs / 1e6)) * 1e6;
  return { earliestNs, latestNs };
}

export function isSameState(a: KeyState, b: KeyState): boolean {
  return (
    a === b ||
    (a.value === b.value &&
      a.version === b.version &&
      a.floor === b.floor &&
      a.earliestNs === b.earliestNs &&
      a.latestNs === b.latestNs)
  );
}

function present(value: string, life: Lifetime, version: number | null, floor: number): KeyState {
  return { value, earliestNs: life.earliestNs, latestNs: life.latestNs, version, floor };
}

export function absent(floor: number): KeyState {
  return floor === 0
    ? ABSENT
    : { value: null, earliestNs: Infinity, latestNs: Infinity, version: null, floor };
}

/** Applies a change by `o`. If its version is reported, it must be greater than all earlier versions. */
function changed(state: KeyState, o: HistoryLine, value: string, life: Lifetime, above = 0): KeyState | null {
  const floor = Math.max(state.floor, above);
  const version = o.version ?? null;
  if (version !== null && version <= floor) return null;
  return present(value, life, version, version ?? floor);
}

function written(state: KeyState, o: HistoryLine, bounds: ExpiryBounds): KeyState | null {
  return changed(state, o, String(o.value), lifetime(o, bounds));
}

/** Applies a read of the current value. If its version is reported, it must be consistent with the state. */
function seen(state: KeyState, o: HistoryLine): KeyState | null {
  if (o.version === undefined || o.version === state.version) return state;
  if (state.version !== null || o.version <= state.floor) return null;
  return present(state.value as string, state, o.version, o.version);
}

/**
 * Returns the state after the current value has expired. Returns null if there is no value, or if it can't have expired
 * by `untilNs`.
 */
export function fade(state: KeyState, untilNs: number): KeyState | null {
  if (state.value === null || state.earliestNs === Infinity || state.earliestNs > untilNs) return null;
  return absent(state.floor);
}

/**
 * Returns the next state, or null if the output of `o` is impossible in this state. An unknown outcome matches any
 * output.
 */
export function stepKey(state: KeyState, o: HistoryLine, bounds: ExpiryBounds): KeyState | null {
  const known = o.status === 'ok';
  const isAbsent = state.value === null;
  const isPresent = !isAbsent && (o.call_ns <= state.latestNs || o.eviction === true);
  switch (o.op) {
    case 'get':
      if (!known) return state;
      if (o.output === null) return isAbsent ? state : null;
      return isPresent && state.value === o.output ? seen(state, o) : null;
    case 'put':
      return written(state, o, bounds);
    case 'put_if_absent':
      if (known && o.output === 0) return isPresent ? seen(state, o) : null;
      return isAbsent ? written(state, o, bounds) : null;
    case 'put_if_present':
      if (known && o.output === 0) return isAbsent ? state : null;
      return isPresent ? written(state, o, bounds) : null;
    case 'del':
      if (known && o.output === 0) return isAbsent ? state : null;
      return isPresent ? absent(state.floor) : null;
    case 'cas':
    case 'cad':
      return stepCompare(state, o, bounds, isPresent);
    case 'incr': {
      if (!isAbsent && !isPresent) return null;
      const next = Number(state.value ?? '0') + Number(o.value);
      if (!Number.isSafeInteger(next) || (known && o.output !== next)) return null;
      return changed(state, o, String(next), isAbsent ? FOREVER : state);
    }
    case 'touch':
      if (known && o.output === 0) return isAbsent ? state : null;
      return isPresent ? changed(state, o, state.value as string, lifetime(o, bounds)) : null;
    case 'persist': {
      const mayEnd = state.earliestNs !== Infinity;
      if (known && o.output === null) return isAbsent ? state : null;
      if (known && o.output === 0) return isPresent && !mayEnd ? seen(state, o) : null;
      return isPresent && mayEnd ? changed(state, o, state.value as string, FOREVER) : null;
    }
  }
}

/** Applies a `cas` or `cad`, which compares either the value or the version. */
function stepCompare(
  state: KeyState,
  o: HistoryLine,
  bounds: ExpiryBounds,
  isPresent: boolean,
): KeyState | null {
  if (state.value !== null && !isPresent) return null;
  const wanted = o.expected_version;
  const wantsAbsent = wanted === undefined ? o.expected === null : wanted === 0;
  const has =
    wanted === undefined
      ? state.value === String(o.expected)
      : state.version === null
        ? wanted > state.floor
        : state.version === wanted;
  if (o.status !== 'ok' || o.output === 1) {
    if (wantsAbsent ? isPresent : !isPresent || !has) return null;
    const above = wanted ?? 0;
    if (o.op === 'cad') return absent(Math.max(state.floor, above));
    return changed(state, o, String(o.value), lifetime(o, bounds), above);
  }
  // The comparison failed. That is possible unless the key is known to have the expected value or version.
  const hasForCertain = wanted === undefined ? has : state.version === wanted;
  if (wantsAbsent ? !isPresent : isPresent && hasForCertain) return null;
  if (o.version === undefined) return state;
  if (o.version === wanted) return null;
  if (o.version === 0) return isPresent ? null : state;
  return isPresent ? seen(state, o) : null;
}

/** Compares another machine's clock with a local one, so that expiry times can be carried from one to the other. */

/** Clocks this close count as equal, so expiry times are normally copied exactly. */
const TOLERANCE_MS = 1000;

/**
 * How far the remote clock is ahead. It showed `remoteMs` at some moment between the local times `beforeMs` and `afterMs`. Returns
 * `assumedMs` unless the measurement contradicts it.
 */
export function clockOffsetOf(remoteMs: number, beforeMs: number, afterMs: number, assumedMs = 0): number {
  const localMs = remoteMs - assumedMs;
  if (beforeMs - TOLERANCE_MS <= localMs && localMs <= afterMs + TOLERANCE_MS) return assumedMs;
  return Math.round(remoteMs - (beforeMs + afterMs) / 2);
}

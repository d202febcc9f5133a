/**
 * The list of a run's faults, generated before the run starts. Each has a number, a time, a kind and its own random
 * generator, so any subset replays the same faults at the same times. Shrinking relies on this, and `--faults 3,17`
 * reproduces a failure with only the faults that it needs.
 */
import type { Prng } from '../../../src/foundation/base/index.js';

/** Faults that lose or corrupt synced data. They may affect only a minority of a group's replicas. */
export const DAMAGE_KINDS = [
  'flip_record',
  'flip_log',
  'flip_checkpoint',
  'lost_write',
  'misdirected_write',
  'lose_log',
  'lose_folder',
] as const;

/** Faults that need more nodes than replicas, and take a long time. */
export const SLOW_KINDS = ['remove_node'] as const;

/** Steps every wall clock by hours and back, so no majority has the correct time. */
export const SHARED_CLOCK_KINDS = ['clocks_step'] as const;

/** These kinds are drawn last, so that existing seeds still produce the same runs. */
export const LATE_KINDS = ['change_addresses'] as const;

/** Faults that change which shard owns a key. */
export const SLOT_MIGRATION_KINDS = ['slot_migration', 'strike_slot_migration'] as const;

export const FAULT_KINDS = [
  'crash',
  'long_crash',
  'crash_all',
  'stop',
  'rolling_restart',
  'pause',
  'partition',
  'one_way',
  'isolate_leader',
  'cut_client',
  'bad_network',
  'slow_disk',
  'slow_fsync',
  'disk_error',
  'fsync_error',
  'disk_full',
  'clock',
  'clock_jump',
  'clock_drift',
  'transfer',
  'membership',
  'strike_election',
  'strike_acknowledgement',
  'administer',
  'crash_coordinator',
  ...DAMAGE_KINDS,
  ...SLOW_KINDS,
  ...SHARED_CLOCK_KINDS,
  ...LATE_KINDS,
  ...SLOT_MIGRATION_KINDS,
] as const;
export type FaultKind = (typeof FAULT_KINDS)[number];

export interface PlannedFault {
  /** The position in the full list, from 1. It doesn't change when other faults are omitted. */
  readonly number: number;
  /** The fault's time, relative to the start of the client workload. */
  readonly atMs: number;
  readonly kind: FaultKind;
  /** This fault's own random generator. */
  readonly prng: Prng;
}

/** Plans faults of the given kinds at random times until `endMs`. */
export function planFaults(
  prng: Prng,
  kinds: readonly FaultKind[],
  faultsPerSecond: number,
  endMs: number,
): PlannedFault[] {
  const plan: PlannedFault[] = [];
  const times = prng.stream('times');
  const gapMsMax = 2000 / faultsPerSecond;
  for (let atMs = times.unit() * gapMsMax; atMs < endMs; atMs += times.unit() * gapMsMax) {
    const number = plan.length + 1;
    plan.push({ number, atMs, kind: times.pick(kinds), prng: prng.stream(`fault ${number}`) });
  }
  return plan;
}

export function isFaultKind(name: string): name is FaultKind {
  return (FAULT_KINDS as readonly string[]).includes(name);
}

export function describeFault(fault: PlannedFault): string {
  return `${fault.number} ${fault.kind} at ${fault.atMs.toFixed(0)} ms`;
}

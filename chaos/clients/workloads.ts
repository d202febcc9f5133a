/**
 * What the clients of a chaos run ask for, by workload. Keys are new every few seconds, so that each has a history short
 * enough to be decided. No two writes of a run write the same, but for counts.
 *
 * | workload | keys | shows |
 * |---|---|---|
 * | register | few, set, read and deleted by all | lost writes, stale reads |
 * | counter | few, counted up by all | writes that were applied twice |
 * | transaction | pairs, both counted up by all in one transaction, through Redis' protocol alone | transactions that took effect in part, twice, or not at all |
 * | cas | few, changed where their version is still the one that was read | decisions by two leaders |
 * | set | a new one for each member, counted up once, and read in the end | members lost, added twice, or made up (chaos/verdict/check-sets.ts) |
 * | ttl | few, set where they are absent, with a time to live | values gone too early, or back from the dead |
 * | steady | some, written once and never changed, read all the time | keys that are shown as absent by a replica that is not up to date |
 * | large | three, with values up to the largest that is allowed; few requests | values that are cut off or mixed up, and how the cluster copes with them |
 * | bank | accounts and purses in many shards, with clients of their own (bank.ts) | transactions that are seen or applied in part |
 * | append | lists and strings in many shards, with clients of their own (appends.ts) | transactions that have no serial order |
 * | queue | lists of jobs, with clients of their own (queues.ts) | jobs that are lost, duplicated or out of order |
 * | backup | those of the others | backups and points in time that are not one moment of the cluster (../backups.ts) |
 * | feed | those of the others | changes that are told twice, out of order, or not at all (chaos/feeds/feed-readers.ts) |
 */
import type { Prng } from '../../src/base/index.js';
import type { HistoryOp, HistoryStatus, HistoryValue } from '../history/history-record.js';
import type { ReadConsistency } from './read-consistency.js';
import { largeValue, toldValue, VALUE_BYTES_MAX } from './values.js';

export const CLIENT_WORKLOADS = [
  'register',
  'counter',
  'transaction',
  'cas',
  'set',
  'ttl',
  'steady',
  'large',
] as const;
export type ClientWorkload = (typeof CLIENT_WORKLOADS)[number];

export const WORKLOADS = [...CLIENT_WORKLOADS, 'bank', 'append', 'queue', 'backup', 'feed'] as const;
export type WorkloadName = (typeof WORKLOADS)[number];

/** These check that several keys change together, which eviction would break. */
export const ATOMIC_WORKLOADS: readonly WorkloadName[] = ['transaction', 'bank', 'append'];

/** Somebody has to write, and large values alone are too few requests. */
export function clientWorkloads(workloads: readonly WorkloadName[]): readonly ClientWorkload[] {
  const chosen = CLIENT_WORKLOADS.filter((name) => workloads.includes(name));
  return chosen.some((name) => name !== 'large') ? chosen : ['register', ...chosen];
}

const EPOCH_MS = 4_000;
const KEYS = 12;
const TTL_MS: readonly [number, number] = [800, 2_000];
/** Longer than clients look at a key: none of them may see it go. */
const LONG_TTL_MS: readonly [number, number] = [8_000, 12_000];
/** Of `steady`: over all shards, and long enough for snapshots to be sent meanwhile. */
const STEADY_KEYS = 48;
const STEADY_EPOCH_MS = 60_000;
/** Always the same, so that large values don't pile up. */
const LARGE_KEYS = 3;
/** Each up to twice as large as the one before: as many small ones as large ones. */
const LARGE_DOUBLINGS = 8;

/** What a client was answered. `output` is null for an absent key. */
export interface Answer {
  readonly status: HistoryStatus;
  readonly output: HistoryValue;
  readonly version?: number;
}

/** `ReadConsistency` on a `get`. */
export interface Asked extends Partial<ReadConsistency> {
  readonly op: HistoryOp;
  readonly key: string;
  readonly value?: HistoryValue;
  /** What is sent, where the history tells a value by its hash. */
  readonly text?: string;
  readonly ttlMs?: number;
  readonly expectedVersion?: number;
}

/** What a client brings along when it draws. */
export interface Drawer {
  readonly prng: Prng;
  readonly nowMs: number;
  readonly unique: () => string;
  /** Of the keys that it read; undefined: not known, or never told over its protocol. */
  readonly versionOf: (key: string) => number | undefined;
}

export function draw(workload: ClientWorkload, { prng, nowMs, unique, versionOf }: Drawer): Asked {
  const key = `${workload}:${Math.floor(nowMs / EPOCH_MS)}:${prng.below(KEYS)}`;
  switch (workload) {
    case 'register':
      if (prng.chance(0.45)) return { op: 'get', key };
      return prng.chance(0.15) ? { op: 'del', key } : { op: 'put', key, value: unique() };
    case 'counter':
    case 'transaction':
      return prng.chance(0.4) ? { op: 'get', key } : { op: 'incr', key, value: 1 };
    case 'cas': {
      const expectedVersion = versionOf(key);
      if (expectedVersion !== undefined && prng.chance(0.7))
        return { op: 'cas', key, value: unique(), expectedVersion };
      // Now and then somebody writes who compares nothing.
      return prng.chance(0.9) ? { op: 'get', key } : { op: 'put', key, value: unique() };
    }
    case 'set':
      return { op: 'incr', key: MEMBERS + unique(), value: 1 };
    case 'ttl':
      if (prng.chance(0.6)) return { op: 'get', key };
      return {
        op: prng.chance(0.8) ? 'put_if_absent' : 'put',
        key,
        value: unique(),
        ttlMs: prng.between(...(prng.chance(0.3) ? LONG_TTL_MS : TTL_MS)),
      };
    case 'steady': {
      const steady = `steady:${Math.floor(nowMs / STEADY_EPOCH_MS)}:${prng.below(STEADY_KEYS)}`;
      if (prng.chance(0.9)) return { op: 'get', key: steady };
      return { op: 'put_if_absent', key: steady, value: unique() };
    }
    case 'large': {
      const large = `large:${prng.below(LARGE_KEYS)}`;
      if (prng.chance(0.5)) return { op: 'get', key: large };
      const bytes = Math.floor(VALUE_BYTES_MAX / 2 ** (prng.chance(0.2) ? 0 : LARGE_DOUBLINGS * prng.unit()));
      const text = largeValue(unique(), bytes);
      return { op: 'put', key: large, value: toldValue(text), text };
    }
  }
}

/** The other key of a pair that is only changed together with `key`. A hash tag keeps every other pair in one shard. */
export function twinOf(key: string): string {
  return /[02468]$/.test(key) ? `twin:{${key}}` : `twin:${key}`;
}

/** What the keys of all members begin with. */
export const MEMBERS = 'set:';

export function isMember(key: string): boolean {
  return key.startsWith(MEMBERS);
}

/** Of a key: null for what no workload wrote, but the harness for itself. */
export function workloadOf(key: string): ClientWorkload | null {
  return CLIENT_WORKLOADS.find((name) => key.startsWith(`${name}:`)) ?? null;
}

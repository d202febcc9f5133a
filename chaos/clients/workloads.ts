/**
 * The requests that chaos clients send, by workload. Keys are replaced every few seconds, so that each key's history is
 * short enough to check. Except for counters, no two writes in a run write the same value.
 *
 * | Workload | Keys | Detects |
 * |---|---|---|
 * | register | a few, which all clients set, read and delete | lost writes, stale reads |
 * | counter | a few, which all clients increment | writes that were applied twice |
 * | transaction | pairs, incremented in one Redis transaction | partial, duplicated or lost transactions |
 * | cas | a few, changed only if their version still matches | decisions by two leaders |
 * | set | one per member, incremented once, read at the end | lost, duplicated or phantom members |
 * | ttl | a few, set with a TTL if absent | values that expire early or reappear |
 * | steady | several, written once and read constantly | lagging replicas that report keys as missing |
 * | large | three, rarely used, and more with `--values` (large-clients.ts) | truncated or mixed values, overload |
 * | bank | accounts and tokens in many shards (bank.ts) | partially visible or partially applied transactions |
 * | append | lists and strings in many shards (appends.ts) | transactions that have no serial order |
 * | queue | lists of jobs (queues.ts) | lost, duplicated or reordered jobs |
 * | proxy | counters and lists, through `quorate proxy` (proxy-clients.ts) | lost, duplicated or failed calls |
 * | backup | the other workloads' keys (../backups.ts) | inconsistent backups and point-in-time restores |
 * | feed | the other workloads' keys (../feeds/feed-readers.ts) | duplicated, reordered or missing changes |
 * | lock, semaphore, election | three each (coordination.ts) | too many holders, tokens that don't increase |
 * | rate-limit | three (coordination.ts) | windows that admit too much |
 * | cluster-client | those of `register` and `counter` (cluster-clients.ts) | redirects that lead nowhere |
 * | balance | a few in each shard, after the faults (../balancing.ts) | moves that never end, uneven load |
 *
 * The workloads from `bank` on have their own clients. chaos/verdict/check-sets.ts checks `set`.
 */
import type { Prng } from '../../src/foundation/base/index.js';
import type { HistoryOp, HistoryStatus, HistoryValue } from '../history/history-record.js';
import type { ReadConsistency } from './read-consistency.js';
import { largeValue, recordedValue, VALUE_BYTES_MAX } from './values.js';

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

export const DEFAULT_WORKLOADS = [...CLIENT_WORKLOADS, 'bank', 'append', 'queue', 'proxy', 'backup'] as const;
/** Together with the default workloads, these would overload a small machine, so they run only on request. */
export const EXTRA_WORKLOADS = [
  'lock',
  'semaphore',
  'election',
  'rate-limit',
  'cluster-client',
  'balance',
] as const;
export const WORKLOADS = [...DEFAULT_WORKLOADS, 'feed', ...EXTRA_WORKLOADS] as const;
export type WorkloadName = (typeof WORKLOADS)[number];

/** These workloads check that several keys change together, which eviction would break. */
export const ATOMIC_WORKLOADS: readonly WorkloadName[] = ['transaction', 'bank', 'append', 'proxy'];

/**
 * Returns the selected client workloads. Adds `register` if there are none, or only `large`, which sends too few
 * requests.
 */
export function clientWorkloads(workloads: readonly WorkloadName[]): readonly ClientWorkload[] {
  const chosen = CLIENT_WORKLOADS.filter((name) => workloads.includes(name));
  return chosen.some((name) => name !== 'large') ? chosen : ['register', ...chosen];
}

const EPOCH_MS = 4_000;
const KEYS = 12;
const TTL_MS: readonly [number, number] = [800, 2_000];
/** This TTL outlasts the period in which clients use a key, so no client may see the key expire. */
const LONG_TTL_MS: readonly [number, number] = [8_000, 12_000];
/**
 * The number of `steady` keys. They cover all shards, and stay in use long enough for a lagging replica to be sent a
 * snapshot.
 */
const STEADY_KEYS = 48;
const STEADY_EPOCH_MS = 60_000;
/** The number of `large` keys. The same keys are used for the whole run, so that large values don't pile up. */
const LARGE_KEYS = 3;
/**
 * The sizes of `large` values range from the maximum divided by 2 to this power, up to the maximum. They are drawn on a
 * logarithmic scale.
 */
const LARGE_DOUBLINGS = 8;

/** The reply that a client received. `output` is null for a missing key. */
export interface WorkloadResult {
  readonly status: HistoryStatus;
  readonly output: HistoryValue;
  readonly version?: number;
}

/** The `ReadConsistency` fields apply to `get`. */
export interface ClientRequest extends Partial<ReadConsistency> {
  readonly op: HistoryOp;
  readonly key: string;
  readonly value?: HistoryValue;
  /** The value to send, if the history only records its hash. */
  readonly text?: string;
  readonly ttlMs?: number;
  readonly expectedVersion?: number;
}

/** The client state that is needed to generate a request. */
export interface WorkerState {
  readonly prng: Prng;
  readonly nowMs: number;
  readonly unique: () => string;
  /**
   * The version of a key that the client has read. Undefined if it is unknown or the protocol doesn't return versions.
   */
  readonly versionOf: (key: string) => number | undefined;
}

export function draw(
  workload: ClientWorkload,
  { prng, nowMs, unique, versionOf }: WorkerState,
): ClientRequest {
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
      // Occasionally write unconditionally.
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
      return { op: 'put', key: large, value: recordedValue(text), text };
    }
  }
}

/**
 * Returns the other key of a `transaction` pair, which is always changed together with `key`. Half of the pairs use a
 * hash tag, so that both keys are in one shard.
 */
export function twinOf(key: string): string {
  return /[02468]$/.test(key) ? `twin:{${key}}` : `twin:${key}`;
}

/** The prefix of the `set` workload's keys, each of which is one member. */
export const MEMBERS = 'set:';

export function isMember(key: string): boolean {
  return key.startsWith(MEMBERS);
}

/** Returns a key's workload, or null for the harness's own keys. */
export function workloadOf(key: string): ClientWorkload | null {
  return CLIENT_WORKLOADS.find((name) => key.startsWith(`${name}:`)) ?? null;
}

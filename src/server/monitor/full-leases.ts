/**
 * Finds the shards led by this node that would reject the next lease or `idempotent` call, because leases or results
 * have reached their limit in a cache (docs/design/memory.md#what-is-evictable).
 */
import { hasSlots, LEASE_VALUE_BYTES_MAX } from '../../foundation/base/index.js';
import type { Memory } from '../../cluster/replicas/index.js';
import type { Host } from '../../replication/host/index.js';
import {
  NEW_CALL_RATIO,
  resultBytesMaxOf,
  resultBytesUnder,
  type Kv,
  type LeaseAmount,
} from '../../shard/kv/index.js';
import { chargeOf } from '../../shard/store/index.js';
import { patternOf } from './full-prefixes.js';
import { isSetByCluster, type MemoryLimit } from './full-shards.js';

/** The next lease is assumed to be the largest kind, that of an `idempotent` call, with a long key. */
const NEXT_LEASE_BYTES = chargeOf(256, LEASE_VALUE_BYTES_MAX);

export interface FullLeasesDeps {
  readonly host: Pick<Host, 'shards'>;
  readonly memory: Pick<Memory, 'ownLimits' | 'configuredLimits' | 'leaseLimit'>;
}

/** See `NodeReport` in operations/findings/facts.ts. */
export function findFullLeases({ host, memory }: FullLeasesDeps) {
  const shards = [...host.shards()].flatMap(({ group: shard, serves, kv }) =>
    serves && hasSlots(kv.ownership) ? { shard, kv } : [],
  );
  const reaching = (limitOf: (kv: Kv, limit: LeaseAmount) => MemoryLimit | null) =>
    shards.flatMap(({ shard, kv }) => {
      const limit = memory.leaseLimit && limitOf(kv, memory.leaseLimit);
      return limit === null ? [] : { shard, limit, isClusterLimit: isSetByCluster(memory, limit) };
    });
  return {
    fullLeases: reaching(limitOfLeases),
    fullResults: reaching(limitOfResults),
    fullResultPrefixes: shards.flatMap(({ kv }) => fullPrefixesOf(kv)),
  };
}

function limitOfLeases({ leases }: Kv, limit: LeaseAmount): MemoryLimit | null {
  if (leases.items === 0) return null;
  if (leases.bytes + nextBytesOf(leases) > limit.bytes) return 'memory.max';
  return leases.items >= limit.items ? 'memory.maxItems' : null;
}

function nextBytesOf({ bytes, items }: LeaseAmount): number {
  return Math.max(NEXT_LEASE_BYTES, bytes / items);
}

function limitOfResults(kv: Kv, limit: LeaseAmount): MemoryLimit | null {
  if (!kv.keepsResults || kv.results.items === 0) return null;
  if (!kv.hasRoomForCall({ bytes: NEXT_LEASE_BYTES, items: 0 }, limit)) return 'memory.max';
  return kv.hasRoomForCall({ bytes: 0, items: 1 }, limit) ? null : 'memory.maxItems';
}

/** A limit too small for any call is no problem for a prefix that has no results. */
function fullPrefixesOf({ keepsResults, rules }: Kv): { pattern: string; ratio: number }[] {
  if (!keepsResults) return [];
  return rules.list.flatMap((rule) => {
    const bytes = resultBytesUnder(rule);
    const ratio = (bytes + NEXT_LEASE_BYTES) / (NEW_CALL_RATIO * resultBytesMaxOf(rule));
    return bytes > 0 && ratio > 1 ? { pattern: patternOf(rule), ratio } : [];
  });
}

/**
 * The right to load one key, in the whole cluster (docs/decisions/0049-namespaces.md).
 *
 * Where the key has no value to keep, the lease is an entry under the key itself. Otherwise it is a key beside it, named after the
 * version of the old value. Either way the loaded value is stored only if the key has not changed since. So any write or delete,
 * by any client, ends the lease.
 */
import type { MonoMs } from '../../base/index.js';
import type { Comparison } from '../../codec/cache/index.js';
import type { ClientDeps } from '../client-deps.js';
import type { CallOptions } from '../client-options.js';
import { encodeKey } from '../keys/keys-and-values.js';
import { compareAndDeleteCall, compareAndSetCall } from '../keys/operations.js';
import { transactionCall } from '../keys/shard-calls.js';
import type { EntryStore, Lookup } from './entry-store.js';
import { encodeEntry, LOADING } from './stored-entry.js';
import { firstSlotOf, ownKey } from './tags.js';

const LEASE_PREFIX = 'quorate:lease:';

export interface LoadLease {
  readonly token: number;
  /** When it was asked for. It lasts at least its time to live from then on. */
  readonly askedAt: MonoMs;
  /** The cluster that granted it. Its versions mean nothing in another one. */
  readonly clusterId: string;
  /** What must hold for the loaded value to be stored. */
  readonly comparisons: readonly Comparison[];
  /** The lease's own key; null if it is under the entry's key. */
  readonly ownKey: Uint8Array | null;
  /** Lets others load at once. It never fails: the lease also ends by itself. */
  release(): Promise<void>;
}

/** Returns null if another loader has the lease, or the key has changed since `seen`. */
export async function takeLoadLease(
  deps: ClientDeps,
  store: EntryStore,
  key: string,
  seen: Lookup,
  ttlMs: number,
  options: CallOptions,
): Promise<LoadLease | null> {
  if (seen.state === 'loading') return null;
  const { runner } = deps;
  const entry = { key: store.fullKey(key), version: seen.version };
  const isBeside = seen.state !== 'missing';
  const leaseKey = isBeside
    ? encodeKey(ownKey(LEASE_PREFIX, store.prefix + seen.version, firstSlotOf(deps, entry.key)))
    : entry.key;
  const { routes } = deps.dispatcher;
  const { clusterId } = routes;
  const askedAt = deps.clock.monoMs();
  const { results } = await runner.run('lease', options, () => {
    const write = compareAndSetCall(leaseKey, isBeside ? 0 : seen.version, encodeEntry(LOADING), {
      ttl: ttlMs,
    });
    return transactionCall([entry], [write]).asOptional();
  });
  if (results === null || !results[0].applied) return null;
  const lease = { key: leaseKey, version: results[0].version };
  return {
    token: lease.version,
    askedAt,
    clusterId,
    comparisons: isBeside ? [entry, lease] : [lease],
    ownKey: isBeside ? leaseKey : null,
    async release() {
      if (routes.clusterId !== clusterId) return;
      await runner
        .run('release', options, () => compareAndDeleteCall(leaseKey, lease.version))
        .catch(() => undefined);
    },
  };
}

/**
 * What the loaders of different processes share through the cluster: leases, and the outcomes of loads that stored
 * nothing (docs/design/clients.md#leases-and-outcomes).
 *
 * An outcome has its own key also because under the entry's key it would make SET NX fail. It includes the start of the
 * loader's error, which every user who may read the namespace's leases can read.
 */
import { hashBytes, QuorateError, type MonoMs, type Slot } from '../../foundation/base/index.js';
import type { Comparison } from '../../foundation/cache-codec/index.js';
import type { ClientDeps } from '../client-deps.js';
import type { CallOptions } from '../client-options.js';
import { encodeKey, hashTagOf } from '../keys-and-values.js';
import {
  compareAndDeleteCall,
  compareAndSetCall,
  deleteCall,
  readString,
  readWithMetaCall,
  readWritten,
  setCall,
  transactionCall,
} from '../keys/operations.js';
import type { EntryStore } from './entry-store.js';
import type { Lookup } from './lookup.js';
import { encodeEntry, LOADING } from './value-coder.js';

const LEASE_PREFIX = 'quorate:lease:';
/** Long enough for the waiters to read an outcome after a failover. */
const OUTCOME_MS = 5000;
const MESSAGE_LENGTH_MAX = 200;
/** After the user was denied access to a separate key, the namespace does without optional ones for this long. */
const DENIED_MS = 60_000;
const OUTCOME_KINDS = ['nothing', 'failed', 'skipped'] as const;

/** How a load ended without storing a value. `skipped` means that the loader declined, or that the value didn't fit. */
export interface Ending {
  readonly kind: (typeof OUTCOME_KINDS)[number];
  /** The message of the loader's error. */
  readonly message: string;
}

export interface Outcome extends Ending {
  /** The token of the load's lease. */
  readonly token: number;
}

/** What a read of a key's latest outcome found, and the condition that no newer one has been written. */
export interface OutcomeLookup {
  readonly outcome: Outcome | null;
  readonly unchanged: readonly Comparison[];
}

export const NO_OUTCOME: OutcomeLookup = { outcome: null, unchanged: [] };

/**
 * The exclusive, cluster-wide right to load one key.
 *
 * If the key is missing, the lease is a placeholder value stored under that key. If the key has an old value that must
 * stay readable, the lease is a separate key, named after that value's version. Either way, the loaded value is stored
 * only if the key hasn't changed since the lease was taken. So any write or delete, from any client, revokes the lease.
 */
export interface LoadLease {
  /** The key that holds the placeholder. */
  readonly key: Uint8Array;
  /** The placeholder's version. */
  readonly token: number;
  readonly ttlMs: number;
  /** When the lease was requested. It lasts for at least its TTL from this time. */
  readonly askedAt: MonoMs;
  /** The cluster that granted the lease. Versions can't be compared across clusters. */
  readonly clusterId: string;
  /** The old value, or null if the lease is stored under the key that is being loaded. */
  readonly beside: Comparison | null;
}

/** The conditions for storing the loaded value. */
export function comparisonsOf({ key, token, beside }: LoadLease): Comparison[] {
  return [...(beside === null ? [] : [beside]), { key, version: token }];
}

/**
 * Returns the name of a lease's separate key. That key is in the same slot as its entry, so a shard split can't
 * separate them.
 */
export function leaseKeyOf(prefix: string, id: number | string, slot: Slot): string {
  return LEASE_PREFIX + prefix.replace(/[%{}]/g, encodeURIComponent) + id + hashTagOf(slot);
}

/** Two keys may get the same name, so an outcome also contains its key. Each `version` has its own outcomes. */
export function outcomeKeyOf(prefix: string, fullKey: Uint8Array, slot: Slot, version = ''): string {
  const suffix = version === '' ? '' : `-${encodeURIComponent(version)}`;
  return leaseKeyOf(prefix, `outcome-${hashBytes(fullKey) >>> 0}${suffix}`, slot);
}

export function encodeOutcome(key: string, { token, kind, message }: Outcome): string {
  return JSON.stringify({ key, token, kind, message: message.slice(0, MESSAGE_LENGTH_MAX) });
}

/** Returns null for anything but an outcome of this key. */
export function decodeOutcome(key: string, text: string): Outcome | null {
  try {
    const { key: ownKey, token, kind, message } = JSON.parse(text) as Outcome & { key: string };
    const isValid =
      Number.isSafeInteger(token) && OUTCOME_KINDS.includes(kind) && typeof message === 'string';
    return isValid && ownKey === key ? { token, kind, message } : null;
  } catch {
    return null;
  }
}

export class LoadLeases {
  private deniedUntil: MonoMs = -Infinity;

  constructor(
    private readonly deps: ClientDeps,
    private readonly store: EntryStore,
  ) {}

  /**
   * Returns the lease, or the token of the loader that has it, or 0 if the key has changed since `seen` or a comparison
   * in `unchanged` doesn't hold.
   */
  async take(
    key: string,
    seen: Lookup,
    unchanged: readonly Comparison[],
    ttlMs: number,
    options: CallOptions,
  ): Promise<LoadLease | number> {
    if (seen.state === 'loading') return seen.version;
    const { deps, store } = this;
    const entry = { key: store.fullKey(key), version: seen.version };
    // What is missing for this read may be valid for others, and must survive a load that stores nothing.
    const sparesValue = seen.lacksTag === true && this.isAllowed;
    const beside = seen.state === 'missing' && !seen.hasOtherShape && !sparesValue ? null : entry;
    const { clusterId } = deps.dispatcher.routes;
    const slot = this.slotOf(entry.key);
    const leaseKey = beside === null ? entry.key : encodeKey(leaseKeyOf(store.prefix, seen.version, slot));
    const askedAt = deps.clock.monoMs();
    const taken = deps.runner.run('lease', options, () => {
      const write = placeholderCall(leaseKey, beside === null ? seen.version : 0, ttlMs);
      return transactionCall([entry, ...(beside === null ? [] : unchanged)], [write]).asOptional();
    });
    const { results } = await taken.catch((error: unknown) => {
      // A new placement rule, which keeps a prefix's keys in one shard, has moved the entry away from the lease's shard.
      const isApart = QuorateError.is(error) && error.code === 'INVALID_ARGUMENT';
      if (isApart && this.slotOf(entry.key) !== slot) return { results: null };
      // A user without access to separate keys can still replace the value, with a lease under the key itself.
      if (sparesValue && this.noteIfDenied(error)) return { results: null };
      throw error;
    });
    if (results === null) return 0;
    const [{ applied, version }] = results;
    return applied ? { key: leaseKey, token: version, ttlMs, askedAt, clusterId, beside } : version;
  }

  /** Replaces the lease with a new one, without a gap. Returns null if it was revoked. */
  async renew(lease: LoadLease, options: CallOptions): Promise<LoadLease | null> {
    const askedAt = this.deps.clock.monoMs();
    const { results } = await this.deps.runner.run('lease', options, () =>
      transactionCall(comparisonsOf(lease), [
        placeholderCall(lease.key, lease.token, lease.ttlMs),
      ]).asOptional(),
    );
    return results && { ...lease, token: results[0].version, askedAt };
  }

  /**
   * Releases the lease, so that other processes can load immediately, and publishes `ending` in the same step. It never
   * rejects, because the lease expires anyway.
   */
  async release(key: string, lease: LoadLease, ending: Ending | null, options: CallOptions): Promise<void> {
    const { runner, dispatcher } = this.deps;
    const { token } = lease;
    if (dispatcher.routes.clusterId !== lease.clusterId) return;
    if (ending !== null && this.isAllowed) {
      // Callers may use the old value for as long as its failure is known, which must include the next attempt.
      const ttl = OUTCOME_MS + (ending.kind === 'failed' && lease.beside !== null ? lease.ttlMs : 0);
      try {
        await runner.run('release', options, () => {
          const text = encodeOutcome(key, { ...ending, token });
          const steps = [deleteCall(lease.key), setCall(this.outcomeKey(key), text, { ttl }, readWritten)];
          return transactionCall([{ key: lease.key, version: token }], steps).asOptional();
        });
        return;
      } catch (error) {
        this.noteIfDenied(error);
        if (dispatcher.routes.clusterId !== lease.clusterId) return;
      }
    }
    await runner.run('release', options, () => compareAndDeleteCall(lease.key, token)).catch(() => undefined);
  }

  async readOutcome(key: string, options: CallOptions): Promise<OutcomeLookup> {
    if (!this.isAllowed) return NO_OUTCOME;
    const outcomeKey = this.outcomeKey(key);
    try {
      const found = await this.deps.runner.run('outcome', options, () =>
        readWithMetaCall(outcomeKey, undefined, readString),
      );
      const unchanged = [{ key: outcomeKey, version: found?.version ?? 0 }];
      return { outcome: found && decodeOutcome(key, found.value), unchanged };
    } catch (error) {
      if (this.noteIfDenied(error)) return NO_OUTCOME;
      throw error;
    }
  }

  private get isAllowed(): boolean {
    return this.deps.clock.monoMs() >= this.deniedUntil;
  }

  private noteIfDenied(error: unknown): boolean {
    const isDenied = QuorateError.is(error) && error.code === 'PERMISSION_DENIED';
    if (isDenied) this.deniedUntil = this.deps.clock.monoMs() + DENIED_MS;
    return isDenied;
  }

  private outcomeKey(key: string): Uint8Array {
    const fullKey = this.store.fullKey(key);
    return encodeKey(outcomeKeyOf(this.store.prefix, fullKey, this.slotOf(fullKey), this.store.version));
  }

  private slotOf(fullKey: Uint8Array): Slot {
    return this.deps.dispatcher.routes.placements.slotOf(0, fullKey);
  }
}

function placeholderCall(
  key: Uint8Array,
  version: number,
  ttl: number,
): ReturnType<typeof compareAndSetCall> {
  return compareAndSetCall(key, version, encodeEntry(LOADING), { ttl });
}

/** The hash of a shard's whole state, by which replicas are compared. Parts that a shard never had don't count. */
import type { Digest } from '../table/hashing.js';
import type { ShardState } from './shard-state.js';

/** Leaves the hash in the digest's two lanes. It takes constant time: the digests of items and sessions are kept as sums. */
export function hashState(state: ShardState, digest: Digest): void {
  digest.begin();
  digest.integer(state.clusterVersion);
  digest.integer(state.timestampMs);
  digest.integer(state.lastVersion);
  digest.integer(state.databases.firstItemCount);
  digest.integer(state.seed.hashSeed);
  if (state.budget.version !== 0) {
    digest.integer(state.budget.version);
    digest.integer(state.budget.bytesMax);
    digest.integer(state.budget.itemsMax);
  }
  if (state.rules.version !== 0) state.rules.mixInto(digest);
  if (state.readOnly.version !== 0) {
    digest.integer(state.readOnly.version);
    digest.integer(state.readOnly.isOn ? state.readOnly.writer + 1 : 0);
  }
  if (state.debt.steps !== 0) digest.integer(state.debt.steps);
  digest.end();
  digest.a = (digest.a + state.sessions.sumA + state.scripts.sumA) | 0;
  digest.b = (digest.b + state.sessions.sumB + state.scripts.sumB) | 0;
  state.databases.addDigests(digest);
}

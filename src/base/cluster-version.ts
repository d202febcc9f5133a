/**
 * The cluster versions that this build knows (docs/decisions/0015-cluster-version.md). A cluster version decides what
 * logs, snapshots and frames may contain. A change of meaning raises the maximum by one, and the older behaviour is
 * kept until the minimum is higher.
 *
 *   1  everything but what follows
 *   2  writes with sessions
 *   3  plans, profiles of nodes, and orders of the coordinator (docs/decisions/0016-coordinator.md)
 *   4  a shard refuses commands with keys of other shards; the seed of its table's hash is secret; commands may be relayed by
 *      a third node (docs/decisions/0023-around-a-broken-connection.md)
 *   5  nothing is evicted by default; nodes accept each other's control calls only at the port for nodes, and the meta group
 *      refuses reports that no leader can have made (docs/decisions/0026-calls-between-nodes.md); a recovery of the meta group
 *      begins a numbered history, and the highest number wins (docs/decisions/0027-one-cluster-state.md); nodes that are gone
 *      and hold nothing are forgotten (docs/decisions/0037-voters-and-members.md)
 *   6  shards run transactions and scripts, have several databases, and know more commands on strings
 *      (docs/decisions/0040-transactions.md); nodes pass on messages between clients
 *      (docs/decisions/0043-messages-between-clients.md); nodes prove a secret to each other
 *      (docs/decisions/0046-cluster-secret.md)
 */

/** The newest version. A test creates an older build by lowering it. */
const CLUSTER_VERSION_MAX = 6;
/** The oldest version with which this build can run. */
const CLUSTER_VERSION_MIN = 1;

/** Both inclusive. */
export interface VersionRange {
  readonly min: number;
  readonly max: number;
}

export const KNOWN_VERSIONS: VersionRange = { min: CLUSTER_VERSION_MIN, max: CLUSTER_VERSION_MAX };

/** From this version on a write may have a session. */
export const SESSIONS_SINCE = 2;
/** From this version on nodes and shards are managed by plans. */
export const COORDINATOR_SINCE = 3;
/** From this version on a shard checks the slots of a command's keys. */
export const SLOTS_CHECKED_SINCE = 4;
/** Shards created from this version on have hash seeds that clients can't compute. */
export const SECRET_SEEDS_SINCE = 4;

/** From this version on every node relays commands between two others that have no link. */
export const RELAYS_SINCE = 4;
/** From this version on two recoveries of the meta group can be distinguished. */
export const HISTORIES_SINCE = 5;
/** From this version on the coordinator forgets nodes that are gone and hold nothing. */
export const NODES_FORGOTTEN_SINCE = 5;

/** Clusters created from this version on evict nothing by default; older ones keep their default. */
export const NO_EVICTION_SINCE = 5;
/** The default of `eviction.policy` in older clusters, as the meta group stores it. Users see `lfu`. */
export const FORMER_EVICTION_POLICY = 's3fifo';
/**
 * Builds that know this version accept control calls of nodes at the port for nodes. Once it is in force they accept
 * them nowhere else.
 */
export const NODE_PORT_SINCE = 5;
/** From this version on the meta group checks whether a report can come from a group's leader. */
export const REPORTS_CHECKED_SINCE = 5;

/** Builds that know this version answer the handshake between nodes. Once it is in force they demand it. */
export const CLUSTER_SECRET_SINCE = 6;

/** From this version on shards run transactions, scripts, and the commands that came with them. */
export const TRANSACTIONS_SINCE = 6;
/** From this version on shards have rules by key prefix (docs/decisions/0047-rules-by-prefix.md). */
export const RULES_SINCE = 6;
/** From this version on a rule may let items go to disk (docs/decisions/0059-cold-tier.md). */
export const COLD_TIER_SINCE = 6;
/** From this version on shards can be read-only (docs/decisions/0057-read-only-cluster.md). */
export const READ_ONLY_SINCE = 6;

/** From this version on the meta group keeps events, and nodes answer the calls of monitors (docs/decisions/0064-events.md). */
export const EVENTS_SINCE = 6;

/** From this version on the meta group stores users (docs/decisions/0045-users.md). */
export const USERS_SINCE = 6;
/** From this version on nodes refuse clients while the cluster is being restored (docs/decisions/0056-restores.md). */
export const RESTORES_SINCE = 6;

/** From this version on nodes send each other messages over the cluster bus. */
export const CLUSTER_BUS_SINCE = 6;

/** From this version on replicas check each other by themselves (docs/decisions/0060-replicas-check-each-other.md). */
export const REPLICA_CHECKS_SINCE = 6;

/** From this version on the meta group counts the processes of one server as one node (docs/decisions/0053-processes.md). */
export const MACHINES_SINCE = 6;

/** From this version on a forwarded command may have the context of its request (docs/decisions/0066-traces.md). */
export const REQUEST_CONTEXT_SINCE = 6;

/** From this version on a large log entry is stored as several records (docs/decisions/0054-large-values.md). */
export const ENTRY_PIECES_SINCE = 6;

export function knowsVersion(range: VersionRange, version: number): boolean {
  return range.min <= version && version <= range.max;
}

/** `1 to 2`, or `1` alone. */
export function describeVersions({ min, max }: VersionRange): string {
  return min === max ? String(min) : `${min} to ${max}`;
}

/** The `UnknownVersionError` that caused this error; null if there is none. */
export function unknownVersionIn(error: unknown): UnknownVersionError | null {
  for (let cause = error; cause instanceof Error; cause = cause.cause) {
    if (cause instanceof UnknownVersionError) return cause;
  }
  return null;
}

/** Data was written with a cluster version that this build doesn't know. It isn't damaged, but must not be read. */
export class UnknownVersionError extends Error {
  override readonly name = 'UnknownVersionError';
  readonly code = 'UNSUPPORTED_VERSION';

  constructor(what: string, version: number, known: VersionRange) {
    const next = version > known.max ? 'start a newer one' : 'upgrade through a build that knows both';
    super(
      `${what} is of cluster version ${version}, and this build knows ${describeVersions(known)}: ${next}`,
    );
  }
}

/** A snapshot has a format that only a newer build writes. It isn't damaged. */
export class UnknownSnapshotFormat extends RangeError {
  constructor(format: number) {
    super(`snapshot: format version ${format} is unknown`);
  }
}

/**
 * What a caller asks of a read: how fresh its answer must be (docs/decisions/0007-reads.md). The numbers are those of the
 * public protocol.
 */
export const Consistency = {
  /** The answer shows every write acknowledged before the read. The node's setting `reads` says what ensures it. */
  linearizable: 0,
  /** As `linearizable`, under a lease of the leader where the setting allows leases. */
  lease: 1,
  /** Any replica may answer, with what was there at most a given time ago. */
  stale: 2,
  /** As `linearizable`, but any replica may answer: it asks the leader for an index. */
  follower: 3,
  /** As `linearizable`, and the leader asks a quorum whatever the setting says. */
  quorum: 4,
} as const;
export type Consistency = (typeof Consistency)[keyof typeof Consistency];

/** Whether a replica that does not lead may answer. */
export function isForAnyReplica(consistency: Consistency): boolean {
  return consistency === Consistency.follower || consistency === Consistency.stale;
}

/** As the bound of a `stale` read: any age will do. A replica then answers by what it has applied, also without a leader. */
export const ANY_STALENESS_MS = 0xffff_ffff;

/** Read consistency levels (docs/decisions/0007-reads.md). The numbers match the public gRPC API. */
export const Consistency = {
  /** The read sees every write acknowledged before it. The cluster setting `reads` selects how that is ensured. */
  linearizable: 0,
  /** Like `linearizable`, but uses the leader's lease if the `reads` setting allows it. */
  lease: 1,
  /** Any replica may serve the read, with data that is at most a given age. */
  stale: 2,
  /** Like `linearizable`, but any replica may serve the read after getting a read index from the leader. */
  follower: 3,
  /** Like `linearizable`, but the leader always contacts a quorum, regardless of the `reads` setting. */
  quorum: 4,
} as const;
export type Consistency = (typeof Consistency)[keyof typeof Consistency];

/** Whether a follower may serve the read. */
export function isForAnyReplica(consistency: Consistency): boolean {
  return consistency === Consistency.follower || consistency === Consistency.stale;
}

/** The staleness bound that accepts any age. A replica then serves its applied state, even without a leader. */
export const ANY_STALENESS_MS = 0xffff_ffff;

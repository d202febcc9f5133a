/** Read consistency levels (docs/design/reads.md). The numbers match the public gRPC API. */
export const Consistency = {
  /** The read sees every write acknowledged before it. The cluster's `reads` setting selects how that is ensured. */
  linearizable: 0,
  /** The read may return data that is at most a given age. */
  stale: 2,
  /** Like `linearizable`, but a quorum always confirms the read, so it relies on no clock. */
  quorum: 4,
} as const;
export type Consistency = (typeof Consistency)[keyof typeof Consistency];

/** The staleness bound that accepts any age. A replica then serves its applied state, even without a leader. */
export const ANY_STALENESS_MS = 0xffff_ffff;

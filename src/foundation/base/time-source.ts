/** Where a node's cluster time comes from (docs/design/time.md#the-clusters-time). A higher value is more reliable. */
export const TimeSource = {
  /** The node has only wall clocks that no majority confirms. Other nodes don't use this time. */
  none: 0,
  /** The time continues from the latest one in a shard's log. It is behind by however long the nodes were down. */
  log: 1,
  /** The time continues by the monotonic clock from one that a majority of the machines agreed on. */
  holdover: 2,
  /** The wall clocks of a majority of the machines agree on the time. */
  majority: 3,
} as const;
export type TimeSource = (typeof TimeSource)[keyof typeof TimeSource];

/** Two clocks agree if they differ by at most this much. Twice this, plus jitter, must stay within 500 ms. */
export const CLOCK_AGREEMENT_MS = 200;
/** A clock that differs from the cluster's time by more than this is wrong, and a shard's time that does is ahead. */
export const CLOCK_OFFSET_MAX_MS = 500;

/** How close a server's resident memory is to its container's limit (docs/design/memory.md#the-containers-limit). */

export const MemoryPressure = {
  none: 0,
  /** The node's shards don't grow. */
  low: 1,
  /** The node's shards accept no write that stores anything. */
  critical: 2,
} as const;
export type MemoryPressure = (typeof MemoryPressure)[keyof typeof MemoryPressure];

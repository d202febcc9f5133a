/**
 * The place that the buffers for requests, replies and log entries pass when they are allocated. A server measures its
 * memory after every few MiB (docs/design/requests.md#near-the-memory-limit). A timer alone would be too late, because
 * one turn of the event loop can allocate hundreds of MiB.
 *
 * The count only decides when to measure, so it needn't be exact or complete. No replicated state depends on it.
 */

/** Shared by all nodes of the process. Only a server sets these fields. */
export const ALLOCATIONS = {
  bytesUntilCheck: Infinity,
  /** Measures the memory, and may collect garbage. It calls no other code, so it is safe inside any allocation. */
  check: (_comingBytes: number): void => undefined,
  /** True from a measurement near the limit until clients have been disconnected, right after the current event. */
  isShort: false,
};

/** Call this before allocating `bytes`, or after Node.js has allocated them. */
export function noteAllocation(bytes: number): void {
  if ((ALLOCATIONS.bytesUntilCheck -= bytes) < 0) ALLOCATIONS.check(bytes);
}

/** Allocates a buffer whose size or number depends on what clients send. */
export function allocateBytes(count: number): Uint8Array<ArrayBuffer> {
  noteAllocation(count);
  return new Uint8Array(count);
}

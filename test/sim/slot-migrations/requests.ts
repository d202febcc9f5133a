/** Builds slot migration requests for the `manage` call. */
import type { AdminRequest } from '../../../src/foundation/ports/index.js';

/** If `at` is 0, the cluster chooses the slot. */
export function splitting(group: number, at = 0): AdminRequest {
  return { action: 'split', group, at, parts: 0, nodes: [], force: true };
}

export function merging(group: number, source: number): AdminRequest {
  return { action: 'merge', group, source, force: true };
}

export function movingSlots(firstSlot: number, lastSlot: number, to: number): AdminRequest {
  return { action: 'moveSlots', firstSlot, lastSlot, to, force: true };
}

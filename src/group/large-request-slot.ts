/**
 * Bounds the memory of a node's paused requests. Every shard may have one, and each may allocate up to its budget. So only
 * one at a time may continue once it has allocated much, and the others wait for it to finish.
 */
import type { Machine } from './machine.js';

const LARGE_BYTES = 8 * 1024 * 1024;

export class LargeRequestSlot {
  private holder: Machine | null = null;

  /** Whether the paused request of this state machine may continue now. */
  mayContinue(machine: Machine): boolean {
    if (!isLarge(machine)) return true;
    if (this.holder === null || !isLarge(this.holder)) this.holder = machine;
    return this.holder === machine;
  }

  /** The replica of this state machine has stopped. */
  release(machine: Machine): void {
    if (this.holder === machine) this.holder = null;
  }
}

function isLarge(machine: Machine): boolean {
  return (machine.requestMemoryBytes ?? 0) >= LARGE_BYTES;
}

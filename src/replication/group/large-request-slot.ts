/**
 * Limits the memory used by a node's paused requests, which are long-running requests that continue in a later turn
 * (docs/design/data.md#pauses). Each shard can have one paused request, and each request has its own limit.
 * Among the large requests, only one may continue, and the rest wait for it to finish. If those that wait are too large
 * together, the node is *crowded*. Small paused requests then wait too, and scripts pause before they allocate anything.
 */
import { DEFAULT_WORK_LIMITS } from '../../foundation/base/index.js';
import type { Machine } from './machine.js';

/** The parts of the node's room at which a request is large, and at which the node is crowded. */
const LARGE_RATIO = 1 / 32;
const CROWDED_RATIO = 1 / 4;

export class LargeRequestSlot {
  /** The memory that the node has for one request. */
  roomBytes = DEFAULT_WORK_LIMITS.requestMemoryBytesMax;
  machines: () => Iterable<Machine> = () => [];
  private holder: Machine | null = null;
  /** False only if no request is paused, so that ordinary scripts don't pay for a visit to every shard. */
  private mayHavePaused = false;

  /** Call it whenever a request pauses. */
  onPause(): void {
    this.mayHavePaused = true;
  }

  get isCrowded(): boolean {
    if (!this.mayHavePaused) return false;
    let [sum, largest] = [0, 0];
    for (const machine of this.machines()) {
      sum += machine.requestMemoryBytes;
      largest = Math.max(largest, machine.requestMemoryBytes);
    }
    this.mayHavePaused = sum > 0;
    return sum - largest >= CROWDED_RATIO * this.roomBytes;
  }

  /** Whether this state machine's paused request may continue now. */
  mayContinue(machine: Machine): boolean {
    const largeBytes = this.isCrowded ? 0 : LARGE_RATIO * this.roomBytes;
    if (machine.requestMemoryBytes < largeBytes) return true;
    if (this.holder === null || this.holder.requestMemoryBytes < Math.max(1, largeBytes))
      this.holder = machine;
    return this.holder === machine;
  }

  /** Frees the slot if this state machine holds it, for example because its replica has stopped. */
  release(machine: Machine): void {
    if (this.holder === machine) this.holder = null;
  }
}

/**
 * Decides which commands may gather more of a reply that has to be complete before it can begin, such as that of KEYS
 * (docs/design/requests.md#long-replies).
 */
import type { ClientMemory } from '../../../foundation/base/index.js';

/** The fraction of the memory for clients in which all commands may grow. */
const SHARED_RATIO = 1 / 2;
/** A command may gather this much whenever the memory isn't full. */
const SHORT_BYTES_MAX = 64 * 1024;

interface Gatherer {
  readonly keptBytes: number;
}

export class Gathering {
  /** The running commands, oldest first. */
  private readonly running = new Set<Gatherer>();

  constructor(private readonly memory: ClientMemory) {}

  /** The most that one command may gather. */
  get bytesMax(): number {
    return this.memory.limitBytes;
  }

  /**
   * Once half of the memory is used, only the oldest command may grow. What it has gathered isn't freed until it ends, so
   * it waits only for memory that something else holds, and commands can't deadlock. After false, `retry` is called.
   * The oldest command may gather `bytesMax` itself, so together they can exceed the limit by as much again.
   */
  mayGrow(command: Gatherer, retry: () => void): boolean {
    const { running, memory } = this;
    const { bytes, limitBytes, isFull } = memory;
    const sharedBytes = limitBytes * SHARED_RATIO;
    running.add(command);
    if (bytes <= sharedBytes || (command.keptBytes < SHORT_BYTES_MAX && !isFull)) return true;
    if (command === running.values().next().value) {
      const otherBytes = [...running].reduce((left, { keptBytes }) => left - keptBytes, bytes);
      if (bytes <= limitBytes || otherBytes <= sharedBytes) return true;
    }
    memory.waitForRoom(0, retry);
    return false;
  }

  end(command: Gatherer): void {
    this.running.delete(command);
  }
}

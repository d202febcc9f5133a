/**
 * Finds pooled buffers that are never given back. Nodes that have shut down gracefully must own none. A crash excuses all
 * buffers that are in use at that moment, because the nodes share one pool.
 */
import { BUFFERS, RESULT_BUFFERS } from '../../../src/foundation/base/index.js';
import { SafetyViolation } from './checkers.js';

export class BufferLeaks {
  private readonly owned = new Set<ArrayBufferLike>();

  /** Ends the checks of any earlier run. */
  constructor() {
    const { owned } = this;
    for (const pool of [BUFFERS, RESULT_BUFFERS])
      pool.check({ onTaken: (buffer) => owned.add(buffer), onReleased: (buffer) => owned.delete(buffer) });
  }

  onCrash(): void {
    this.owned.clear();
  }

  /** Call this once all nodes have stopped. */
  check(): void {
    if (this.owned.size === 0) return;
    const sizes = [...this.owned].slice(0, 10).map(({ byteLength }) => byteLength);
    throw new SafetyViolation(
      `${this.owned.size} pooled buffers were never given back, of sizes ${sizes.join(', ')}`,
    );
  }
}

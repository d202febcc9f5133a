/**
 * A simulated disk for a node's cold tier, implemented as a map whose writes take time. Its data is lost when the node
 * exits.
 */
import { assert, copyBytes, type Prng } from '../../../src/foundation/base/index.js';
import type { ColdDisk, ColdWrite, Done, Timers } from '../../../src/foundation/ports/index.js';

export class SimColdDisk implements ColdDisk {
  /** Keyed by hex strings, which sort like the bytes. Tests corrupt these records. */
  readonly records = new Map<string, Uint8Array>();
  /** Every value that the disk's files would still hold. Null unless a test sets it. */
  traces: Uint8Array[] | null = null;
  /** While this is set, writes fail with this error. */
  failure: Error | null = null;
  /** The maximum duration of a write. */
  workMsMax = 30;
  /** The size of the largest write. */
  writeBytesMax = 0;
  private isWriting = false;

  constructor(
    private readonly timers: Timers,
    private readonly prng: Prng,
  ) {}

  get(key: Uint8Array): Uint8Array | null {
    const value = this.records.get(key.toHex());
    return value === undefined ? null : copyBytes(value);
  }

  write(writes: readonly ColdWrite[], done: Done): void {
    assert(!this.isWriting, 'two writes in flight on one cold disk');
    this.isWriting = true;
    const bytes = writes.reduce((sum, { value }) => sum + (value?.length ?? 0), 0);
    this.writeBytesMax = Math.max(this.writeBytesMax, bytes);
    this.later(done, () => {
      this.isWriting = false;
      for (const { key, value } of writes) {
        if (value === null) this.records.delete(key.toHex());
        else this.records.set(key.toHex(), copyBytes(value));
        if (value !== null) this.traces?.push(copyBytes(value));
      }
    });
  }

  clear(gte: Uint8Array, lt: Uint8Array, done: Done): void {
    const [first, end] = [gte.toHex(), lt.toHex()];
    this.later(done, () => {
      for (const key of this.records.keys()) if (key >= first && key < end) this.records.delete(key);
    });
  }

  rewrite(done: Done): void {
    const live = [...this.records.values()];
    const count = this.traces?.length ?? 0;
    this.later(done, () => this.traces?.splice(0, count, ...live));
  }

  close(done: Done): void {
    done(null);
  }

  private later(done: Done, work: () => void): void {
    this.timers.after(this.prng.unit() * this.workMsMax, () => {
      if (this.failure === null) work();
      done(this.failure);
    });
  }
}

/** Reads and writes of the last hour by range of slots, from a sample of uses: the figures of a heat map. */
import { SLOT_COUNT, slotOfKey, type WallMs } from '../../base/index.js';
import type { SampledUse } from './hot-keys.js';
import { TimeWindows } from './time-windows.js';

export const LOAD_STEP_MS = 10_000;
export const SLOTS_PER_RANGE = 128;
const RANGES = SLOT_COUNT / SLOTS_PER_RANGE;
const STEPS = 360;

export class SlotLoad {
  private readonly windows = new TimeWindows(LOAD_STEP_MS, STEPS, () => ({
    reads: new Uint32Array(RANGES),
    writes: new Uint32Array(RANGES),
  }));

  advance(nowMs: WallMs): void {
    this.windows.advance(nowMs);
  }

  add({ key, kind, weight }: SampledUse): void {
    const counts = this.windows.present[kind === 'write' ? 'writes' : 'reads'];
    const range = Math.floor(slotOfKey(key) / SLOTS_PER_RANGE);
    counts[range] = (counts[range] as number) + weight;
  }

  /** The steps with load that end after `sinceMs`, oldest first. */
  since(sinceMs: WallMs): { atMs: WallMs; reads: number[]; writes: number[] }[] {
    return this.windows.steps
      .filter(({ atMs }) => atMs + LOAD_STEP_MS > sinceMs)
      .map(({ atMs, counts }) => ({ atMs, reads: [...counts.reads], writes: [...counts.writes] }));
  }

  clear(): void {
    this.windows.clear();
  }
}

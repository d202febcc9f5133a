/** Counts of the recent past, in steps of time. A step takes memory only once something is counted in it. */
import type { WallMs } from '../../base/index.js';

export interface TimeStep<T> {
  /** A multiple of the step's length, so that the steps of all nodes agree. */
  readonly atMs: WallMs;
  /** When the first thing was counted in it. */
  readonly firstMs: WallMs;
  readonly counts: T;
}

export class TimeWindows<T> {
  private kept: TimeStep<T>[] = [];
  private nowMs: WallMs = 0;

  /** Keeps the present step and `stepCount` steps before it. */
  constructor(
    private readonly stepMs: number,
    private readonly stepCount: number,
    private readonly create: () => T,
  ) {}

  /** Oldest first. */
  get steps(): readonly TimeStep<T>[] {
    return this.kept;
  }

  /** The time since the first thing was counted that is still kept. */
  get spanMs(): number {
    return Math.max(0, this.nowMs - (this.kept[0]?.firstMs ?? this.nowMs));
  }

  /** The counts of the present step. */
  get present(): T {
    const { nowMs, kept } = this;
    const atMs = nowMs - (nowMs % this.stepMs);
    if (kept.at(-1)?.atMs !== atMs) kept.push({ atMs, firstMs: nowMs, counts: this.create() });
    return (kept.at(-1) as TimeStep<T>).counts;
  }

  /** If the clock was set back, the steps of its future are dropped. */
  advance(nowMs: WallMs): void {
    this.nowMs = nowMs;
    const oldestMs = nowMs - (nowMs % this.stepMs) - this.stepCount * this.stepMs;
    const isKept = ({ atMs }: TimeStep<T>): boolean => atMs >= oldestMs && atMs <= nowMs;
    if (!this.kept.every(isKept)) this.kept = this.kept.filter(isKept);
  }

  clear(): void {
    this.kept = [];
  }
}

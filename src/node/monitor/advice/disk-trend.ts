/**
 * How fast this node's disk fills. The log grows and is cut again all the time, so single measurements say nothing. The most
 * space that was free in the first third of the last hours is compared with the most in the last third.
 */
import type { MetricsRegistry, MonoMs } from '../../../base/index.js';

const SAMPLE_MS = 60_000;
const SAMPLES_MIN = 15;
const SAMPLES_MAX = 360;
const HOUR_MS = 3_600_000;

export class DiskTrend {
  /** Free bytes above the reserve, once a minute, oldest first. */
  private readonly samples: number[] = [];
  private sampleAtMs: MonoMs | null = null;

  constructor(private readonly metrics: Pick<MetricsRegistry, 'gaugeValues'>) {}

  poll(nowMs: MonoMs): void {
    // The free space is not known at once.
    this.sampleAtMs ??= nowMs + SAMPLE_MS;
    if (nowMs < this.sampleAtMs) return;
    this.sampleAtMs = nowMs + SAMPLE_MS;
    if (this.samples.push(this.spareBytes) > SAMPLES_MAX) this.samples.shift();
  }

  /** Free bytes above the reserve. Without any the node refuses writes. */
  get spareBytes(): number {
    const [free = 0] = this.metrics.gaugeValues('disk_free_bytes');
    const [reserve = 0] = this.metrics.gaugeValues('disk_reserve_bytes');
    return Math.max(0, Math.floor(free - reserve));
  }

  /** 0 unless the free space has fallen from each third to the next: a single large file is no trend. */
  get bytesPerHour(): number {
    const { samples, spareBytes } = this;
    if (samples.length < SAMPLES_MIN) return 0;
    const third = Math.floor(samples.length / 3);
    const first = Math.max(...samples.slice(0, third));
    const middle = Math.max(...samples.slice(third, -third));
    const last = Math.max(...samples.slice(-third), spareBytes);
    const [earlier, later] = [first - middle, middle - last];
    if (Math.min(earlier, later) <= (first - last) / 10) return 0;
    return Math.max(0, Math.round(((first - last) * HOUR_MS) / ((samples.length - third) * SAMPLE_MS)));
  }
}

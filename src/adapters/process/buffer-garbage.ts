/**
 * Limits the memory of dead buffers. V8 frees old ones only after buffers have grown by 64 MiB since its last
 * marking. On a node with little memory that is a fifth of all it may use, and memory that is freed late
 * fragments the heap of the C library.
 *
 * V8 has no setting for that. But it counts a buffer's size when the buffer is created, so this creates one of
 * 64 MiB and drops it when buffers have grown by a lower limit. The buffer is never written, so it takes no
 * memory. The marking that it triggers runs in small steps beside the program, unlike an explicit garbage
 * collection.
 */
import v8 from 'node:v8';

const CHECK_MS = 50;
/** A buffer of this size always makes V8 start marking. */
const PRESSURE_BYTES = 64 * 1024 * 1024;
/** A marking costs some milliseconds, so there is at most one in this time. */
const PAUSE_MS = 500;

/** Decides when a marking is due: by the growth of buffers since their lowest size after the last marking. */
export class BufferGrowth {
  private leastBytes = Infinity;
  private triggeredAtBytes = 0;
  private triggeredAtMs = -PAUSE_MS;

  constructor(private readonly growthBytesMax: number) {}

  /** `bytes`: size of all buffers now. */
  isDue(bytes: number, nowMs: number): boolean {
    // The buffer that triggered the last marking counts until it is collected.
    const isCollected = this.triggeredAtBytes === 0 || bytes < this.triggeredAtBytes + PRESSURE_BYTES / 2;
    if (!isCollected) return false;
    if (this.triggeredAtBytes !== 0) {
      this.triggeredAtBytes = 0;
      this.leastBytes = bytes;
    }
    this.leastBytes = Math.min(this.leastBytes, bytes);
    if (bytes - this.leastBytes <= this.growthBytesMax || nowMs - this.triggeredAtMs < PAUSE_MS) return false;
    this.triggeredAtBytes = bytes;
    this.triggeredAtMs = nowMs;
    return true;
  }
}

/**
 * Works from now on, for the life of the process. `growthBytesMax`: how much buffers may grow between two
 * markings.
 */
export function limitDeadBuffers(growthBytesMax: number): void {
  const growth = new BufferGrowth(growthBytesMax);
  setInterval(() => {
    const { external_memory: bytes } = v8.getHeapStatistics();
    if (growth.isDue(bytes, performance.now())) triggerMarking();
  }, CHECK_MS).unref();
}

/** Has V8 begin a marking. The result is to be dropped. */
export function triggerMarking(): ArrayBuffer {
  return new ArrayBuffer(PRESSURE_BYTES);
}

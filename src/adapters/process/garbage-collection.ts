/** Tunes V8's garbage collector, so that a node stays within its memory limit and returns memory when it is idle. */
import v8 from 'node:v8';

// Sets how much garbage V8 leaves uncollected: little on a node with little memory, and more on others. Both
// functions have to be called before anything is allocated, and hold for the life of the process
// (docs/decisions/0011-budgets.md).

/**
 * Keeps V8's young generation at its initial size. Otherwise it grows to 32 MiB, and is collected only when it
 * is full of objects, however large the buffers are that they hold: that was measured as a hundred MiB of dead
 * buffers at a time. The price is more and shorter collections.
 */
export function keepYoungGenerationSmall(): void {
  v8.setFlagsFromString('--semi-space-growth-factor=1');
}

/**
 * The old generation is collected when it has, with its buffers, three times the size that the last collection
 * left. V8 by itself goes by how fast a program produces garbage: a node that streams a checkpoint then
 * collected up to three times a second, for 20 to 50 ms of processor time each, although the garbage was
 * nothing but buffers.
 */
export function collectOldGenerationRarely(): void {
  v8.setFlagsFromString('--heap-growing-percent=200');
}

/**
 * Keeps collections of the young generation on the main thread. So little survives them that helper threads save nothing, and on a
 * busy machine the event loop would wait until each helper has had its turn on a core.
 */
export function scavengeOnMainThread(): void {
  v8.setFlagsFromString('--no-parallel-scavenge');
}

const BUFFER_CHECK_MS = 50;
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
 * Limits the memory of dead buffers. V8 frees old ones only after buffers have grown by 64 MiB since its last
 * marking. On a node with little memory that is a fifth of all it may use, and memory that is freed late
 * fragments the heap of the C library.
 *
 * V8 has no setting for that. But it counts a buffer's size when the buffer is created, so this creates one of
 * 64 MiB and drops it when buffers have grown by a lower limit. The buffer is never written, so it takes no
 * memory. The marking that it triggers runs in small steps beside the program, unlike an explicit garbage
 * collection.
 *
 * Works from now on, for the life of the process. `growthBytesMax`: how much buffers may grow between two
 * markings.
 */
export function limitDeadBuffers(growthBytesMax: number): void {
  const growth = new BufferGrowth(growthBytesMax);
  setInterval(() => {
    const { external_memory: bytes } = v8.getHeapStatistics();
    if (growth.isDue(bytes, performance.now())) triggerMarking();
  }, BUFFER_CHECK_MS).unref();
}

/** Makes V8 start marking. The bundler would remove an unused `new ArrayBuffer`, as code without an effect. */
function triggerMarking(): void {
  Buffer.allocUnsafeSlow(PRESSURE_BYTES);
}

const IDLE_CHECK_MS = 500;
/** The node is idle when its event loop was busy for less than this share, at so many checks in a row. */
const IDLE_SHARE_MAX = 0.1;
const IDLE_CHECKS = 4;
/** Less growth isn't worth a collection, after which the young generation has to grow again. */
const GROWTH_BYTES_MIN = 16 * 1024 * 1024;

/** Decides when a collection is due: once in each idle time, if memory has grown since the last one. */
export class IdleTime {
  private idleChecks = 0;
  private leastBytes = 0;

  /** `busyShare`: of the time since the last call. `bytes`: the size of the heap and of all buffers. */
  isDue(busyShare: number, bytes: number): boolean {
    this.leastBytes = Math.min(this.leastBytes, bytes);
    this.idleChecks = busyShare < IDLE_SHARE_MAX ? this.idleChecks + 1 : 0;
    if (this.idleChecks < IDLE_CHECKS || bytes - this.leastBytes < GROWTH_BYTES_MIN) return false;
    this.idleChecks = 0;
    this.leastBytes = Infinity;
    return true;
  }
}

/**
 * Has V8 give memory back when a burst of work is over. By itself it collects garbage only while a program allocates,
 * so an idle node would keep its garbage, and a young generation of 32 MiB, for minutes.
 *
 * Works from now on, for the life of the process. `shrinksHeap` must be false where the young generation may not grow
 * again (`limitDeadBuffers`).
 */
export function collectWhenIdle(shrinksHeap: boolean): void {
  // The next burst gets its young generation back in two steps, instead of five.
  if (shrinksHeap) v8.setFlagsFromString('--semi-space-growth-factor=16');
  const idleTime = new IdleTime();
  let last = performance.eventLoopUtilization();
  setInterval(() => {
    const now = performance.eventLoopUtilization();
    const { total_physical_size: heapBytes, external_memory: bufferBytes } = v8.getHeapStatistics();
    if (idleTime.isDue(performance.eventLoopUtilization(now, last).utilization, heapBytes + bufferBytes)) {
      // A marking that begins under this flag also shrinks the heap. It runs in small steps, like any other.
      if (shrinksHeap) v8.setFlagsFromString('--optimize-for-size');
      triggerMarking();
      if (shrinksHeap) v8.setFlagsFromString('--no-optimize-for-size');
    }
    last = now;
  }, IDLE_CHECK_MS).unref();
}

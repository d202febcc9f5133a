/**
 * Keeps a server below its memory limit, whatever its clients do (docs/design/requests.md#near-the-memory-limit). Near
 * the limit, it collects garbage. If that doesn't free enough, it disconnects the clients that hold the most memory.
 */
import { ALLOCATIONS } from '../../foundation/base/index.js';
import { clientCeilingBytes } from '../../foundation/settings/index.js';
import { sampleWhileBusy } from '../system.js';

const MIB = 1024 * 1024;
/** A collection must leave this much room below the ceiling. Otherwise the next one would follow at once. */
export const ROOM_BYTES_MIN = 16 * MIB;
/** Memory may grow this many times as fast as the counted allocations, through copies and the kernel's buffers. */
const GROWTH_FACTOR = 8;
const CHECK_AFTER_BYTES_MIN = MIB;
const CHECK_AFTER_BYTES_MAX = 32 * MIB;
/** The timer notices growth that isn't counted, such as that of other processes. */
const CHECK_MS = 50;

export interface MemoryLimiterDeps {
  readonly limitBytes: () => number;
  /** Everything that counts toward the limit. */
  readonly usedBytes: () => number;
  /** The number of the server's processes, which share the limit. */
  readonly processes: number;
  /** Returns once the garbage has been released to the operating system. */
  readonly collectGarbage: () => void;
  readonly disconnectClients: (excessBytes: number) => void;
  /** Runs a function right after the current event. */
  readonly afterEvent: (run: () => void) => void;
}

export class MemoryLimiter {
  /** The least use since the last collection. */
  private leastBytes = 0;
  private excessBytes = 0;

  constructor(
    private readonly deps: MemoryLimiterDeps,
    private readonly allocations = ALLOCATIONS,
  ) {}

  /** The returned function stops the limiter. */
  start(): () => void {
    const { allocations } = this;
    const stopSampling = sampleWhileBusy(CHECK_MS, () => this.check(0));
    allocations.check = (comingBytes) => this.check(comingBytes);
    allocations.bytesUntilCheck = 0;
    return () => {
      stopSampling();
      allocations.bytesUntilCheck = Infinity;
    };
  }

  /** `comingBytes` are about to be allocated. */
  check(comingBytes: number): void {
    const { deps, allocations } = this;
    const ceilingBytes = clientCeilingBytes(deps.limitBytes(), deps.processes);
    let usedBytes = deps.usedBytes();
    this.leastBytes = Math.min(this.leastBytes, usedBytes);
    // If something other than garbage and clients fills the memory, collect only after it has grown further.
    if (usedBytes + comingBytes > Math.max(ceilingBytes, this.leastBytes + ROOM_BYTES_MIN / 2)) {
      deps.collectGarbage();
      usedBytes = this.leastBytes = deps.usedBytes();
      this.excessBytes = usedBytes + comingBytes + ROOM_BYTES_MIN - ceilingBytes;
      if (this.excessBytes > 0 && !allocations.isShort) {
        allocations.isShort = true;
        deps.afterEvent(this.relieve);
      }
    }
    const safeBytes = (ceilingBytes - usedBytes - comingBytes) / GROWTH_FACTOR / deps.processes;
    allocations.bytesUntilCheck = Math.min(CHECK_AFTER_BYTES_MAX, Math.max(CHECK_AFTER_BYTES_MIN, safeBytes));
  }

  private readonly relieve = (): void => {
    this.allocations.isShort = false;
    if (this.excessBytes > 0) this.deps.disconnectClients(this.excessBytes);
  };
}

/**
 * A single memory budget for partially received commands and messages, shared by all connections and protocols. Without
 * it, a few clients that each send 55 MiB of a 56 MiB command and then stall could use up all memory.
 *
 * A sender is a connection or call with an incomplete command or transaction. When the budget is exhausted, the node stops reading
 * from senders, and they wait. Those that hold the least memory resume first. One sender has priority: the node keeps
 * reading from it, even beyond the budget, until its command is complete. This lets commands of any size get through.
 * Priority normally goes to the sender whose command started first. While others are waiting, a sender that sends less
 * than `SENDER_BYTES_MIN` in `CHECK_MS` is rejected as too slow. If the rejected sender had priority, the newest
 * waiting sender gets it.
 *
 * Some input is kept for as long as its client wants, such as watched keys and blocked commands. It may use half of the
 * budget. Beyond that, the oldest is evicted, so that idle clients can't keep others out.
 *
 * Invariant: the total is at most `bytesMax`, plus one transaction and one command of the maximum size, plus one read
 * per connection. The buffers that large commands are copied to can add as much again, or twice as much for EXEC.
 */

/**
 * Partial input below this size isn't counted. It is normal at the end of a pipeline, and small compared to a
 * connection's overhead.
 */
export const SMALL_INPUT_BYTES = 16 * 1024;
/** A node keeps accepting commands up to this size while larger ones have used up its memory for pending commands. */
export const SMALL_COMMAND_BYTES = 128 * 1024;
const CHECK_MS = 1_000;
const SENDER_BYTES_MIN = 32 * 1024;
/** How many bytes a resumed connection is expected to read before it calls `hold` again. */
const READ_BYTES = 64 * 1024;

/** Input that is kept after its command was received. */
export interface KeptInput {
  /** Drops the input and lets the client know. It has already been released. */
  evictInput(): void;
}

/** A connection or call with an incomplete command or transaction. */
export interface PartialInput {
  /** The total bytes received from this sender, used to measure its speed. */
  readonly receivedBytes: number;
  /**
   * True if the node has stopped reading from the sender for a reason other than this budget. The client then doesn't
   * count as slow, and gives up its priority.
   */
  readonly isBlockedByNode: boolean;
  /** True while the node prepares a buffer for the sender's input. The sender keeps its priority, and isn't slow. */
  readonly waitsForBuffer?: boolean;
  /** Resumes reading. Never called from inside the same sender's `hold` or `release`. */
  resumeInput(): void;
  /** Drops the incomplete command and reports an error to the client. The sender has already been released. */
  rejectInput(): void;
}

interface Holding {
  bytes: number;
  isWaiting: boolean;
  /** The sender's `receivedBytes` at the last speed check, or -1 if it hasn't been checked since it resumed. */
  receivedBytes: number;
}

export class InputBudget {
  /** Ordered by when the commands started. */
  private readonly holdings = new Map<PartialInput, Holding>();
  /** The size of each kept input, oldest first. */
  private readonly kept = new Map<KeptInput, number>();
  private keptBytes = 0;
  /** Includes `keptBytes`. */
  private heldBytes = 0;
  private waitingCount = 0;
  private isChecking = false;
  /** The sender that has priority. */
  private prioritized: PartialInput | null = null;

  constructor(
    private readonly bytesMax: number,
    private readonly after: (ms: number, run: () => void) => void,
  ) {}

  /** Bytes held by all senders. */
  get bytes(): number {
    return this.heldBytes;
  }

  /** Like `bytes`, but without the one command and transaction that may exceed the budget. */
  get bytesWithinLimit(): number {
    return Math.min(this.heldBytes, this.bytesMax);
  }

  /**
   * Records how many bytes of an incomplete command the sender holds. Returns false if the sender must stop reading
   * until `resumeInput` is called.
   */
  hold(sender: PartialInput, bytes: number): boolean {
    let holding = this.holdings.get(sender);
    if (holding === undefined) {
      holding = { bytes: 0, isWaiting: false, receivedBytes: -1 };
      this.holdings.set(sender, holding);
    }
    this.heldBytes += bytes - holding.bytes;
    holding.bytes = bytes;
    if (this.heldBytes <= this.bytesMax || this.isPrioritized(sender)) return true;
    if (!holding.isWaiting) {
      holding.isWaiting = true;
      this.waitingCount++;
    }
    this.checkSoon();
    return false;
  }

  /** Call this when the sender's command is complete or has been abandoned. */
  release(sender: PartialInput): void {
    const holding = this.holdings.get(sender);
    if (holding === undefined) return;
    this.holdings.delete(sender);
    if (this.prioritized === sender) this.prioritized = null;
    this.heldBytes -= holding.bytes;
    if (holding.isWaiting) this.waitingCount--;
    if (this.waitingCount > 0) this.resumeWaiting();
  }

  /** Records the size of a kept input, and evicts older ones if they leave no room for it. */
  keep(input: KeptInput, bytes: number): void {
    this.forget(input);
    for (const oldest of this.kept.keys()) {
      if (this.keptBytes + bytes <= this.bytesMax / 2) break;
      this.forget(oldest);
      oldest.evictInput();
    }
    this.kept.set(input, bytes);
    this.keptBytes += bytes;
    this.heldBytes += bytes;
  }

  /** Call this when a kept input is no longer needed. */
  releaseKept(input: KeptInput): void {
    this.forget(input);
    if (this.waitingCount > 0) this.resumeWaiting();
  }

  private forget(input: KeptInput): void {
    const bytes = this.kept.get(input) ?? 0;
    this.kept.delete(input);
    this.keptBytes -= bytes;
    this.heldBytes -= bytes;
  }

  private isPrioritized(sender: PartialInput): boolean {
    const { prioritized } = this;
    if (prioritized === null || prioritized.isBlockedByNode) this.prioritized = this.oldest();
    return this.prioritized === sender;
  }

  private oldest(): PartialInput | null {
    for (const sender of this.holdings.keys()) if (!sender.isBlockedByNode) return sender;
    return null;
  }

  private resumeWaiting(): void {
    const waiting = [...this.holdings].filter(([, { isWaiting }]) => isWaiting);
    const first = waiting.find(([sender]) => this.isPrioritized(sender));
    if (first !== undefined) this.resume(...first);
    let room = this.bytesMax - this.heldBytes;
    waiting.sort(([, a], [, b]) => a.bytes - b.bytes);
    for (const [sender, holding] of waiting) {
      if (room <= 0) return;
      room -= READ_BYTES;
      this.resume(sender, holding);
    }
  }

  private resume(sender: PartialInput, holding: Holding): void {
    if (!holding.isWaiting) return;
    holding.isWaiting = false;
    holding.receivedBytes = -1;
    this.waitingCount--;
    sender.resumeInput();
  }

  private checkSoon(): void {
    if (this.isChecking) return;
    this.isChecking = true;
    this.after(CHECK_MS, () => {
      this.isChecking = false;
      if (this.waitingCount === 0) return;
      this.rejectSlow();
      this.resumeWaiting();
      if (this.waitingCount > 0) this.checkSoon();
    });
  }

  private rejectSlow(): void {
    const slow: PartialInput[] = [];
    for (const [sender, holding] of this.holdings) {
      if (holding.isWaiting || sender.isBlockedByNode) continue;
      const before = sender.waitsForBuffer === true ? -1 : holding.receivedBytes;
      holding.receivedBytes = sender.waitsForBuffer === true ? -1 : sender.receivedBytes;
      if (before >= 0 && sender.receivedBytes - before < SENDER_BYTES_MIN) slow.push(sender);
    }
    for (const sender of slow) {
      // Give priority to the newest waiting sender. The older ones may be just as slow, and a well-behaved client would
      // have to wait for all of them.
      if (this.prioritized === sender) this.prioritized = this.newestWaiting();
      this.release(sender);
      sender.rejectInput();
    }
  }

  private newestWaiting(): PartialInput | null {
    let newest: PartialInput | null = null;
    for (const [sender, { isWaiting }] of this.holdings) if (isWaiting) newest = sender;
    return newest;
  }
}

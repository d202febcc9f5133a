/**
 * Counts what was applied since the last checkpoint, and says when that is enough for another one: the log
 * has more bytes than the limit and than the last checkpoint, or more entries than their limit, or applying
 * it again at a restart would take too long.
 *
 * Only what this process applied is counted. Entries of earlier processes count when they are applied again.
 */

/** How long a restart may take to apply the log again, on the same machine. */
const REPLAY_MS_MAX = 1000;

/** The cost of writing a checkpoint, roughly: a fixed part for the file and its fsyncs, and its bytes. */
const WRITE_MS = 15;
const WRITE_BYTES_PER_MS = 20_000;
/**
 * The speed of a replay with small commands, which are the slowest. If applying took longer, something else
 * delayed it.
 */
const REPLAY_BYTES_PER_MS = 10_000;

/**
 * A byte of the log costs a follower that catches up as much as this many bytes of a checkpoint: it also
 * writes it to its own log.
 */
const LOG_BYTE_COST = 4;
/** A follower catches up with less than this in no time. */
const FAR_BYTES_MIN = 4 * 1024 * 1024;

/** About how many milliseconds a node takes to write a checkpoint of a state of this size. */
export function writeMs(stateBytes: number): number {
  return WRITE_MS + stateBytes / WRITE_BYTES_PER_MS;
}

export interface DueLimits {
  readonly bytes: number;
  readonly entries: number;
}

export class CheckpointDue {
  /** Log bytes since the newest checkpoint. */
  bytes = 0;
  private entries = 0;
  /** How long applying took, replies to clients included. */
  private workMs = 0;
  /** Size of the newest checkpoint's file; 0 while there is none. */
  checkpointBytes = 0;
  private begun = { bytes: 0, entries: 0, workMs: 0 };

  onApplied(bytes: number, tookMs: number): void {
    this.bytes += bytes;
    this.entries++;
    this.workMs += tookMs;
  }

  get hasNews(): boolean {
    return this.entries > 0;
  }

  isDue(limits: DueLimits): boolean {
    return (
      this.bytes > Math.max(limits.bytes, this.checkpointBytes) ||
      this.entries > limits.entries ||
      this.workMs > REPLAY_MS_MAX
    );
  }

  /**
   * A checkpoint has all cold items, and a restart has to load them. So a shard with much on disk waits until its log is as
   * large as these, or takes as long to apply.
   */
  isWorth(coldBytes: number): boolean {
    return this.bytes >= coldBytes || this.workMs >= coldBytes / WRITE_BYTES_PER_MS;
  }

  /**
   * The time that a restart would take to replay the log, divided by the time that writing a checkpoint
   * takes.
   */
  gain(stateBytes: number): number {
    return Math.min(this.workMs, this.bytes / REPLAY_BYTES_PER_MS) / writeMs(stateBytes);
  }

  /**
   * Whether a follower without a state gets one sooner from a new checkpoint than from the newest one and the
   * log.
   */
  get isFarBehind(): boolean {
    return this.bytes > FAR_BYTES_MIN && this.bytes * LOG_BYTE_COST > this.checkpointBytes;
  }

  /** A checkpoint of the present state is being written. */
  begin(): void {
    const { bytes, entries, workMs } = this;
    this.begun = { bytes, entries, workMs };
  }

  /** The checkpoint is written. Returns the log bytes between it and the one before. */
  end(checkpointBytes: number): number {
    const { begun } = this;
    this.bytes -= begun.bytes;
    this.entries -= begun.entries;
    this.workMs -= begun.workMs;
    this.checkpointBytes = checkpointBytes;
    return begun.bytes;
  }

  /** A snapshot has replaced the state. */
  clear(checkpointBytes: number): void {
    this.bytes = 0;
    this.entries = 0;
    this.workMs = 0;
    this.checkpointBytes = checkpointBytes;
  }
}

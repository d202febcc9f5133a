/**
 * Flow control of one client's stream: a RESP connection, or a gRPC stream of operations.
 *
 * Reading from the client stops while too many of its commands have no reply, while it has left too many replies
 * unread, or while the gateway has no room. It goes on by itself, at half of the limits, so that it does not stop and
 * go with each reply.
 *
 * A client that asks and does not read the replies must not fill the node's memory. `checkOutput` finds out when more
 * is unsent than `outputBytesMax`, or more than `outputSoftBytesMax` for ten seconds in which the client read nothing.
 *
 * The owner keeps replies, too, before it writes them, and passes their number of bytes.
 *
 * The protocols differ in what happens to a reply that finds no room, and so that is not decided here. A gRPC client gets
 * an error for that operation alone, and asks again (grpc/pipeline.ts). Redis clients do not do that, so RESP drops the
 * reply and reads the value again later (resp/reply-queue.ts).
 */
import type { MonoMs } from '../base/index.js';
import type { Clock } from '../ports/index.js';
import type { CommandGateway } from '../gateway/index.js';
import type { StreamTurns, TurnTaker } from './stream-turns.js';

/** Commands of one stream without a reply; at this number reading stops. */
export const PENDING_COMMANDS_MAX = 10_000;
/** Bytes of those commands. One command above it is still taken when nothing else is pending. */
export const PENDING_BYTES_MAX = 4 * 1024 * 1024;
/** Bytes of replies that the client has not read; above it nothing more is read from the client. */
export const UNSENT_BYTES_PAUSE = 1024 * 1024;
/** A client above the soft output limit is too slow when it has read nothing for this long. */
export const OUTPUT_SOFT_MS = 10_000;

/** What the streams of both protocols have in common (ports/listeners.ts, ports/cache-calls.ts). */
export interface ClientStream {
  write(bytes: Uint8Array): boolean;
  bufferedBytes(): number;
  pause(): void;
  resume(): void;
}

export interface OutputLimits {
  readonly outputBytesMax: number;
  readonly outputSoftBytesMax: number;
}

export interface FlowControlDeps {
  readonly stream: ClientStream;
  /** Who reads from the stream, and gets a turn when reading can go on. */
  readonly owner: TurnTaker;
  readonly turns: StreamTurns;
  readonly gateway: CommandGateway;
  readonly clock: Clock;
}

/**
 * `slow`: the client is above the soft limit, as `checkOutput` says once; from then on `checkSlowClient` is to be asked
 * from time to time, until it says something else. `tooSlow` and `tooMuch`: the stream should be closed.
 */
export type OutputState = 'fits' | 'slow' | 'tooSlow' | 'tooMuch';

export class StreamFlowControl {
  isReading = true;
  /** The stream refused more bytes, and will call `onDrain`. */
  isFull = false;
  /** What the stream held after the last write; by now it may be less. */
  private streamBytes = 0;
  /** When the client last read something while above the soft output limit; Infinity below the limit. */
  private slowSinceMs: MonoMs = Infinity;

  constructor(
    private readonly deps: FlowControlDeps,
    private readonly limits: OutputLimits,
  ) {}

  // Input.

  /** Whether reading has to stop. `keptBytes`: replies that the owner has not written yet. */
  mustPause(pendingCount: number, pendingBytes: number, keptBytes: number): boolean {
    return (
      pendingCount >= PENDING_COMMANDS_MAX ||
      pendingBytes >= PENDING_BYTES_MAX ||
      !this.deps.gateway.hasRoom ||
      this.hasTooMuchUnsent(keptBytes)
    );
  }

  /** Whether reading that stopped may go on. */
  mayResume(pendingCount: number, pendingBytes: number, keptBytes: number): boolean {
    return (
      pendingCount <= PENDING_COMMANDS_MAX / 2 &&
      pendingBytes <= PENDING_BYTES_MAX / 2 &&
      this.deps.gateway.hasRoom &&
      !this.hasTooMuchUnsent(keptBytes)
    );
  }

  hasTooMuchUnsent(keptBytes: number): boolean {
    // Only a stream that is full calls `onDrain`. Waiting for another one could last for ever.
    const streamBytes = this.isFull ? this.deps.stream.bufferedBytes() : 0;
    return keptBytes + streamBytes > UNSENT_BYTES_PAUSE;
  }

  pause(): void {
    const { stream, owner, turns } = this.deps;
    if (this.isReading) stream.pause();
    this.isReading = false;
    turns.onPaused(owner);
    // If only replies that are about to be written are in the way, reading goes on in the next turn.
    turns.schedule(owner);
  }

  resume(): void {
    if (this.isReading) return;
    this.isReading = true;
    this.deps.turns.onResumed(this.deps.owner);
    this.deps.stream.resume();
  }

  // Output.

  write(bytes: Uint8Array): void {
    const { stream } = this.deps;
    const hasRoom = stream.write(bytes);
    this.streamBytes = stream.bufferedBytes();
    // A stream that passed everything on at once takes more, however long the bytes were.
    this.isFull = !hasRoom && this.streamBytes > 0;
  }

  /** The client has read what the stream held. */
  onDrain(): void {
    this.isFull = false;
    if (this.slowSinceMs !== Infinity) this.slowSinceMs = this.deps.clock.monoMs();
    this.deps.turns.schedule(this.deps.owner);
  }

  /** Replies that the client has not read; may be too high, as the stream is not asked. */
  unsentBytes(keptBytes: number): number {
    return keptBytes + this.streamBytes;
  }

  /**
   * To be called after more was kept or written. `readyBytes`: the replies that wait for nothing but the
   * client, and so count for the soft limit.
   */
  checkOutput(keptBytes: number, readyBytes: number): OutputState {
    const { outputBytesMax, outputSoftBytesMax } = this.limits;
    if (this.unsentBytes(keptBytes) <= outputBytesMax && this.unsentBytes(readyBytes) <= outputSoftBytesMax)
      return 'fits';
    this.streamBytes = this.deps.stream.bufferedBytes();
    if (this.unsentBytes(keptBytes) > outputBytesMax) return 'tooMuch';
    if (this.unsentBytes(readyBytes) <= outputSoftBytesMax || this.slowSinceMs !== Infinity) return 'fits';
    this.slowSinceMs = this.deps.clock.monoMs();
    return 'slow';
  }

  checkSlowClient(readyBytes: number): OutputState {
    this.streamBytes = this.deps.stream.bufferedBytes();
    if (this.unsentBytes(readyBytes) <= this.limits.outputSoftBytesMax) {
      this.slowSinceMs = Infinity;
      return 'fits';
    }
    return this.deps.clock.monoMs() - this.slowSinceMs < OUTPUT_SOFT_MS ? 'slow' : 'tooSlow';
  }
}

/**
 * Flow control for one client stream, which is either a RESP connection or a gRPC Pipeline.
 *
 * Reading from the client pauses while it has too many pending commands, while it has too many unread replies, or while
 * the gateway is full. (The gateway routes commands to shard leaders.) Reading resumes automatically at half of the
 * limits, so that it doesn't pause and resume with every reply.
 *
 * A client that sends commands without reading the replies must not fill the node's memory. `checkOutput` detects when
 * the unsent bytes exceed `outputBytesMax`, or exceed `outputSoftBytesMax` for ten seconds in which the client reads
 * nothing. The unsent bytes include replies that haven't been written to the stream yet. The connection or pipeline
 * that owns the stream buffers those, and passes in their size.
 *
 * What becomes of a reply that doesn't fit is decided by the client's window (server/gateway/replies/window.ts).
 */
import { SMALL_COMMAND_BYTES, WRITE_GRACE_MS, type MonoMs } from '../../foundation/base/index.js';
import type { CommandGateway } from '../gateway/port.js';
import type { Clock, Timers, WriteListener } from '../../foundation/ports/index.js';

/** Reading pauses when a stream has this many pending commands. */
export const PENDING_COMMANDS_MAX = 10_000;
/**
 * Reading also pauses when the pending commands reach this total size. A single larger command is accepted if nothing
 * else is pending.
 */
export const PENDING_BYTES_MAX = 4 * 1024 * 1024;
/** A client above the soft output limit is too slow if it reads nothing for this long. */
export const OUTPUT_SOFT_MS = WRITE_GRACE_MS;

/**
 * What the streams of both protocols have in common (foundation/ports/listeners.ts, foundation/ports/cache-calls.ts).
 */
export interface ClientStream {
  write(bytes: Uint8Array, onWritten?: WriteListener): boolean;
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
  /** The connection or pipeline that reads from the stream. Its `turn` method is called when reading can resume. */
  readonly owner: TurnTaker;
  readonly turns: StreamTurns;
  readonly gateway: Pick<CommandGateway, 'hasRoom' | 'hasRoomForSmall' | 'onRoom' | 'unsentBytesMax'>;
  readonly clock: Clock;
}

/**
 * `checkOutput` returns `slow` once, when the client goes above the soft limit. The owner must then call
 * `checkSlowClient` periodically until it returns something else. After `tooSlow` or `tooMuch`, the stream should be
 * closed.
 */
export type OutputState = 'fits' | 'slow' | 'tooSlow' | 'tooMuch';

export class StreamFlowControl {
  isReading = true;
  /** True if the stream's buffer is full. The stream will call `onDrain`. */
  isFull = false;
  /** The stream's buffered bytes after the last write. The real number may be lower by now. */
  private streamBytes = 0;
  /** When the client last read something while above the soft output limit. Infinity while it is below the limit. */
  private slowSinceMs: MonoMs = Infinity;

  constructor(
    private readonly deps: FlowControlDeps,
    private readonly limits: OutputLimits,
  ) {}

  // Input.

  /**
   * Whether reading has to pause. `keptBytes` is the size of the replies that the owner hasn't written yet. `inputBytes` is
   * the most that its next command can have, if the owner asks again whenever more of it arrives.
   */
  mustPause(pendingCount: number, pendingBytes: number, keptBytes: number, inputBytes = Infinity): boolean {
    return (
      pendingCount >= PENDING_COMMANDS_MAX ||
      pendingBytes >= PENDING_BYTES_MAX ||
      !this.hasRoomFor(inputBytes) ||
      this.hasTooMuchUnsent(keptBytes)
    );
  }

  /** Whether paused reading may resume. */
  mayResume(pendingCount: number, pendingBytes: number, keptBytes: number, inputBytes = Infinity): boolean {
    return (
      pendingCount <= PENDING_COMMANDS_MAX / 2 &&
      pendingBytes <= PENDING_BYTES_MAX / 2 &&
      this.hasRoomFor(inputBytes) &&
      !this.hasTooMuchUnsent(keptBytes)
    );
  }

  private hasRoomFor(inputBytes: number): boolean {
    const { gateway } = this.deps;
    return gateway.hasRoom || (inputBytes <= SMALL_COMMAND_BYTES && gateway.hasRoomForSmall === true);
  }

  hasTooMuchUnsent(keptBytes: number): boolean {
    // Count the stream's buffer only if it is full. Otherwise no `onDrain` call would come to end the pause.
    const streamBytes = this.isFull ? this.deps.stream.bufferedBytes() : 0;
    if (keptBytes + streamBytes === 0) return false;
    return keptBytes + streamBytes > this.deps.gateway.unsentBytesMax;
  }

  pause(): void {
    const { stream, owner, turns } = this.deps;
    if (this.isReading) stream.pause();
    this.isReading = false;
    turns.onPaused(owner);
    // If the only obstacle is replies that are about to be written, reading resumes in the next turn.
    turns.schedule(owner);
  }

  resume(): void {
    if (this.isReading) return;
    this.isReading = true;
    this.deps.turns.onResumed(this.deps.owner);
    this.deps.stream.resume();
  }

  // Output.

  write(bytes: Uint8Array, onWritten?: WriteListener): void {
    const { stream } = this.deps;
    const hasRoom = stream.write(bytes, onWritten);
    this.streamBytes = stream.bufferedBytes();
    // A stream that has passed everything on immediately can accept more, however large the write was.
    this.isFull = !hasRoom && this.streamBytes > 0;
  }

  /** Called when the client has read the stream's buffered bytes. */
  onDrain(): void {
    this.isFull = false;
    if (this.slowSinceMs !== Infinity) this.slowSinceMs = this.deps.clock.monoMs();
    this.deps.turns.schedule(this.deps.owner);
  }

  /** An upper bound on the size of the unread replies. It uses the cached size of the stream's buffer. */
  unsentBytes(keptBytes: number): number {
    return keptBytes + this.streamBytes;
  }

  /** Like `unsentBytes`, but without a stream buffer that has since been drained. */
  heldBytes(keptBytes: number): number {
    return this.isFull ? keptBytes + this.streamBytes : keptBytes;
  }

  /**
   * Call this after buffering or writing more replies. `readyBytes` is the size of the replies that could be written
   * now if the client were reading. Only those count toward the soft limit.
   */
  checkOutput(
    keptBytes: number,
    readyBytes: number,
    outputBytesMax = this.limits.outputBytesMax,
  ): OutputState {
    const { outputSoftBytesMax } = this.limits;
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

/**
 * The work budget that all streams share in one event loop turn. Each command costs its size plus `COMMAND_WORK_BYTES`,
 * and the whole budget takes about 10 ms. Further commands wait for the next turn, so that a flood of commands doesn't
 * delay Raft votes and heartbeats.
 */
const TURN_WORK_BYTES = 1024 * 1024;
const COMMAND_WORK_BYTES = 1024;
/** This much work may count against later turns, so that a lone command needs no turn just to reset the count. */
const CARRIED_WORK_BYTES_MAX = 32 * 1024;
/**
 * The fixed cost of work that is cheaper than a whole command, such as one step of EXEC or one operation in a gRPC
 * message.
 */
const STEP_WORK_BYTES = 64;
/** Some commands cost much more than their size suggests, such as INFO or RESTORE. So the elapsed time counts, too. */
export const TURN_WORK_MS = 10;

/** How many slices of long replies are encoded per turn. They have their own budget, so that they don't delay commands. */
const TURN_SLICES_MAX = 4;

export interface TurnTaker {
  /** Maintained by `StreamTurns`. */
  isTurnScheduled: boolean;
  turn(): void;
}

export interface StreamTurnsDeps {
  readonly gateway: Pick<CommandGateway, 'hasRoom' | 'onRoom'>;
  readonly clock: Clock;
  readonly timers: Timers;
  /** Called once at the end of each turn. */
  readonly afterTurn: () => void;
}

/**
 * Runs each client stream that has work to do once per turn (iteration) of the event loop. That way, a stream's replies
 * are sent in one write per turn, and no client holds up the rest. A stream that receives a result from a shard may run
 * again without waiting for the next turn. This is called an early turn, and it uses the current turn's work budget.
 *
 * When the gateway has capacity again, paused streams get turns in the order in which they paused, so that none
 * starves.
 */
export class StreamTurns {
  /**
   * True during an early turn, which runs right after the event that delivered a result. The event loop hasn't yet
   * reported other events that may already have happened, such as a disconnect.
   */
  isEarlyTurn = false;
  /** The streams for the next turn and for the current turn. The two lists are swapped. */
  private scheduled: TurnTaker[] = [];
  private running: TurnTaker[] = [];
  private isTurnScheduled = false;
  private isEarlyTurnScheduled = false;
  private isRunning = false;
  /** The paused streams, with the longest-waiting stream first. */
  private readonly paused = new Set<TurnTaker>();
  private workBytes = 0;
  private workMs = 0;
  private sliceCount = 0;
  private timedUpToMs: MonoMs = 0;
  private turnCount = 0;
  private readonly runTurn = (): void => this.turn();
  private readonly runEarlyTurn = (): void => {
    this.isEarlyTurnScheduled = false;
    this.isEarlyTurn = true;
    this.runStreams();
    this.isEarlyTurn = false;
  };

  constructor(private readonly deps: StreamTurnsDeps) {
    deps.gateway.onRoom(() => {
      for (const stream of this.paused) this.schedule(stream);
    });
  }

  /** Lets the stream run once, in the next turn of the event loop. */
  schedule(stream: TurnTaker): void {
    if (stream.isTurnScheduled) return;
    stream.isTurnScheduled = true;
    this.scheduled.push(stream);
    this.scheduleTurn();
  }

  /**
   * Like `schedule`, but for a stream that received a result from a shard. Its turn comes right after the event that
   * delivered the result, and counts toward the work of the current event loop turn.
   */
  scheduleAfterResult(stream: TurnTaker): void {
    const { timers } = this.deps;
    if (stream.isTurnScheduled || this.isRunning || timers.afterEvent === undefined)
      return this.schedule(stream);
    stream.isTurnScheduled = true;
    this.scheduled.push(stream);
    if (!this.isEarlyTurnScheduled) timers.afterEvent(this.runEarlyTurn);
    this.isEarlyTurnScheduled = true;
  }

  /** Called when the stream pauses, including when it pauses again after a few commands. */
  onPaused(stream: TurnTaker): void {
    this.paused.delete(stream);
    this.paused.add(stream);
  }

  /** Called when the stream resumes reading or is closed. */
  onResumed(stream: TurnTaker): void {
    this.paused.delete(stream);
  }

  /** Counts a command of this size that is about to run. */
  addWork(bytes: number): void {
    this.workBytes += COMMAND_WORK_BYTES + bytes;
    if (this.workBytes > CARRIED_WORK_BYTES_MAX || this.deps.timers.afterEvent === undefined)
      this.scheduleTurn();
  }

  /** Starts timing a run of commands or steps. */
  startTiming(nowMs = this.deps.clock.monoMs()): void {
    this.timedUpToMs = nowMs;
  }

  /** Counts the time since `startTiming`, or since the last call. Call it after a command that may take long for its size. */
  addTime(): void {
    const nowMs = this.deps.clock.monoMs();
    this.workMs += nowMs - this.timedUpToMs;
    this.timedUpToMs = nowMs;
    this.scheduleTurn();
  }

  /** Counts a finished step of this size, and its time. */
  addStep(bytes: number): void {
    this.addQuickStep(bytes);
    this.addTime();
  }

  /** Like `addStep`, but doesn't read the clock. The next `addTime` counts the step's time. */
  addQuickStep(bytes: number): void {
    this.scheduleTurn();
    this.workBytes += STEP_WORK_BYTES + bytes;
  }

  /** Whether the stream may encode a slice of a long reply now. Either way, it runs again in the next turn. */
  takeSlice(stream: TurnTaker): boolean {
    this.schedule(stream);
    return this.sliceCount++ < TURN_SLICES_MAX;
  }

  /** Whether further commands have to wait for the next turn. */
  get isWorkDone(): boolean {
    return this.workBytes >= TURN_WORK_BYTES || this.workMs >= TURN_WORK_MS;
  }

  private scheduleTurn(): void {
    if (this.isTurnScheduled) return;
    this.isTurnScheduled = true;
    this.deps.timers.soon(this.runTurn);
  }

  private turn(): void {
    this.isTurnScheduled = false;
    this.workBytes = this.workMs = this.sliceCount = 0;
    this.runStreams();
  }

  private runStreams(): void {
    this.isRunning = true;
    const running = this.scheduled;
    this.scheduled = this.running;
    // Rotate the starting stream, because the first one may use up the turn's budget.
    const first = running.length > 0 ? this.turnCount++ % running.length : 0;
    for (let i = 0; i < running.length; i++) {
      const stream = running[(first + i) % running.length] as TurnTaker;
      stream.isTurnScheduled = false;
      stream.turn();
    }
    while (running.length > 0) running.pop();
    this.running = running;
    this.isRunning = false;
    this.deps.afterTurn();
  }
}

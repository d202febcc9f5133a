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
import type { CommandGateway } from '../gateway/index.js';
import type { Clock, Timers } from '../ports/index.js';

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

/**
 * Work that all streams together may do between two turns: a command counts with its bytes and the second figure. That
 * is some 10 ms; the rest waits for the next turn, so that a flood of commands delays neither votes nor heartbeats.
 */
const TURN_WORK_BYTES = 1024 * 1024;
const COMMAND_WORK_BYTES = 1024;
/** The same for work that is cheaper than a whole command: one step of EXEC, or one operation in a gRPC message. */
const STEP_WORK_BYTES = 64;
/** Some commands cost much more than their size suggests, such as INFO or RESTORE. So the elapsed time counts, too. */
export const TURN_WORK_MS = 10;

export interface TurnTaker {
  /** Kept by `StreamTurns`. */
  isTurnScheduled: boolean;
  turn(): void;
}

export interface StreamTurnsDeps {
  readonly gateway: CommandGateway;
  readonly clock: Clock;
  readonly timers: Timers;
  /** Called once at the end of each turn. */
  readonly afterTurn: () => void;
}

/**
 * Gives each client stream of a front end that has something to do one turn per turn of the event loop. So all replies of a
 * turn leave in one write per stream, and no client holds up the others. Results from shards may start early turns in between,
 * which share the same work budget.
 *
 * Streams that stopped reading get a turn when the gateway has room again, in the order in which they stopped, so that none
 * starves.
 */
export class StreamTurns {
  /** The present turn comes right after one event. Others that have happened already, such as a client's close, are yet to be seen. */
  isEarlyTurn = false;
  /** Streams that get a turn next, and those that are getting one now: two lists that change places. */
  private scheduled: TurnTaker[] = [];
  private running: TurnTaker[] = [];
  private isTurnScheduled = false;
  private isEarlyTurnScheduled = false;
  private isRunning = false;
  /** Streams that have stopped reading, the longest wait first. */
  private readonly paused = new Set<TurnTaker>();
  private workBytes = 0;
  private workMs = 0;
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

  /** Gives the stream one turn, in the next turn of the event loop. */
  schedule(stream: TurnTaker): void {
    if (stream.isTurnScheduled) return;
    stream.isTurnScheduled = true;
    this.scheduled.push(stream);
    this.scheduleTurn();
  }

  /**
   * As `schedule`, for a stream that got a result from a shard. Its turn comes right after the event that brought the result, and
   * counts toward the work of the present turn of the event loop.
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

  /** The stream stopped reading, or stopped again after some commands. */
  onPaused(stream: TurnTaker): void {
    this.paused.delete(stream);
    this.paused.add(stream);
  }

  /** The stream reads again, or is closed. */
  onResumed(stream: TurnTaker): void {
    this.paused.delete(stream);
  }

  /** A command of `bytes` bytes is about to run. */
  addWork(bytes: number): void {
    if (this.workBytes === 0) this.scheduleTurn();
    this.workBytes += COMMAND_WORK_BYTES + bytes;
  }

  /** Starts timing a run of commands or steps. */
  startTiming(): void {
    this.timedUpToMs = this.deps.clock.monoMs();
  }

  /** Counts the time since `startTiming`, or since the last call. Call it after a command that may take long for its size. */
  addTime(): void {
    const nowMs = this.deps.clock.monoMs();
    this.workMs += nowMs - this.timedUpToMs;
    this.timedUpToMs = nowMs;
  }

  /** A step of `bytes` bytes has run. Counts its time, too. */
  addStep(bytes: number): void {
    this.addQuickStep(bytes);
    this.addTime();
  }

  /** The same without reading the clock. The next `addTime` counts its time. */
  addQuickStep(bytes: number): void {
    if (this.workBytes === 0) this.scheduleTurn();
    this.workBytes += STEP_WORK_BYTES + bytes;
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
    this.workBytes = this.workMs = 0;
    this.runStreams();
  }

  private runStreams(): void {
    this.isRunning = true;
    const running = this.scheduled;
    this.scheduled = this.running;
    // Each time another stream is the first, since the first may use up the work of the turn.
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

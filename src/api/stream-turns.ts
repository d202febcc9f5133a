/**
 * Gives each client stream of a front end that has something to do one turn per turn of the event loop. So all replies of a
 * turn leave in one write per stream, and no client holds up the others.
 *
 * Streams that stopped reading get a turn when the gateway has room again, in the order in which they stopped, so that none
 * starves.
 */
import type { MonoMs } from '../base/index.js';
import type { Clock, Timers } from '../ports/index.js';
import type { CommandGateway } from '../gateway/index.js';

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

export class StreamTurns {
  /** Streams that get a turn next, and those that are getting one now: two lists that change places. */
  private scheduled: TurnTaker[] = [];
  private running: TurnTaker[] = [];
  private isTurnScheduled = false;
  /** Streams that have stopped reading, the longest wait first. */
  private readonly paused = new Set<TurnTaker>();
  private workBytes = 0;
  private workMs = 0;
  private timedUpToMs: MonoMs = 0;
  private turnCount = 0;
  private readonly runTurn = (): void => this.turn();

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

  /** Counts the time since `startTiming`, or since the last call. Call it after the command of each `addWork`. */
  addTime(): void {
    const nowMs = this.deps.clock.monoMs();
    this.workMs += nowMs - this.timedUpToMs;
    this.timedUpToMs = nowMs;
  }

  /** A step of `bytes` bytes has run. Counts its time, too. */
  addStep(bytes: number): void {
    if (this.workBytes === 0) this.scheduleTurn();
    this.workBytes += STEP_WORK_BYTES + bytes;
    this.addTime();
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
    const running = this.scheduled;
    this.scheduled = this.running;
    // Each time another stream is the first, since the first may use up the work of the turn.
    const first = running.length > 0 ? this.turnCount++ % running.length : 0;
    for (let i = 0; i < running.length; i++) {
      const stream = running[(first + i) % running.length] as TurnTaker;
      stream.isTurnScheduled = false;
      stream.turn();
    }
    running.length = 0;
    this.running = running;
    this.deps.afterTurn();
  }
}

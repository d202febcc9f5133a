/**
 * Starts large unary calls, such as batches, within the work allowance of a turn. Calls that exceed it wait for the next
 * turns, in order.
 */
import { copyBytes } from '../../base/index.js';
import type { Clock } from '../../ports/index.js';
import type { StreamTurns, TurnTaker } from '../stream-flow-control.js';

/** A request up to this size is cheap, and starts at once. */
export const SMALL_CALL_BYTES_MAX = 1024;
/** Memory for waiting requests. A single request may be larger. */
const WAITING_BYTES_MAX = 64 * 1024 * 1024;

type Cancel = () => void;
/** Starts the call, which has waited for `waitedMs`. */
type Start = (request: Uint8Array, waitedMs: number) => Cancel;

interface WaitingCall {
  readonly bytes: number;
  readonly start: () => void;
}

export class LargeCalls implements TurnTaker {
  isTurnScheduled = false;
  private readonly waiting = new Set<WaitingCall>();
  private waitingBytes = 0;

  constructor(
    private readonly turns: StreamTurns,
    private readonly clock: Clock,
  ) {}

  /** Starts the call now or later. Returns null if there is no memory for it to wait. */
  add(request: Uint8Array, start: Start): Cancel | null {
    if (this.waiting.size === 0 && !this.turns.isWorkDone) return this.run(request, start, 0);
    if (this.waiting.size > 0 && this.waitingBytes + request.length > WAITING_BYTES_MAX) return null;
    const copy = copyBytes(request);
    const sinceMs = this.clock.monoMs();
    let cancel: Cancel = () => this.remove(call);
    const call: WaitingCall = {
      bytes: copy.length,
      start: () => void (cancel = this.run(copy, start, this.clock.monoMs() - sinceMs)),
    };
    this.waiting.add(call);
    this.waitingBytes += call.bytes;
    this.turns.schedule(this);
    return () => cancel();
  }

  turn(): void {
    for (const call of this.waiting) {
      if (this.turns.isWorkDone) return this.turns.schedule(this);
      this.remove(call);
      call.start();
    }
  }

  private remove(call: WaitingCall): void {
    if (this.waiting.delete(call)) this.waitingBytes -= call.bytes;
  }

  private run(request: Uint8Array, start: Start, waitedMs: number): Cancel {
    this.turns.startTiming();
    const cancel = start(request, waitedMs);
    this.turns.addStep(request.length);
    return cancel;
  }
}

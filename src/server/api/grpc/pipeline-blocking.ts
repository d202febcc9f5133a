/**
 * The blocking calls of one Pipeline stream (docs/design/clients.md#blocking-calls). Each starts once the stream's earlier
 * operations have finished.
 */
import type { UndeliveredPops } from '../../gateway/port.js';
import type { BlockingCall } from './blocking-call.js';
import { invalid, type Rejection } from './operation.js';
import { STREAM_BLOCKING_CALLS_MAX } from './limits.js';

const TOO_MANY: Rejection = {
  reason: 'OVERLOADED',
  message: 'the stream has too many blocking calls or unconfirmed pops',
};
const BAD_ID = invalid(
  'each blocking call on a stream needs an ID of its own, which must not be 0 with confirms_pops',
);

interface Waiting {
  readonly call: BlockingCall;
  /** The size of the command. */
  readonly bytes: number;
  /** How many of the ordinary operations between the previous blocking call and this one are pending. */
  pendingCount: number;
}

export class PipelineBlocking {
  /** The total size of the commands that haven't started. */
  waitingBytes = 0;
  /** The number of blocking calls so far. An ordinary operation's generation is this number when it is submitted. */
  private generation = 0;
  /** The number of pending operations of the current generation. */
  private pendingCount = 0;
  /** The latest calls, which wait for earlier operations. */
  private readonly waiting: Waiting[] = [];
  /** The calls that have no result yet, by operation ID. */
  private readonly calls = new Map<number, { readonly call: BlockingCall; readonly confirms: boolean }>();

  constructor(private readonly limits: { readonly outputBytesMax: number }) {}

  /** Counts an ordinary operation, and returns its generation. */
  onSubmitted(): number {
    this.pendingCount++;
    return this.generation;
  }

  onFinished(generation: number): void {
    if (generation === this.generation) this.pendingCount--;
    else (this.waiting.at(generation - this.generation) as Waiting).pendingCount--;
  }

  /** Returns why the stream can't have a blocking call with this ID now, or null if it can. */
  rejectionOf(id: number, confirms: boolean, pops: UndeliveredPops | null): Rejection | null {
    const { calls } = this;
    if (calls.has(id) || pops?.isUnconfirmed(id) === true || (confirms && id === 0)) return BAD_ID;
    // A canceled call stays in `waiting` until its turn.
    const count = Math.max(calls.size, this.waiting.length) + (pops?.unconfirmedCount ?? 0);
    const hasRoom = (pops?.unconfirmedBytes ?? 0) <= this.limits.outputBytesMax;
    return count < STREAM_BLOCKING_CALLS_MAX && hasRoom ? null : TOO_MANY;
  }

  add(id: number, call: BlockingCall, bytes: number, confirms: boolean): void {
    this.calls.set(id, { call, confirms });
    this.waiting.push({ call, bytes, pendingCount: this.pendingCount });
    this.waitingBytes += bytes;
    this.pendingCount = 0;
    this.generation++;
  }

  /** Starts the calls whose earlier operations have all finished. */
  startReady(): void {
    const { waiting } = this;
    while (waiting.length > 0 && waiting[0]?.pendingCount === 0) {
      const { call, bytes } = waiting.shift() as Waiting;
      this.waitingBytes -= bytes;
      call.start();
    }
  }

  /** Call this when the call's whole reply has been encoded. Returns whether the client confirms its pops. */
  onEncoded(id: number): boolean {
    const confirms = this.calls.get(id)?.confirms === true;
    this.calls.delete(id);
    return confirms;
  }

  cancel(id: number): void {
    this.calls.get(id)?.call.cancel();
  }

  cancelAll(why: Rejection): void {
    for (const { call } of [...this.calls.values()]) call.cancel(why);
  }

  close(): void {
    for (const { call } of this.calls.values()) call.close();
    this.calls.clear();
    this.waiting.length = 0;
  }
}

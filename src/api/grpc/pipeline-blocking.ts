/**
 * The blocking calls of one Pipeline stream, and the elements that they have popped
 * (docs/decisions/0097-generic-call.md).
 *
 *   waiting --all earlier operations have finished--> started --result--> delivered, or requeued
 *
 * A pop is delivered once its result is written, or once the client confirms it, if the client asked for that.
 */
import type { Pop } from '../../gateway/port.js';
import type { WriteListener } from '../../ports/index.js';
import { deliveryOf, type BlockingCall } from './blocking-call.js';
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
  /** The pops whose results are in the response that is being built. */
  private readonly unsent: Pop[] = [];
  private readonly unconfirmed = new Map<number, { readonly pop: Pop; readonly bytes: number }>();
  private unconfirmedBytes = 0;

  constructor(private readonly limits: { readonly outputBytesMax: number }) {}

  get hasUnconfirmedPops(): boolean {
    return this.unconfirmed.size > 0;
  }

  /** The node keeps a copy of each unconfirmed pop's elements. */
  get hasRoomForPops(): boolean {
    return this.unconfirmedBytes <= this.limits.outputBytesMax;
  }

  // Order.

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
  rejectionOf(id: number, confirms: boolean): Rejection | null {
    const { calls, unconfirmed } = this;
    if (calls.has(id) || unconfirmed.has(id) || (confirms && id === 0)) return BAD_ID;
    // A canceled call stays in `waiting` until its turn.
    const count = Math.max(calls.size, this.waiting.length) + unconfirmed.size;
    return count < STREAM_BLOCKING_CALLS_MAX && this.hasRoomForPops ? null : TOO_MANY;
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

  // Delivery.

  /** Call this once the call's result, which has this size, is in the response that is being built. */
  onResult(id: number, pop: Pop | undefined, bytes: number): void {
    const confirms = this.calls.get(id)?.confirms;
    this.calls.delete(id);
    if (confirms === false) pop ??= this.takeUnconfirmed(id);
    if (pop === undefined) return;
    if (confirms === true) this.awaitConfirmation(id, pop, bytes);
    else this.unsent.push(pop);
  }

  /**
   * For a reply that is sent in parts, call this before the first one, and don't pass the pop to `onResult`. If the
   * client doesn't confirm its pops, writing the last part delivers the pop.
   */
  awaitConfirmation(id: number, pop: Pop, bytes: number): void {
    this.unconfirmed.set(id, { pop, bytes });
    this.unconfirmedBytes += bytes;
  }

  /** Returns the listener for the response that is about to be sent, if it needs one. */
  takeDelivery(): WriteListener | undefined {
    return this.unsent.length === 0 ? undefined : deliveryOf(this.unsent.splice(0));
  }

  confirm(id: number): void {
    this.takeUnconfirmed(id)?.acknowledge();
  }

  /** Returns whether a pop was requeued. */
  cancel(id: number): boolean {
    this.calls.get(id)?.call.cancel();
    const pop = this.takeUnconfirmed(id);
    pop?.requeue();
    return pop !== undefined;
  }

  private takeUnconfirmed(id: number): Pop | undefined {
    const { pop, bytes = 0 } = this.unconfirmed.get(id) ?? {};
    this.unconfirmed.delete(id);
    this.unconfirmedBytes -= bytes;
    return pop;
  }

  /** Ends all calls, and requeues the pops that haven't been delivered. */
  close(): void {
    for (const { call } of this.calls.values()) call.close();
    for (const { pop } of this.unconfirmed.values()) pop.requeue();
    this.takeDelivery()?.(false);
    this.calls.clear();
    this.unconfirmed.clear();
    this.waiting.length = 0;
  }
}

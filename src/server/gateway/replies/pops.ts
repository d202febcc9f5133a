/**
 * Decides whether each of a client's pops is delivered or requeued (docs/design/sessions.md#pops). The client's
 * window has one of these from its first pop on. A front end only reports what happens to the replies.
 *
 *   taken --encoded--> encoded --passed to the transport--> sent --written--> delivered
 *     \--encoded for a client that confirms its pops--> unconfirmed --confirmed--> delivered
 *
 * A pop is requeued if its reply is replaced by an error, if its client cancels it or disconnects before it is `sent` or
 * confirmed, or if the transport reports that it didn't write the reply.
 */
import { assert } from '../../../foundation/base/index.js';
import type { WriteListener } from '../../../foundation/ports/index.js';
import type { Pop } from '../request.js';

type State = 'taken' | 'encoded' | 'sent' | 'unconfirmed' | 'delivered' | 'requeued';

const NEXT_STATES: Readonly<Record<State, readonly State[]>> = {
  taken: ['encoded', 'unconfirmed', 'delivered', 'requeued'],
  encoded: ['sent', 'requeued'],
  sent: ['delivered', 'requeued'],
  unconfirmed: ['delivered', 'requeued'],
  delivered: [],
  requeued: [],
};

class Delivery {
  state: State = 'taken';
  /** Where the reply ends in the client's output, if that is one stream of bytes. */
  endBytes = 0;

  constructor(readonly pop: Pop) {}

  moveTo(state: State): void {
    assert(NEXT_STATES[this.state].includes(state), 'a pop skipped a state, or ended twice');
    this.state = state;
    if (state === 'delivered') this.pop.acknowledge();
    else if (state === 'requeued') this.pop.requeue();
  }
}

export class UndeliveredPops {
  /** The size of the results that the node holds until the client confirms them. */
  unconfirmedBytes = 0;
  /** By token. */
  private readonly taken = new Map<number, Delivery>();
  /** In output order. The first `sentCount` are `sent`, and the others `encoded`. */
  private readonly inOutput: Delivery[] = [];
  private sentCount = 0;
  /** By the ID that the client uses. */
  private readonly unconfirmed = new Map<number, Delivery>();

  add(token: number, pop: Pop): void {
    assert(!this.taken.has(token), 'a request took two pops');
    this.taken.set(token, new Delivery(pop));
  }

  /** Whether the request has taken a pop whose reply isn't completely encoded. */
  has(token: number): boolean {
    return this.taken.has(token);
  }

  // Any reply may be reported, whether or not it belongs to a pop.

  /** The whole reply is in the output, where it ends at `endBytes`. */
  onEncoded(token: number, endBytes = 0): void {
    const delivery = this.advance(token, 'encoded');
    if (delivery === undefined) return;
    delivery.endBytes = endBytes;
    this.inOutput.push(delivery);
  }

  /** Replaces `onEncoded` if the client will confirm or cancel the reply with this ID. */
  onEncodedToConfirm(token: number, id: number): void {
    const delivery = this.advance(token, 'unconfirmed');
    if (delivery === undefined) return;
    assert(!this.unconfirmed.has(id), 'two unconfirmed pops have the same ID');
    this.unconfirmed.set(id, delivery);
    this.unconfirmedBytes += delivery.pop.bytes;
  }

  /** The client gets an error instead of the reply. */
  onFailed(token: number): void {
    this.advance(token, 'requeued');
  }

  /** The client has asked for no reply. */
  onMuted(token: number): void {
    this.advance(token, 'delivered');
  }

  private advance(token: number, state: State): Delivery | undefined {
    const delivery = this.taken.get(token);
    if (delivery !== undefined) this.taken.delete(token);
    delivery?.moveTo(state);
    return delivery;
  }

  // An output that is one stream of bytes.

  get hasUnsent(): boolean {
    return this.taken.size > 0 || this.inOutput.length > this.sentCount;
  }

  /** Whether the transport has a whole reply, but may not have written it. */
  get hasUnwritten(): boolean {
    return this.sentCount > 0;
  }

  endsAt(bytes: number): boolean {
    return this.inOutput.some(({ endBytes }) => endBytes === bytes);
  }

  /** The transport has accepted the first `bytes` of the output. */
  onSent(bytes: number): void {
    while ((this.inOutput[this.sentCount]?.endBytes ?? Infinity) <= bytes)
      (this.inOutput[this.sentCount++] as Delivery).moveTo('sent');
  }

  /** The operating system has accepted the first `bytes` of the output. */
  onWritten(bytes: number): void {
    let count = 0;
    while (count < this.sentCount && (this.inOutput[count] as Delivery).endBytes <= bytes)
      (this.inOutput[count++] as Delivery).moveTo('delivered');
    this.inOutput.splice(0, count);
    this.sentCount -= count;
  }

  // An output of messages.

  /** A message with all encoded replies is about to be sent. The listener works even after `onClosed`. */
  onSending(): WriteListener | undefined {
    if (this.inOutput.length === 0) return undefined;
    const deliveries = this.inOutput.splice(0);
    for (const delivery of deliveries) delivery.moveTo('sent');
    return (isWritten) => {
      for (const delivery of deliveries.splice(0)) delivery.moveTo(isWritten ? 'delivered' : 'requeued');
    };
  }

  // Confirmations.

  get unconfirmedCount(): number {
    return this.unconfirmed.size;
  }

  isUnconfirmed(id: number): boolean {
    return this.unconfirmed.has(id);
  }

  onConfirmed(id: number): void {
    this.endUnconfirmed(id, 'delivered');
  }

  onCanceled(id: number): void {
    this.endUnconfirmed(id, 'requeued');
  }

  private endUnconfirmed(id: number, state: State): void {
    const delivery = this.unconfirmed.get(id);
    if (delivery === undefined) return;
    this.unconfirmed.delete(id);
    this.unconfirmedBytes -= delivery.pop.bytes;
    delivery.moveTo(state);
  }

  /** The client is gone. It may have read any reply that a stream of bytes has accepted. */
  onClosed(): void {
    this.onWritten(Infinity);
    for (const delivery of this.inOutput.splice(0)) delivery.moveTo('requeued');
    for (const token of this.taken.keys()) this.onFailed(token);
    for (const id of this.unconfirmed.keys()) this.onCanceled(id);
  }
}

/**
 * Carries the messages of PUBLISH to the nodes that may have subscribers, in order and once. A message is kept, and resent
 * if necessary, until each of those nodes has acknowledged it or a permit allows skipping the node (skip-permits.ts,
 * docs/design/reads.md#pubsub).
 *
 *   publish     u64 boot number | u64 the sender's latest permit to skip the receiver, or 0 | u64 number
 *               | u64 the oldest number that the sender still has | the message
 *   published   u64 the sender's boot number | u64 number | u32 how many clients got the message
 *
 * Messages are numbered for each receiver. A `publish` that ends after the permit only reports that.
 */
import {
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import type { CancelTimer } from '../../foundation/ports/index.js';
import { BusTopic, type BusListener } from './cluster-bus.js';
import { SILENT_MS } from './contacts.js';
import type { SubscriberChecks, SubscriberChecksDeps } from './subscriber-checks.js';

/** Further messages wait until a node has acknowledged some, because commands use the same link. */
const WINDOW_BYTES = 4 * 1024 * 1024;
const KEPT_BYTES_MAX = 64 * 1024 * 1024;
const MESSAGE_OVERHEAD_BYTES = 512;
const BUFFER_BYTES_KEPT_MAX = 1024 * 1024;
const TICK_MS = 100;
/** A node that is heard, but acknowledges nothing for this long, is skipped too. */
const STUCK_MS = 10_000;
/** A message fails if it is this old, and there is still no permit to skip an unreachable node. */
const WAIT_MS_MAX = 5_000;

export interface PublicationsDeps extends SubscriberChecksDeps {
  readonly checks: Pick<SubscriberChecks, 'onPermit'>;
}

interface Message {
  readonly bytes: Uint8Array;
  readonly sinceMs: MonoMs;
  /** The number of outboxes that have it. */
  waitsFor: number;
  count: number | null;
  readonly done: (count: number | null) => void;
}

/** The messages from `oldest` to before `next` are unacknowledged, and those from `unsent` on have yet to be sent. */
class Outbox {
  readonly messages = new Map<number, Message>();
  oldest = 1;
  unsent = 1;
  next = 1;
  sentBytes = 0;
  progressMs: MonoMs = 0;
  mustResend = false;

  constructor(readonly node: NodeId) {}
}

class Inbox {
  last = 0;
  /** The receivers of the delivered messages from `oldest` on, in case the sender missed their acknowledgments. */
  readonly counts = new Map<number, number>();
  oldest = 0;

  constructor(readonly bootNumber: number) {}
}

export class Publications implements BusListener {
  /** Delivers another node's message, which is valid during the call. Calls `done` now or later. */
  deliver: (message: ByteReader, done: (count: number) => void) => void = (_, done) => done(0);
  private readonly outboxes = new Map<NodeId, Outbox>();
  private readonly inboxes = new Map<NodeId, Inbox>();
  private members: readonly NodeId[];
  private hasPublished = false;
  private keptBytes = 0;
  private cancelTick: CancelTimer | null = null;
  private w = new ByteWriter(256);
  private readonly reader = new ByteReader(EMPTY_BYTES);

  constructor(private readonly deps: PublicationsDeps) {
    this.members = deps.contacts.members;
    deps.bus.listen([BusTopic.publish, BusTopic.published], this);
  }

  /** If true, new messages must be rejected. */
  get isFull(): boolean {
    return this.keptBytes >= KEPT_BYTES_MAX;
  }

  /**
   * Sends a message to the other nodes. Returns false, without calling `encode`, if no node needs it. Otherwise `done`
   * later gets the number of its receivers there, or null if some subscriber may miss it without being disconnected.
   */
  publish(encode: () => Uint8Array, done: (count: number | null) => void): boolean {
    const { contacts, permits, clock, timers } = this.deps;
    this.hasPublished = true;
    const nodes = contacts.audience();
    if (nodes.length === 0) return false;
    const nowMs = clock.monoMs();
    let message: Message | null = null;
    for (const node of nodes) {
      const outbox = this.outboxOf(node);
      const isLost = contacts.isLost(node, nowMs);
      if (isLost && permits.use(node, nowMs)) continue;
      message ??= { bytes: encode(), sinceMs: nowMs, waitsFor: 0, count: 0, done };
      message.waitsFor++;
      if (outbox.messages.size === 0) outbox.progressMs = nowMs;
      outbox.messages.set(outbox.next++, message);
      this.send(outbox);
      if (outbox.messages.size === 1 && this.mustSkip(outbox, nowMs)) this.skip(outbox);
    }
    if (message === null) return false;
    this.keptBytes += sizeOf(message);
    this.cancelTick ??= timers.after(TICK_MS, () => this.tick());
    return true;
  }

  /** A new member may have had subscribers before this node knew of it, if this node was frozen or down. */
  onMap(): void {
    const { contacts, permits } = this.deps;
    const known = this.members;
    this.members = contacts.members;
    if (!this.hasPublished || this.members === known) return;
    for (const node of this.members.filter((each) => !known.includes(each))) {
      permits.admit(node);
      this.reportPermit(node);
    }
  }

  stop(): void {
    this.cancelTick?.();
    for (const outbox of this.outboxes.values()) while (outbox.messages.size > 0) this.remove(outbox, null);
  }

  // Sending.

  private outboxOf(node: NodeId): Outbox {
    let outbox = this.outboxes.get(node);
    if (outbox === undefined) this.outboxes.set(node, (outbox = new Outbox(node)));
    return outbox;
  }

  private send(outbox: Outbox): void {
    const { bus } = this.deps;
    const { node } = outbox;
    while (outbox.unsent < outbox.next && outbox.sentBytes < WINDOW_BYTES && bus.isUp(node)) {
      const message = outbox.messages.get(outbox.unsent) as Message;
      const w = this.begin(node);
      w.u64(outbox.unsent++);
      w.u64(outbox.oldest);
      w.bytes(message.bytes);
      outbox.sentBytes += sizeOf(message);
      bus.send(node, BusTopic.publish, w.buffer, 0, w.length);
      if (w.buffer.length > BUFFER_BYTES_KEPT_MAX) this.w = new ByteWriter(256);
    }
  }

  private begin(node: NodeId): ByteWriter {
    const { permits, nodeId, bootNumber } = this.deps;
    this.w.reset();
    this.w.u64(bootNumber);
    this.w.u64(permits.against(node)?.get(nodeId)?.number ?? 0);
    return this.w;
  }

  /** If the node learned of an old permit only from its next check, it would close subscribers that came later. */
  private reportPermit(node: NodeId): void {
    const { bus, permits, nodeId } = this.deps;
    if (bus.isUp(node) && permits.against(node)?.has(nodeId) === true)
      bus.send(node, BusTopic.publish, this.begin(node).view());
  }

  private resend(outbox: Outbox): void {
    outbox.mustResend = false;
    outbox.unsent = outbox.oldest;
    outbox.sentBytes = 0;
    this.send(outbox);
  }

  /** Takes the oldest message out of the outbox. */
  private remove(outbox: Outbox, count: number | null): void {
    const message = outbox.messages.get(outbox.oldest) as Message;
    outbox.messages.delete(outbox.oldest);
    if (outbox.oldest++ < outbox.unsent) outbox.sentBytes -= sizeOf(message);
    else outbox.unsent = outbox.oldest;
    message.count = count === null || message.count === null ? null : message.count + count;
    if (--message.waitsFor > 0) return;
    this.keptBytes -= sizeOf(message);
    message.done(message.count);
  }

  private tick(): void {
    const { contacts, clock, timers } = this.deps;
    const nowMs = clock.monoMs();
    for (const outbox of this.outboxes.values()) {
      if (outbox.messages.size === 0) continue;
      if (!contacts.members.includes(outbox.node)) this.clear(outbox);
      else if (this.mustSkip(outbox, nowMs)) this.skip(outbox);
      if (outbox.mustResend) this.resend(outbox);
    }
    this.cancelTick = this.keptBytes === 0 ? null : timers.after(TICK_MS, () => this.tick());
  }

  private mustSkip({ node, progressMs }: Outbox, nowMs: MonoMs): boolean {
    const { bus, contacts } = this.deps;
    // An idle link's silence begins up to a second before its node stalls, so the node also gets time to acknowledge.
    if (contacts.isLost(node, nowMs)) return !bus.isUp(node) || nowMs - progressMs >= SILENT_MS;
    return nowMs - Math.max(progressMs, contacts.patientSinceMs) >= STUCK_MS;
  }

  private skip(outbox: Outbox): void {
    const { permits, clock } = this.deps;
    permits.request(outbox.node, (isGranted) => {
      if (isGranted) return this.clear(outbox);
      const latestMs = clock.monoMs() - WAIT_MS_MAX;
      while ((outbox.messages.get(outbox.oldest)?.sinceMs ?? Infinity) <= latestMs) this.remove(outbox, null);
      // The node may be ignoring the later messages, because it is waiting for those that have failed.
      outbox.mustResend = true;
    });
  }

  private clear(outbox: Outbox): void {
    // A reply can make a client publish again.
    for (const { next } = outbox; outbox.oldest < next;) this.remove(outbox, 0);
    outbox.mustResend = outbox.messages.size > 0;
  }

  private onAcknowledged(from: NodeId, r: ByteReader): void {
    const [bootNumber, number, count] = [r.u64(), r.u64(), r.u32()];
    const outbox = this.outboxes.get(from);
    if (outbox === undefined || bootNumber !== this.deps.bootNumber || !outbox.messages.has(number)) return;
    if (number > outbox.oldest) return void (outbox.mustResend = true);
    outbox.progressMs = this.deps.clock.monoMs();
    this.remove(outbox, count);
    this.send(outbox);
  }

  onLinkUp(node: NodeId): void {
    this.reportPermit(node);
    const outbox = this.outboxes.get(node);
    if (outbox !== undefined) this.resend(outbox);
  }

  onGap(from: NodeId): void {
    this.onDropped(from);
  }

  onDropped(to: NodeId): void {
    const outbox = this.outboxes.get(to);
    if (outbox !== undefined) outbox.mustResend = outbox.messages.size > 0;
  }

  // Receiving.

  onMessage(from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    const r = this.reader.reset(bytes, start, end);
    if (topic === BusTopic.published) return this.onAcknowledged(from, r);
    const [bootNumber, permit] = [r.u64(), r.u64()];
    if (permit !== 0) this.deps.checks.onPermit(from, bootNumber, permit);
    if (r.remaining === 0) return;
    const [number, oldest] = [r.u64(), r.u64()];
    const inbox = this.inboxOf(from, bootNumber);
    const { counts } = inbox;
    for (; inbox.oldest < oldest && inbox.oldest <= inbox.last; inbox.oldest++) counts.delete(inbox.oldest);
    inbox.oldest = Math.max(inbox.oldest, oldest);
    const acknowledge = (count: number): void => {
      if (number >= inbox.oldest) counts.set(number, count);
      const { w } = this;
      w.reset();
      w.u64(bootNumber);
      w.u64(number);
      w.u32(count);
      this.deps.bus.send(from, BusTopic.published, w.buffer, 0, w.length);
    };
    const count = counts.get(number);
    if (count !== undefined) return acknowledge(count);
    // A message is ignored if it is still being delivered, or if an earlier one was lost and will be resent.
    if (number !== Math.max(inbox.last + 1, oldest)) return;
    inbox.last = number;
    this.deliver(r, acknowledge);
  }

  private inboxOf(node: NodeId, bootNumber: number): Inbox {
    let inbox = this.inboxes.get(node);
    if (inbox?.bootNumber !== bootNumber) this.inboxes.set(node, (inbox = new Inbox(bootNumber)));
    return inbox;
  }
}

function sizeOf({ bytes }: Message): number {
  return MESSAGE_OVERHEAD_BYTES + bytes.length;
}

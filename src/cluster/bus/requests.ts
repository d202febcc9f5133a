/**
 * Requests and replies on the cluster bus (docs/design/reads.md#the-cluster-bus). Each kind of request has
 * its own topic, and all replies share one:
 *
 *   a request   u32 number | the request's fields
 *   reply       u32 number of the request | the reply's fields
 *
 * Invariant: every request ends exactly once, and never inside the call that sends it.
 */
import { ByteReader, ByteWriter, EMPTY_BYTES, type NodeId } from '../../foundation/base/index.js';
import type { CancelTimer, Timers } from '../../foundation/ports/index.js';

export const REPLY_TOPIC = 11;
/**
 * A timeout that outlasts the detection of a dead link. A node that is still silent and linked after it is running, so
 * its share of the answer is unknown rather than empty.
 */
export const LINKED_REPLY_MS_MAX = 6_000;
/** A write buffer that has grown beyond this size isn't reused. */
const BUFFER_BYTES_KEPT_MAX = 1024 * 1024;

/** Appends the fields of a request or a reply. */
export type WriteFields = (w: ByteWriter) => void;

/** Handles a request from another node. `r` is valid during the call. `reply` may be called later, or never. */
export type RequestHandler = (r: ByteReader, reply: (write?: WriteFields) => void, from: NodeId) => void;

/** How to wait for the replies to a request. */
export interface ReplyOptions {
  readonly timeoutMs: number;
  /**
   * Stop waiting for a node as soon as any message to or from it may have been lost. By default, only a timeout or a
   * broken link ends the wait, because the lost message was usually another one.
   */
  readonly endsOnLoss?: boolean;
  /** Called at most once for each node. `r` is valid during the call. */
  readonly onReply?: (r: ByteReader, from: NodeId) => void;
  /** Called last, with the nodes that didn't reply. They may or may not have handled the request. */
  readonly done: (silent: readonly NodeId[]) => void;
}

interface PendingRequest {
  readonly options: ReplyOptions;
  readonly waitsFor: Set<NodeId>;
  readonly silent: NodeId[];
  readonly cancelTimeout: CancelTimer;
}

type Send = (to: NodeId, topic: number, bytes: Uint8Array, start: number, end: number) => void;

/** The bus passes this class the messages of `REPLY_TOPIC` and of every topic that has a handler. */
export class BusRequests {
  private readonly handlers = new Map<number, RequestHandler>();
  private readonly pending = new Map<number, PendingRequest>();
  private readonly reader = new ByteReader(EMPTY_BYTES);
  /** Null while it is in use, because sending can run code that sends too. */
  private spareWriter: ByteWriter | null = null;

  constructor(
    private readonly send: Send,
    private readonly timers: Timers,
    /** Must differ widely between starts, so that a reply to the previous process matches no request. */
    private lastNumber: number,
  ) {}

  handle(topic: number, handler: RequestHandler): void {
    this.handlers.set(topic, handler);
  }

  request(nodes: readonly NodeId[], topic: number, write: WriteFields, options: ReplyOptions): void {
    const number = (this.lastNumber = (this.lastNumber % 0xffffffff) + 1);
    const cancelTimeout = this.timers.after(nodes.length === 0 ? 0 : options.timeoutMs, () =>
      this.end(number),
    );
    this.pending.set(number, { options, waitsFor: new Set(nodes), silent: [], cancelTimeout });
    this.sendTo(nodes, topic, number, write);
  }

  onMessage(from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    const r = this.reader.reset(bytes, start, end);
    const number = r.u32();
    if (topic === REPLY_TOPIC) return this.onReply(from, number, r);
    const reply = (write?: WriteFields): void => this.sendTo([from], REPLY_TOPIC, number, write);
    this.handlers.get(topic)?.(r, reply, from);
  }

  onGap(from: NodeId): void {
    this.giveUp(from, false);
  }

  onDropped(to: NodeId): void {
    this.giveUp(to, false);
  }

  onLinkDown(node: NodeId): void {
    this.giveUp(node, true);
  }

  private sendTo(nodes: readonly NodeId[], topic: number, number: number, write?: WriteFields): void {
    const w = this.spareWriter ?? new ByteWriter(256);
    this.spareWriter = null;
    w.reset();
    w.u32(number);
    write?.(w);
    for (const node of nodes) this.send(node, topic, w.buffer, 0, w.length);
    if (w.buffer.length <= BUFFER_BYTES_KEPT_MAX) this.spareWriter = w;
  }

  private onReply(from: NodeId, number: number, r: ByteReader): void {
    const request = this.pending.get(number);
    if (request?.waitsFor.has(from) !== true) return;
    // If the reply is malformed, this throws, and the node counts as silent.
    request.options.onReply?.(r, from);
    request.waitsFor.delete(from);
    if (request.waitsFor.size === 0) this.end(number);
  }

  private giveUp(node: NodeId, isLinkDown: boolean): void {
    for (const [number, { options, waitsFor, silent }] of this.pending) {
      if (!(isLinkDown || options.endsOnLoss === true) || !waitsFor.delete(node)) continue;
      silent.push(node);
      // A full link drops messages while they are being sent, so this may be running inside `request`.
      if (waitsFor.size === 0) this.timers.soon(() => this.end(number));
    }
  }

  private end(number: number): void {
    const request = this.pending.get(number);
    if (request === undefined) return;
    this.pending.delete(number);
    request.cancelTimeout();
    request.options.done([...request.silent, ...request.waitsFor]);
  }
}

/**
 * Cuts the request of one gRPC call into messages, and hands them on one at a time.
 *
 * A message that lies within one frame is not copied. All other bytes are held here, and count against the budget for input
 * (base/input-budget.ts). If the call or the budget says so, the stream is paused: HTTP/2's flow control then makes the
 * client wait, while other calls of the connection continue.
 */
import { status } from '@grpc/grpc-js';
import { EMPTY_BYTES, SMALL_INPUT_BYTES, type InputBudget, type PartialInput } from '../../base/index.js';
import { u32At } from '../http2/frames.js';
import type { Http2Stream } from '../http2/stream.js';
import { ENCODINGS, inflateLater, inflateNow, type Inflated } from './inflate.js';

/** In front of each message: a byte that says whether it is compressed, and four with its length. */
export const PREFIX_BYTES = 5;
const TOO_SLOW = 'the message came too slowly: other clients wait for the memory that its first part uses';

export interface MessageReceiver {
  /** The value of the header `grpc-encoding`. */
  readonly encoding: string;
  /** The largest message, also after decompression. */
  readonly messageBytesMax: number;
  onMessage(bytes: Uint8Array): void;
  onHalfClose(): void;
  /** Ends the call, and stops this input. */
  finish(code: status, message: string): void;
}

export class MessageInput implements PartialInput {
  receivedBytes = 0;
  /** The bytes that weren't handed on are `held[start, end)`. Those before `end` are never changed. */
  private held: Uint8Array = EMPTY_BYTES;
  private start = 0;
  private end = 0;
  private isComplete = false;
  private isPaused = true;
  private isStopped = false;
  private isDelivering = false;
  private isCounted = false;
  private waitsForBudget = false;
  /** Set while the first of the held messages is inflated. */
  private cancelInflation: (() => void) | null = null;
  private inflated: Inflated | null = null;

  /** It begins paused. */
  constructor(
    private readonly receiver: MessageReceiver,
    private readonly stream: Http2Stream,
    private readonly budget: InputBudget,
  ) {}

  add(bytes: Uint8Array, start: number, end: number, isLast: boolean): void {
    if (this.isStopped) return;
    this.receivedBytes += end - start;
    this.isComplete = isLast;
    const isBorrowed = this.start === this.end;
    if (isBorrowed) {
      this.held = bytes;
      this.start = start;
      this.end = end;
    } else this.append(bytes, start, end);
    this.deliver();
    // A rest is copied, since a view would keep all that the socket has read with it.
    if (isBorrowed && this.start < this.end) this.moveTo(this.end - this.start);
  }

  pause(): void {
    this.isPaused = true;
    this.stream.setPaused(true);
  }

  /** Held messages are handed on before this returns. */
  resume(): void {
    this.isPaused = false;
    this.deliver();
  }

  get holdsInput(): boolean {
    return this.start < this.end || this.isComplete;
  }

  /** Drops what is held, and all that follows. */
  stop(): void {
    this.isStopped = true;
    this.held = EMPTY_BYTES;
    this.start = this.end = 0;
    this.cancelInflation?.();
    this.release();
  }

  private append(bytes: Uint8Array, start: number, end: number): void {
    if (this.end + end - start > this.held.length) {
      const neededBytes = this.end - this.start + end - start;
      const messageBytes =
        this.end - this.start < PREFIX_BYTES ? 0 : PREFIX_BYTES + u32At(this.held, this.start + 1);
      // The length that a client announces is believed only as far as bytes have followed it.
      this.moveTo(
        neededBytes <= messageBytes
          ? Math.min(2 * neededBytes, messageBytes)
          : neededBytes + Math.min(neededBytes, SMALL_INPUT_BYTES),
      );
    }
    this.held.set(bytes.subarray(start, end), this.end);
    this.end += end - start;
  }

  private moveTo(capacityBytes: number): void {
    const moved = new Uint8Array(capacityBytes);
    moved.set(this.held.subarray(this.start, this.end));
    this.held = moved;
    this.end -= this.start;
    this.start = 0;
  }

  private deliver(): void {
    if (this.isDelivering) return;
    this.isDelivering = true;
    while (!this.isStopped && !this.isBlockedByNode) {
      const message = this.takeMessage();
      if (message === null) break;
      this.release();
      this.receiver.onMessage(message);
    }
    this.isDelivering = false;
    if (this.isStopped) return;
    if (this.start === this.end) this.held = EMPTY_BYTES;
    if (!this.isComplete || this.isBlockedByNode) return this.count();
    if (this.start < this.end)
      return this.receiver.finish(status.INTERNAL, 'the request ends inside a message');
    this.stop();
    this.receiver.onHalfClose();
  }

  /** Returns null if the next message is incomplete, is being inflated, or has ended the call. */
  private takeMessage(): Uint8Array | null {
    const { held, start } = this;
    if (this.end - start < PREFIX_BYTES) return null;
    const length = u32At(held, start + 1);
    if (length > this.receiver.messageBytesMax) return this.refuse('tooLarge');
    const end = start + PREFIX_BYTES + length;
    if (end > this.end) return null;
    const bytes = held.subarray(start + PREFIX_BYTES, end);
    const message = held[start] === 0 ? bytes : this.inflate(bytes);
    if (message === null) return null;
    if (typeof message === 'string') return this.refuse(message);
    this.start = end;
    return message;
  }

  private inflate(bytes: Uint8Array): Inflated | null {
    const { encoding, messageBytesMax } = this.receiver;
    if (!ENCODINGS.includes(encoding)) {
      const why = `messages compressed as "${encoding}" are not supported; use ${ENCODINGS.join(' or ')}`;
      this.receiver.finish(status.UNIMPLEMENTED, why);
      return null;
    }
    const result = this.inflated ?? inflateNow(bytes, messageBytesMax);
    this.inflated = null;
    if (result !== null) return result;
    this.cancelInflation = inflateLater(bytes, messageBytesMax, (inflated) => {
      this.cancelInflation = null;
      this.inflated = inflated;
      this.deliver();
    });
    return null;
  }

  private refuse(why: 'tooLarge' | 'malformed'): null {
    const { receiver } = this;
    if (why === 'malformed') receiver.finish(status.INTERNAL, "a compressed message can't be inflated");
    else
      receiver.finish(status.RESOURCE_EXHAUSTED, `a message has more than ${receiver.messageBytesMax} bytes`);
    return null;
  }

  private count(): void {
    const heldBytes = this.end - this.start - PREFIX_BYTES;
    if (heldBytes > SMALL_INPUT_BYTES) {
      this.isCounted = true;
      if (!this.budget.hold(this, heldBytes)) this.waitsForBudget = true;
    }
    this.stream.setPaused(this.waitsForBudget || this.isBlockedByNode);
  }

  private release(): void {
    if (!this.isCounted) return;
    this.isCounted = this.waitsForBudget = false;
    this.budget.release(this);
  }

  // Called by the budget.

  get isBlockedByNode(): boolean {
    return this.isPaused || this.cancelInflation !== null;
  }

  resumeInput(): void {
    this.waitsForBudget = false;
    this.stream.setPaused(this.isBlockedByNode);
  }

  refuseInput(): void {
    this.receiver.finish(status.RESOURCE_EXHAUSTED, TOO_SLOW);
  }
}

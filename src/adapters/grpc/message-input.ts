/**
 * Splits one gRPC call's request stream into messages, and delivers them one at a time. grpc-js would do this without
 * limits: it keeps every frame of an incomplete message, and inflates all compressed messages concurrently.
 *
 * A message that fits within one HTTP/2 frame isn't copied. All other bytes are copied to a pooled buffer, and count against the
 * input budget (foundation/base/input-budget.ts). The call or the budget can pause the stream, in which case HTTP/2
 * flow control makes the client wait while the connection's other calls continue.
 */
import { unzip, unzipSync } from 'node:zlib';
import { status } from '@grpc/grpc-js';
import {
  BUFFERS,
  EMPTY_BYTES,
  noteAllocation,
  POOLED_BYTES_MAX,
  SMALL_INPUT_BYTES,
  type InputBudget,
  type PartialInput,
} from '../../foundation/base/index.js';
import { plainBytes } from '../tcp/buffers.js';
import type { RequestReader } from './internals.js';
import { lengthAt, PREFIX_BYTES } from './message-output.js';
import type { CallFailure } from './status-details.js';

/**
 * The length that a client declares can't be trusted, but a buffer that grows with the message copies it several times. So
 * messages get their whole buffer in advance, as long as those buffers add up to at most this size in the process.
 */
export const ADVANCED_BYTES_MAX = 2 * POOLED_BYTES_MAX;
let advancedBytes = 0;

const TOO_SLOW =
  'the client sent the message too slowly while the node was low on memory for incoming requests';

export interface MessageReceiver {
  /** The value of the `grpc-encoding` header. */
  readonly encoding: string;
  /** The maximum message size, both before and after decompression. */
  readonly messageBytesMax: number;
  /** The message may be in a pooled buffer, which is lent for this call. It never changes. */
  onMessage(bytes: Uint8Array): void;
  onMessagePart?(): void;
  onHalfClose(): void;
  onTooLarge?(): void;
  /** Finishes the call and stops this input. */
  fail(failure: CallFailure, code?: status): void;
}

export class MessageInput implements PartialInput {
  receivedBytes = 0;
  /** The undelivered bytes are `held[start, end)`. Bytes before `end` are never modified. */
  private held: Uint8Array = EMPTY_BYTES;
  private start = 0;
  private end = 0;
  /** This input's part of `advancedBytes`. */
  private advanceBytes = 0;
  private isComplete = false;
  private isPaused = true;
  private isStopped = false;
  private isDelivering = false;
  private isCounted = false;
  private waitsForBudget = false;
  /** Set while the first buffered message is being inflated. */
  private cancelInflation: (() => void) | null = null;
  private inflated: Inflated | null = null;

  /** The input starts out paused. */
  constructor(
    private readonly receiver: MessageReceiver,
    private readonly stream: RequestReader,
    private readonly budget: InputBudget,
  ) {}

  add(bytes: Uint8Array, isLast: boolean): void {
    // The start of the next message would make this one outgrow its buffer.
    const missingBytes = this.messageBytes - (this.end - this.start);
    if (missingBytes > 0 && missingBytes < bytes.length) {
      this.addPart(bytes.subarray(0, missingBytes), false);
      this.addPart(bytes.subarray(missingBytes), isLast);
    } else this.addPart(bytes, isLast);
  }

  private addPart(bytes: Uint8Array, isLast: boolean): void {
    if (this.isStopped) return;
    noteAllocation(bytes.length);
    this.receivedBytes += bytes.length;
    this.isComplete = isLast;
    const isBorrowed = this.start === this.end;
    if (isBorrowed) {
      this.replaceHeld(bytes);
      this.start = 0;
      this.end = bytes.length;
    } else this.append(bytes);
    this.deliver();
    if (this.start < this.end) this.receiver.onMessagePart?.();
    // Copy the remainder, because a view would keep the whole socket read in memory.
    if (isBorrowed && this.start < this.end) this.moveTo(this.end - this.start, 0);
  }

  pause(): void {
    this.isPaused = true;
    this.stream.setPaused(true);
  }

  /** Buffered messages are delivered before this returns. */
  resume(): void {
    this.isPaused = false;
    this.deliver();
  }

  get heldBytes(): number {
    return this.held.length;
  }

  get holdsInput(): boolean {
    return this.start < this.end || this.isComplete;
  }

  /** Discards the buffered bytes and all further input. */
  stop(): void {
    this.isStopped = true;
    this.replaceHeld(EMPTY_BYTES);
    this.start = this.end = 0;
    this.cancelInflation?.();
    this.release();
  }

  /** The declared size of the first undelivered message with its prefix, or 0 if the prefix is incomplete. */
  private get messageBytes(): number {
    return this.end - this.start < PREFIX_BYTES ? 0 : PREFIX_BYTES + lengthAt(this.held, this.start);
  }

  private append(bytes: Uint8Array): void {
    if (this.end + bytes.length > this.held.length) {
      const neededBytes = this.end - this.start + bytes.length;
      const missingBytes = this.messageBytes - neededBytes;
      this.moveTo(neededBytes, Math.min(neededBytes, missingBytes >= 0 ? missingBytes : SMALL_INPUT_BYTES));
    }
    this.held.set(bytes, this.end);
    this.end += bytes.length;
  }

  /** Moves the undelivered bytes to a new buffer. It has `spareBytes` to spare, unless it is given in advance. */
  private moveTo(neededBytes: number, spareBytes: number): void {
    const { messageBytes } = this;
    const isAdvanced =
      !this.isPaused &&
      messageBytes > neededBytes + spareBytes &&
      BUFFERS.hasSize(messageBytes) &&
      advancedBytes + messageBytes <= ADVANCED_BYTES_MAX;
    const moved = BUFFERS.take(isAdvanced ? messageBytes : neededBytes + spareBytes);
    moved.set(this.held.subarray(this.start, this.end));
    this.replaceHeld(moved, isAdvanced ? messageBytes : 0);
    this.end -= this.start;
    this.start = 0;
  }

  private replaceHeld(bytes: Uint8Array, advanceBytes = 0): void {
    if (this.held !== EMPTY_BYTES) BUFFERS.give(this.held);
    this.held = bytes;
    advancedBytes += advanceBytes - this.advanceBytes;
    this.advanceBytes = advanceBytes;
  }

  private deliver(): void {
    if (this.isDelivering) return;
    this.isDelivering = true;
    while (!this.isStopped && !this.isBlockedByNode) {
      const message = this.takeMessage();
      if (message === null) break;
      this.release();
      // The receiver may stop this input while it reads the message.
      BUFFERS.hold(message);
      this.receiver.onMessage(message);
      BUFFERS.give(message);
    }
    this.isDelivering = false;
    if (this.isStopped) return;
    if (this.start === this.end) this.replaceHeld(EMPTY_BYTES);
    if (!this.isComplete || this.isBlockedByNode) return this.count();
    if (this.start < this.end)
      return this.receiver.fail(
        { code: 'INVALID_ARGUMENT', message: 'the request ends in the middle of a message' },
        status.INTERNAL,
      );
    this.stop();
    this.receiver.onHalfClose();
  }

  /** Returns null if the next message is incomplete, is being inflated, or caused the call to fail. */
  private takeMessage(): Uint8Array | null {
    const { held, start } = this;
    if (this.end - start < PREFIX_BYTES) return null;
    const length = lengthAt(held, start);
    if (length > this.receiver.messageBytesMax) return this.reject('tooLarge');
    const end = start + PREFIX_BYTES + length;
    if (end > this.end) return null;
    const bytes = held.subarray(start + PREFIX_BYTES, end);
    const message = held[start] === 0 ? bytes : this.inflate(bytes);
    if (message === null) return null;
    if (typeof message === 'string') return this.reject(message);
    this.start = end;
    return message;
  }

  private inflate(bytes: Uint8Array): Inflated | null {
    const { encoding, messageBytesMax } = this.receiver;
    if (!ENCODINGS.includes(encoding)) {
      const why = `messages compressed as "${encoding}" are not supported; use ${ENCODINGS.join(' or ')}`;
      this.receiver.fail({ code: 'INVALID_ARGUMENT', message: why }, status.UNIMPLEMENTED);
      return null;
    }
    const result = this.inflated ?? inflateNow(bytes, messageBytesMax);
    this.inflated = null;
    if (result !== null) return result;
    // Another thread reads the bytes, even after the job is canceled.
    BUFFERS.disown(bytes);
    this.cancelInflation = inflateLater(bytes, messageBytesMax, (inflated) => {
      this.cancelInflation = null;
      this.inflated = inflated;
      this.deliver();
    });
    return null;
  }

  private reject(why: 'tooLarge' | 'malformed'): null {
    const { receiver } = this;
    if (why === 'tooLarge') receiver.onTooLarge?.();
    if (why === 'malformed')
      receiver.fail({ code: 'INVALID_ARGUMENT', message: "can't decompress a message" }, status.INTERNAL);
    else
      receiver.fail(
        { code: 'TOO_LARGE', message: `a message is larger than ${receiver.messageBytesMax} bytes` },
        status.RESOURCE_EXHAUSTED,
      );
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

  // Called by the input budget.

  get isBlockedByNode(): boolean {
    return this.isPaused || this.cancelInflation !== null;
  }

  resumeInput(): void {
    this.waitsForBudget = false;
    this.stream.setPaused(this.isBlockedByNode);
  }

  rejectInput(): void {
    this.receiver.fail({ code: 'OVERLOADED', message: TOO_SLOW });
  }
}

// Small messages are inflated synchronously. Large ones are inflated in the background, one at a time per process, so
// that a few kilobytes from each of many calls can't add up to gigabytes.

/** The supported values of `grpc-encoding`, besides `identity`. */
const ENCODINGS: readonly string[] = ['gzip', 'deflate'];
const AT_ONCE_BYTES_MAX = 64 * 1024;

type Inflated = Uint8Array | 'tooLarge' | 'malformed';

interface Job {
  readonly bytes: Uint8Array;
  readonly bytesMax: number;
  readonly done: (result: Inflated) => void;
}

/** The unfinished inflation jobs. Each open call has at most one. */
const waiting = new Set<Job>();
let isBusy = false;

/** Returns null if the message has to be inflated with `inflateLater`. */
function inflateNow(bytes: Uint8Array, bytesMax: number): Inflated | null {
  if (bytes.length > AT_ONCE_BYTES_MAX) return null;
  try {
    noteAllocation(AT_ONCE_BYTES_MAX);
    return plainBytes(unzipSync(bytes, { maxOutputLength: Math.min(bytesMax, AT_ONCE_BYTES_MAX) }));
  } catch (error) {
    const failure = failureOf(error);
    return failure === 'tooLarge' && bytesMax > AT_ONCE_BYTES_MAX ? null : failure;
  }
}

/** Returns a function that cancels the job, in which case `done` isn't called. */
function inflateLater(bytes: Uint8Array, bytesMax: number, done: Job['done']): () => void {
  const job = { bytes, bytesMax, done };
  waiting.add(job);
  runNext();
  return () => void waiting.delete(job);
}

function runNext(): void {
  const [job] = waiting;
  if (isBusy || job === undefined) return;
  isBusy = true;
  unzip(job.bytes, { maxOutputLength: job.bytesMax, chunkSize: 256 * 1024 }, (error, result) => {
    isBusy = false;
    if (error === null) noteAllocation(result.length);
    if (waiting.delete(job)) job.done(error === null ? plainBytes(result) : failureOf(error));
    runNext();
  });
}

function failureOf(error: unknown): Inflated {
  return (error as { code?: unknown }).code === 'ERR_BUFFER_TOO_LARGE' ? 'tooLarge' : 'malformed';
}

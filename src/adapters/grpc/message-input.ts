/**
 * Splits one gRPC call's request stream into messages, and delivers them one at a time. grpc-js would do this without
 * limits: it keeps every frame of an incomplete message, and inflates all compressed messages concurrently.
 *
 * A message that fits within one HTTP/2 frame isn't copied. All other bytes are buffered here, and count against the
 * input budget (foundation/base/input-budget.ts). The call or the budget can pause the stream, in which case HTTP/2
 * flow control makes the client wait while the connection's other calls continue.
 */
import { unzip, unzipSync } from 'node:zlib';
import { status } from '@grpc/grpc-js';
import {
  allocateBytes,
  EMPTY_BYTES,
  noteAllocation,
  SMALL_INPUT_BYTES,
  type InputBudget,
  type PartialInput,
} from '../../foundation/base/index.js';
import { plainBytes } from '../tcp/buffers.js';
import type { RequestReader } from './internals.js';
import type { CallFailure } from './status-details.js';

/** Each message starts with a one-byte compression flag and a four-byte length. */
const PREFIX_BYTES = 5;
const TOO_SLOW =
  'the client sent the message too slowly while the node was low on memory for incoming requests';

export interface MessageReceiver {
  /** The value of the `grpc-encoding` header. */
  readonly encoding: string;
  /** The maximum message size, both before and after decompression. */
  readonly messageBytesMax: number;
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
    if (this.isStopped) return;
    noteAllocation(bytes.length);
    this.receivedBytes += bytes.length;
    this.isComplete = isLast;
    const isBorrowed = this.start === this.end;
    if (isBorrowed) {
      this.held = bytes;
      this.start = 0;
      this.end = bytes.length;
    } else this.append(bytes);
    this.deliver();
    if (this.start < this.end) this.receiver.onMessagePart?.();
    // Copy the remainder, because a view would keep the whole socket read in memory.
    if (isBorrowed && this.start < this.end) this.moveTo(this.end - this.start);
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
    this.held = EMPTY_BYTES;
    this.start = this.end = 0;
    this.cancelInflation?.();
    this.release();
  }

  private append(bytes: Uint8Array): void {
    if (this.end + bytes.length > this.held.length) {
      const neededBytes = this.end - this.start + bytes.length;
      const messageBytes =
        this.end - this.start < PREFIX_BYTES ? 0 : PREFIX_BYTES + lengthAt(this.held, this.start);
      // Don't trust the length that the client declares. Grow the buffer only in proportion to the bytes that have
      // arrived.
      this.moveTo(
        neededBytes <= messageBytes
          ? Math.min(2 * neededBytes, messageBytes)
          : neededBytes + Math.min(neededBytes, SMALL_INPUT_BYTES),
      );
    }
    this.held.set(bytes, this.end);
    this.end += bytes.length;
  }

  private moveTo(capacityBytes: number): void {
    const moved = allocateBytes(capacityBytes);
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

/** Reads the length from the prefix at `start`. */
function lengthAt(bytes: Uint8Array, start: number): number {
  let length = 0;
  for (let at = start + 1; at < start + PREFIX_BYTES; at++) length = length * 256 + (bytes[at] as number);
  return length;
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

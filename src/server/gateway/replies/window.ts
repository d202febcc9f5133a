/**
 * A window owns one client's replies, each from its request's submission until it is written. The client's front end only
 * encodes them. There are three rules (docs/design/requests.md#replies):
 *
 * 1. A read that doesn't fit is repeated.
 * 2. A write waits for room.
 * 3. A long reply is pulled by its client.
 *
 * This file has the third rule. The first two depend on whether the replies are sent in order (ordered-window.ts) or
 * not (unordered-window.ts).
 */
import { must, type ByteReader, type ClientMemory } from '../../../foundation/base/index.js';
import type { Clock, Timers } from '../../../foundation/ports/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';
import type { GatewayClient, Pop, Request } from '../request.js';
import type { ResultStream, ResultStreams, SliceEnds } from '../streams/result-streams.js';
import { UndeliveredPops } from './pops.js';

export { SLICE_MARGIN_BYTES } from '../streams/result-streams.js';

/** A client isn't read from while it has more unread replies than this. */
export const UNSENT_BYTES_PAUSE = 1024 * 1024;
/** Results that can't be dropped at no cost may fill this multiple of `limits.outputBytesMax`. */
export const OVERFLOW_RATIO = 4;

export interface WindowDeps {
  readonly streams: ResultStreams;
  readonly memory: ClientMemory;
  readonly map: () => ShardMap;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly gateway: {
    submit(client: GatewayClient, request: Request): void;
    forget(client: GatewayClient): void;
  };
}

export interface WindowLimits {
  readonly outputBytesMax: number;
  readonly requestTimeoutMs: number;
}

/** A front end's encoder of one long reply. It reads the result's slices from the reader that it was given. */
export interface SliceEncoder {
  /** Whether it needs more of the result before it can continue. */
  readonly needsResult: boolean;
  /** The memory that it holds apart from the result. */
  readonly heldBytes: number;
}

/** `waiting` means that the next slice hasn't arrived, and `failed` that it never will. */
export type SliceState = 'ready' | 'waiting' | 'failed';

interface LongReply<Encoder> {
  /** Null if the reply is made from something other than one result. */
  readonly stream: ResultStream | null;
  /** Null until the front end is ready to encode the reply. */
  encoder: Encoder | null;
  /** The part of `longBytes` that belongs to this reply. */
  heldBytes: number;
  hasBegun: boolean;
}

export abstract class ReplyWindow<Encoder extends SliceEncoder> {
  /** The memory that the long replies hold. */
  longBytes = 0;
  /** Null until a pop, such as LPOP, has taken an element. */
  pops: UndeliveredPops | null = null;
  /** The long replies by token, oldest first, or null if there are none. */
  protected long: Map<number, LongReply<Encoder>> | null = null;

  /** `wake` asks for a turn of the front end. */
  constructor(
    protected readonly deps: WindowDeps,
    protected readonly wake: () => void,
  ) {}

  get hasLongReplies(): boolean {
    return this.long !== null;
  }

  /** How many bytes of a long reply to encode at a time. */
  get sliceBytes(): number {
    return this.deps.streams.sliceBytes;
  }

  addPop(token: number, pop: Pop): void {
    (this.pops ??= new UndeliveredPops()).add(token, pop);
  }

  /** Takes over a long result, and returns the reader in which its slices appear. */
  protected open(token: number, bytes: Uint8Array, start: number, end: number, ends?: SliceEnds): ByteReader {
    const stream = this.deps.streams.open(bytes, start, end, this.wake, ends);
    this.measure(this.addLong(token, stream));
    return stream.reader;
  }

  protected addLong(token: number, stream: ResultStream | null): LongReply<Encoder> {
    const reply = { stream, encoder: null, heldBytes: 0, hasBegun: false };
    (this.long ??= new Map<number, LongReply<Encoder>>()).set(token, reply);
    return reply;
  }

  protected longOf(token: number): LongReply<Encoder> {
    return must(this.long?.get(token), 'a long reply');
  }

  /** Requests the reply's next slice if its encoder needs one. `wake` is called when that has arrived or failed. */
  protected fetch({ stream, encoder }: LongReply<Encoder>): SliceState {
    if (encoder === null) return 'waiting';
    if (stream === null || !encoder.needsResult || stream.fill()) return 'ready';
    return stream.hasFailed ? 'failed' : 'waiting';
  }

  /** Call this after encoding a slice other than the last. The next one can travel while the client reads this one. */
  onSlice(token: number): void {
    const reply = this.longOf(token);
    reply.hasBegun = true;
    this.fetch(reply);
    this.measure(reply);
  }

  protected measure(reply: LongReply<Encoder>): void {
    const heldBytes = (reply.stream?.heldBytes ?? 0) + (reply.encoder?.heldBytes ?? 0);
    this.longBytes += heldBytes - reply.heldBytes;
    reply.heldBytes = heldBytes;
  }

  /** Does nothing unless the reply is long. */
  protected dropLong(token: number): void {
    const reply = this.long?.get(token);
    if (reply === undefined) return;
    reply.stream?.close();
    this.longBytes -= reply.heldBytes;
    this.long?.delete(token);
    if (this.long?.size === 0) this.long = null;
  }

  /** Call this when the client is gone, after `CommandGateway.forget`. */
  close(): void {
    for (const token of this.long?.keys() ?? []) this.dropLong(token);
    this.pops?.onClosed();
  }
}

/**
 * Sends the steps of one attempt at a cross-shard transaction (coordinator.ts), and holds their replies. Long replies
 * count toward the node's memory for clients, and the streams that they name are renewed until the attempt ends.
 */
import {
  BUFFERS,
  type ClientMemory,
  type GroupId,
  type MemoryAccount,
  type MemoryConsumer,
  type MonoMs,
} from '../../../foundation/base/index.js';
import {
  allowSlices,
  giveResult,
  handlesOfPart,
  holdResult,
  markAsBatch,
  Op,
  putFailed,
  Tag,
} from '../../../shard/protocol/index.js';
import type { Clock, Span, Timers } from '../../../foundation/ports/index.js';
import { ClientQueue } from '../client-queue.js';
import { resultOf } from '../fan-out/results.js';
import { Request, type GatewayClient, type Waiting } from '../request.js';
import type { ResultStream, ResultStreams } from '../streams/result-streams.js';

/** Replaces the reply to a step that succeeded, if the steps that were sent with it have returned too much. */
export const DROPPED_REPLY = Uint8Array.of(Tag.array);

/** A reply is copied once when it is joined with the others. */
export const COPIES = 2;
const NO_MEMORY = resultOf((w) => putFailed(w, 'OVERLOADED', 'the memory for clients is full', 0));

/** An attempt ends by itself, whether or not its client reads. */
const NEVER_EVICTED: MemoryConsumer = { readProgress: 0, graceMs: Infinity, evict: () => undefined };

/** Sends a request to the shard that it names. */
export type SubmitStep = (client: GatewayClient, request: Request) => void;

export interface Step {
  readonly shard: GroupId;
  /** Given to `BUFFERS` once the steps that are sent together have their replies. */
  readonly request: Uint8Array;
  readonly flags: number;
}

/** Yields requests to send in parallel, and receives their results. Yields nothing to pause for an event loop turn. */
export type Steps<T> = Generator<readonly Step[] | undefined, T, readonly Uint8Array[]>;

export interface StepRunnerDeps {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly submit: SubmitStep;
  readonly streams: Pick<ResultStreams, 'isLong' | 'openHandle'>;
  readonly memory: ClientMemory;
  /** The node's attempts that hold long replies, oldest first. */
  readonly holders: Set<object>;
}

/** What all steps of an attempt have in common. */
export interface StepOptions {
  /** Whether the plan combines several requests. See `HeaderFlag.batch`. */
  readonly isBatch: boolean;
  /** Whether the request has `HeaderFlag.sliced`. A batch doesn't. */
  readonly isSliced: boolean;
  /** Returns the deadline of the next step in a shard. */
  readonly deadline: (shard: GroupId) => MonoMs;
  /** See `Request.until`. */
  readonly deadlineMax?: MonoMs;
  readonly renewalMs?: number;
  /** The parent span of the steps, if the request is traced. */
  readonly span?: Span | null;
}

/** Each step's token is its index. */
export class StepRunner<T extends { readonly kind: string }> implements GatewayClient {
  readonly queue = new ClientQueue();
  private sent: readonly Step[] = [];
  private replies: Uint8Array[] = [];
  /** The replies to all steps so far. The outcome may consist of parts of them. */
  private readonly heldReplies: Uint8Array[] = [];
  private repliedBytes = 0;
  private missing = 0;
  /** The sizes of the long replies to `sent`, including those for which memory is reserved. */
  private countedBytes: number[] = [];
  private account: MemoryAccount | null = null;
  private readonly streams: ResultStream[] = [];

  /**
   * @param bytesMax The limit on the replies to steps that are sent together.
   * @param onProgress Called repeatedly while a long reply is arriving or being joined.
   */
  constructor(
    private readonly deps: StepRunnerDeps,
    private readonly steps: Steps<T>,
    private readonly options: StepOptions,
    private readonly bytesMax: number,
    private readonly onProgress: () => void,
    private readonly done: (outcome: T) => void,
  ) {}

  onWaiting(_at: number, why: Waiting): void {
    if (why === 'slices') this.onProgress();
  }

  advance(): void {
    for (const { request } of this.sent) BUFFERS.give(request);
    this.sent = [];
    const next = this.steps.next(this.replies);
    if (next.done === true) return this.end(next.value);
    if (next.value === undefined) {
      this.onProgress();
      return this.deps.timers.soon(() => this.advance());
    }
    this.sent = next.value;
    this.replies = [];
    this.countedBytes = [];
    this.repliedBytes = 0;
    this.missing = next.value.length;
    for (let at = 0; at < this.sent.length; at++) this.send(at);
  }

  private send(at: number): void {
    const { isBatch, isSliced, span, deadline, deadlineMax = -Infinity, renewalMs } = this.options;
    const { shard, request, flags } = this.sent[at] as Step;
    if (isBatch) markAsBatch(request);
    if (isSliced) allowSlices(request, 0);
    // A read may be sent again, so the gateway must leave its bytes alone.
    this.deps.submit(
      this,
      new Request()
        .reset(request, 0, request.length, at, deadline(shard))
        .until(deadlineMax, renewalMs)
        .toShard(shard)
        .with(flags, span)
        .given(request[0] !== Op.readPart),
    );
  }

  onResult(at: number, bytes: Uint8Array, start: number, end: number): void {
    const { streams } = this.deps;
    const size = end - start;
    const isArray = bytes[start] === Tag.array;
    const isLong = streams.isLong(bytes, start, end);
    if (isArray && this.sent[at]?.request[0] === Op.readPart) {
      const earlierCount = this.streams.length;
      for (const handle of handlesOfPart(bytes, start, end))
        this.streams.push(streams.openHandle(handle, () => undefined));
      if (isLong && this.countedBytes[at] === undefined && !this.admits(size)) {
        for (const stream of this.streams.splice(earlierCount)) stream.close();
        return this.repeatWithRoom(at, size);
      }
    }
    this.repliedBytes += size;
    // The step that commits is always sent alone.
    if (isArray && this.repliedBytes > this.bytesMax && this.sent.length > 1)
      this.replies[at] = DROPPED_REPLY;
    else {
      this.heldReplies.push((this.replies[at] = holdResult(bytes, start, end)));
      if (isLong) this.count(at, size);
    }
    if (--this.missing === 0) this.advance();
  }

  /**
   * Attempts could wait for each other's memory forever, so the first one that got any never waits. An attempt's own
   * streams may be what takes the room, so it can become the first one unless the memory is full.
   */
  private admits(bytes: number): boolean {
    const { memory, holders } = this.deps;
    const [first] = holders;
    const mayBecomeFirst = first === undefined && this.streams.length > 0 && !memory.isFull;
    return first === this || mayBecomeFirst || memory.admits(COPIES * bytes);
  }

  /** Counts the reply to a step, in place of what was reserved for it. */
  private count(at: number, bytes: number): void {
    const { memory, holders } = this.deps;
    const account = (this.account ??= memory.account(NEVER_EVICTED));
    const addedBytes = bytes - (this.countedBytes[at] ?? 0);
    this.countedBytes[at] = bytes;
    holders.add(this);
    account.set(account.bytes + COPIES * addedBytes);
  }

  /** Sends a read again once the node has memory for its reply. */
  private repeatWithRoom(at: number, bytes: number): void {
    const { memory, clock } = this.deps;
    memory.waitForRoom(COPIES * bytes, () => {
      if (this.options.deadline((this.sent[at] as Step).shard) <= clock.monoMs())
        return this.onResult(at, NO_MEMORY, 0, NO_MEMORY.length);
      if (!this.admits(bytes)) return this.repeatWithRoom(at, bytes);
      this.count(at, bytes);
      this.send(at);
    });
  }

  private end(outcome: T): void {
    this.account?.close();
    this.deps.holders.delete(this);
    for (const stream of this.streams) {
      if (outcome.kind === 'done') stream.detach();
      else stream.close();
    }
    this.done(outcome);
    for (const reply of this.heldReplies) giveResult(reply);
  }
}

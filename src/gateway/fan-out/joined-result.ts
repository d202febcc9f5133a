/**
 * Waits for the results of all pieces of a divided request (division.ts), and joins them into one result. Each piece is
 * atomic by itself. If a piece has a problem, the request fails. The exception is a transaction that some shards apply
 * and others only reject, for example because of a limit. The rejected commands then get errors, and the others get
 * their results, which may be the only copy of what they removed.
 */
import { assert, type ClientMemory, type MemoryAccount, type MonoMs } from '../../base/index.js';
import {
  failureText,
  heldBytesOf,
  isStreamed,
  isTransaction,
  isWriteOp,
  keepResult,
  KvError,
  Op,
  PART_REJECTIONS,
  putErrorText,
  Tag,
  type Script,
} from '../../protocol/index.js';
import type { Pausable } from '../../compute/index.js';
import type { CancelTimer, Timers } from '../../ports/index.js';
import type { ClientQueue } from '../client-queue.js';
import type { GatewayClient } from '../request.js';
import { RENEW_MS, type ResultStreams } from '../streams/result-streams.js';
import { resultOfDivision, type Atomicity, type Division, type Piece } from './division.js';
import { Joiner, type JoinerStreams } from './joiner.js';
import { COPIES, isProblem, NEVER_EVICTED, NO_MEMORY, problemOf, reasonOf, resultOf } from './results.js';

const TOO_LARGE = Uint8Array.of(Tag.error, KvError.tooLarge);
const TRANSACTION_TOO_LARGE = Uint8Array.of(Tag.error, KvError.transactionTooLarge);

/** Submit each piece with this client, and with its index as the token. */
export class JoinedResult implements GatewayClient {
  /** Shared with the client that sent the request, so the pieces stay in order with its other requests. */
  readonly queue: ClientQueue;
  readonly atomicity: Atomicity | undefined;
  readonly acceptsPartialResults: true | undefined;
  private readonly isWrite: boolean;
  private readonly results: Uint8Array[] = [];
  private missing: number;
  private bufferedBytes = 0;
  /** The size of the results that there was no room for. */
  private droppedBytes = 0;
  private cancelRenewal: CancelTimer | null = null;
  /** Null unless a read-only transaction has buffered more than a slice. */
  private account: MemoryAccount | null = null;
  private isDropped = false;

  constructor(
    private readonly deps: {
      readonly timers: Timers;
      readonly memory: ClientMemory;
      readonly streams: JoinerStreams & Pick<ResultStreams, 'renew'>;
    },
    private readonly client: GatewayClient,
    private readonly token: number,
    private readonly division: Division,
  ) {
    this.queue = client.queue;
    this.atomicity = client.atomicity;
    this.acceptsPartialResults = client.acceptsPartialResults;
    this.isWrite = division.pieces.some((_, index) => this.isWriteAt(index));
    this.missing = division.pieces.length;
  }

  get linkOwner(): GatewayClient['linkOwner'] {
    return this.client.linkOwner;
  }

  hasRoomForReply(): boolean {
    return this.client.hasRoomForReply?.(this.token) ?? true;
  }

  get extendedDeadline(): MonoMs | undefined {
    return this.client.extendedDeadline;
  }

  onHeldUp(): void {
    this.client.onHeldUp?.();
  }

  deadlineMaxOf(): MonoMs | undefined {
    return this.client.deadlineMaxOf?.(this.token);
  }

  hasOwnTimeout(): boolean {
    return this.client.hasOwnTimeout?.(this.token) ?? false;
  }

  onShardBusy(): void {
    this.client.onShardBusy?.(this.token);
  }

  /** A piece may be divided again. Pieces of a write are never dropped, because it may have removed what they read. */
  dividedBytesMax(_index: number, bufferedBytes: number): number {
    if (this.isWrite || this.client.dividedBytesMax === undefined) return Infinity;
    return this.client.dividedBytesMax(this.token, this.bufferedBytes + bufferedBytes) - this.bufferedBytes;
  }

  scriptOf(digest: string): Script | undefined {
    return this.client.scriptOf?.(digest);
  }

  onResult(index: number, bytes: Uint8Array, start: number, end: number): void {
    assert(this.results[index] === undefined, 'a piece got two results');
    const size = heldBytesOf(bytes, start, end);
    const tag = bytes[start];
    // A count or a handle takes about as much room as the error that would replace it.
    const mustKeep = tag === Tag.error || tag === Tag.failed || tag === Tag.int || tag === Tag.stream;
    if (mustKeep || size <= this.dividedBytesMax(index, 0)) {
      this.results[index] = keepResult(bytes, start, end);
      this.bufferedBytes += size;
      this.queue.bufferedBytes += size;
    } else {
      this.results[index] = TOO_LARGE;
      this.droppedBytes += size;
    }
    if (this.isDropped || !this.reserveMemory()) this.dropResults();
    if (--this.missing === 0) {
      this.cancelRenewal?.();
      this.advance(this.join());
    } else if ((tag === Tag.stream || this.account !== null) && this.cancelRenewal === null)
      this.renewLater();
  }

  /** A streamed transaction may exceed its client's buffer, so its results must fit into the node's memory for clients. */
  private reserveMemory(): boolean {
    const { memory, streams } = this.deps;
    if (this.isWrite || this.bufferedBytes <= streams.sliceBytes) return true;
    const { request } = this.division.pieces[0] as Piece;
    if (request[0] !== Op.readTransaction || !isStreamed(request, 0)) return true;
    const bytes = COPIES * this.bufferedBytes;
    (this.account ??= memory.account(NEVER_EVICTED)).set(0);
    const fits = memory.admits(bytes);
    if (fits) this.account.set(bytes);
    else memory.waitForRoom(bytes, () => undefined);
    return fits;
  }

  /** Frees the memory without waiting for the other pieces, so that competing requests don't all fail. */
  private dropResults(): void {
    this.isDropped = true;
    this.discardStreams();
    this.results.forEach((_, index) => (this.results[index] = NO_MEMORY));
    this.releaseMemory();
  }

  private releaseMemory(): void {
    const { queue } = this;
    // If the client has been forgotten, its count has been reset.
    queue.bufferedBytes = Math.max(0, queue.bufferedBytes - this.bufferedBytes);
    this.bufferedBytes = 0;
    this.account?.close();
  }

  /** Keeps the results that have arrived while other shards are slow, unless the client has been forgotten. */
  private renewLater(): void {
    this.cancelRenewal = this.deps.timers.after(RENEW_MS, () => {
      if (this.queue.newestIndex < 0) return this.dropResults();
      this.results.forEach((result) => this.deps.streams.renew(result));
      this.renewLater();
    });
  }

  private discardStreams(): void {
    this.results.forEach((result) => this.deps.streams.discard(result, 0));
  }

  private advance(joining: Pausable<Uint8Array>): void {
    const { done, value: result } = joining.next();
    if (done !== true) return this.deps.timers.soon(() => this.advance(joining));
    this.releaseMemory();
    this.client.onResult(this.token, result, 0, result.length);
  }

  private isWriteAt(index: number): boolean {
    return isWriteOp(this.division.pieces[index]?.request[0] as number);
  }

  private *join(): Pausable<Uint8Array> {
    const { results, division } = this;
    const { pieces } = division;
    const joiner = new Joiner(this.deps.streams);
    assert(division.join !== null, 'a request that was not divided has nothing to join');
    const problem = problemOf(results, (index) => this.isWriteAt(index));
    if (problem === null || this.acceptsPartialResults)
      return yield* resultOfDivision(division, results, joiner);
    this.discardStreams();
    const isOfTransaction = isTransaction(pieces[0]?.request[0] as number);
    if (problem === TOO_LARGE) return isOfTransaction ? TRANSACTION_TOO_LARGE : this.tooLargeWithSize();
    const hasWritten = results.some((result, index) => !isProblem(result) && this.isWriteAt(index));
    const isOnlyRejected = results.every(
      (each) => each[0] !== Tag.failed || PART_REJECTIONS.includes(reasonOf(each)),
    );
    if (!isOfTransaction || !hasWritten || !isOnlyRejected) return problem;
    return yield* resultOfDivision(division, results.map(failureAsError), joiner);
  }

  private tooLargeWithSize(): Uint8Array {
    return resultOf((w) => {
      w.bytes(TOO_LARGE);
      w.u64(this.bufferedBytes + this.droppedBytes);
    });
  }
}

function failureAsError(result: Uint8Array): Uint8Array {
  return result[0] === Tag.failed
    ? resultOf((w) => putErrorText(w, failureText(reasonOf(result), '')))
    : result;
}

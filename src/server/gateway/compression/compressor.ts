/**
 * Compresses the large strings of clients' writes before they are routed (docs/design/data.md#compressed-strings).
 *
 * It works through `TURN_BYTES` in each turn of the event loop. A request that isn't finished by then waits in its client's
 * *line*, and so do all of that client's later requests, which keeps them in order. The lines take turns.
 */
import {
  BUFFERS,
  ByteWriter,
  ENCODED_COMMAND_BYTES_MAX,
  holdCommand,
  Slab,
} from '../../../foundation/base/index.js';
import type { Timers } from '../../../foundation/ports/index.js';
import { Op } from '../../../shard/protocol/index.js';
import { Request, type GatewayClient } from '../request.js';
import {
  compressRequest,
  findCallsToCompress,
  type CallToCompress,
  type CompressionPolicy,
} from './compress-request.js';
import type { ClientQueue } from '../client-queue.js';

/** Compressing this much takes about 3 ms. */
const TURN_BYTES = 512 * 1024;
/** Beyond this size of all lines, clients' large commands aren't read. */
const WAITING_BYTES_MAX = 4 * 1024 * 1024;
/** What a waiting request takes beyond its bytes, and what passing it on costs. */
const REQUEST_BYTES = 256;
const NO_CALLS: readonly CallToCompress[] = [];

interface Waiting {
  readonly client: GatewayClient;
  /** Its bytes are held in `BUFFERS`. */
  readonly request: Request;
  readonly calls: readonly CallToCompress[];
  /** Null until it is the first of its line. */
  job: Job | null;
  next: Waiting | null;
}

interface Line {
  first: Waiting;
  last: Waiting;
}

/** The compression of one request. */
class Job {
  private readonly w = new ByteWriter(0, BUFFERS);
  private readonly steps: Generator<number, boolean>;
  /** Null until it is finished. */
  private hasShrunk: boolean | null = null;

  constructor(request: Uint8Array, calls: readonly CallToCompress[], bytesMin: number) {
    this.steps = compressRequest(this.w, request, calls, bytesMin);
  }

  get isFinished(): boolean {
    return this.hasShrunk !== null;
  }

  /** Returns the number of bytes that it has worked through. */
  step(): number {
    const { done, value } = this.steps.next();
    if (done !== true) return value;
    this.hasShrunk = value;
    return 0;
  }

  /** Gives the request the new bytes, if they are ready. They are valid until `release`. */
  applyTo(request: Request): void {
    if (this.hasShrunk !== true) return;
    request.bytes = this.w.buffer;
    request.start = 0;
    request.end = this.w.length;
    request.given();
  }

  release(): void {
    BUFFERS.give(this.w.buffer);
  }
}

export class RequestCompressor {
  private readonly lines = new Map<ClientQueue, Line>();
  private readonly slab = new Slab();
  private readonly roomListeners: (() => void)[] = [];
  private waitingBytes = 0;
  private turnBytesLeft = TURN_BYTES;
  private isTurnScheduled = false;
  private hadRoom = true;

  constructor(
    private readonly policy: CompressionPolicy,
    private readonly timers: Pick<Timers, 'soon'>,
    /** Gets each request, in each client's order. */
    private readonly send: (client: GatewayClient, request: Request) => void,
  ) {}

  get hasRoom(): boolean {
    if (this.waitingBytes >= WAITING_BYTES_MAX) this.hadRoom = false;
    return this.waitingBytes < WAITING_BYTES_MAX;
  }

  onRoom(listener: () => void): void {
    this.roomListeners.push(listener);
  }

  submit(client: GatewayClient, request: Request): void {
    const calls = this.callsOf(request);
    const isBehind = client.queue.compressingCount > 0;
    if (calls.length === 0 && !isBehind) this.send(client, request);
    else if (isBehind || request.end - request.start > this.turnBytesLeft)
      this.addToLine(client, request, calls);
    else {
      const job = new Job(request.view(), calls, this.policy.bytesMin);
      while (!job.isFinished) this.turnBytesLeft -= job.step();
      job.applyTo(request);
      this.send(client, request);
      job.release();
      this.scheduleTurn();
    }
  }

  /** Passes the client's requests on at once, and leaves their values plain. */
  flush(queue: ClientQueue): void {
    while (queue.compressingCount > 0) this.sendFirst(queue);
  }

  stop(): void {
    for (const queue of this.lines.keys()) this.flush(queue);
  }

  private callsOf({ bytes, start, end, staysPlain }: Request): readonly CallToCompress[] {
    // The limit on a request's size counts its plain bytes.
    if (end - start < this.policy.bytesMin || end - start > ENCODED_COMMAND_BYTES_MAX || staysPlain)
      return NO_CALLS;
    if (bytes[start] !== Op.call && bytes[start] !== Op.transaction) return NO_CALLS;
    return findCallsToCompress(bytes.subarray(start, end), this.policy);
  }

  private addToLine(client: GatewayClient, given: Request, calls: readonly CallToCompress[]): void {
    given.own();
    const bytes = holdCommand(given.bytes, given.start, given.end, this.slab);
    const request = Object.assign(new Request(), given, { bytes, start: 0, end: bytes.length }).given();
    request.slots = given.slots?.slice() ?? null;
    request.keptOrder = client.keepsOrder === true;
    const waiting = { client, request, calls, job: null, next: null };
    const line = this.lines.get(client.queue);
    if (line === undefined) this.lines.set(client.queue, { first: waiting, last: waiting });
    else line.last = line.last.next = waiting;
    client.queue.compressingCount++;
    this.waitingBytes += bytes.length + REQUEST_BYTES;
    this.scheduleTurn();
  }

  private scheduleTurn(): void {
    if (this.isTurnScheduled) return;
    this.isTurnScheduled = true;
    this.timers.soon(this.runTurn);
  }

  private readonly runTurn = (): void => {
    this.isTurnScheduled = false;
    this.turnBytesLeft = TURN_BYTES;
    // A line that is set again moves to the end, where this loop finds it again.
    for (const [queue, line] of this.lines) {
      if (this.turnBytesLeft <= 0) break;
      this.lines.delete(queue);
      this.lines.set(queue, line);
      this.advance(queue, line.first);
    }
    if (this.turnBytesLeft < TURN_BYTES) this.scheduleTurn();
    if (this.hadRoom || this.waitingBytes > WAITING_BYTES_MAX / 2) return;
    this.hadRoom = true;
    for (const listener of this.roomListeners) listener();
  };

  private advance(queue: ClientQueue, first: Waiting): void {
    this.turnBytesLeft -= REQUEST_BYTES;
    if (first.calls.length === 0) return this.sendFirst(queue);
    first.job ??= new Job(first.request.view(), first.calls, this.policy.bytesMin);
    this.turnBytesLeft -= first.job.step();
    if (first.job.isFinished) this.sendFirst(queue);
  }

  private sendFirst(queue: ClientQueue): void {
    const line = this.lines.get(queue) as Line;
    const { client, request, job, next } = line.first;
    const { bytes } = request;
    if (next === null) this.lines.delete(queue);
    else line.first = next;
    queue.compressingCount--;
    this.waitingBytes -= bytes.length + REQUEST_BYTES;
    job?.applyTo(request);
    this.send(client, request);
    job?.release();
    BUFFERS.give(bytes);
  }
}

/**
 * Simulated clients that send RESP over simulated streams to any node.
 *
 * A connection pipelines a few queues, and each queue is a closed loop (send, wait, think). A queue is one client in
 * the history, and takes a new number after an unknown outcome. If a connection closes or its oldest request times out,
 * its open requests become unknown and it moves to another node. A queue waits longer after a definite failure, so that
 * outages don't dominate the history.
 */
import { must, type Prng } from '../../../src/foundation/base/index.js';
import type { ByteStream, StreamHandler } from '../../../src/foundation/ports/index.js';
import type {
  History,
  HistoryStatus,
  HistoryValue,
  OpenOperation,
} from '../../../chaos/history/history-record.js';
import { UnexpectedReply } from '../../../chaos/workloads/workload.js';
import type { SafetyCheckers } from '../checks/checkers.js';
import { encodeRequest, RespReplies, type RespReply } from './resp-replies.js';
import type { Owner, SimLoop } from '../world/loop.js';
import { get, interpretReply, REGISTERS, type Request, Workload } from './workload.js';

export interface ClientWorld {
  readonly loop: SimLoop;
  readonly history: History;
  readonly checkers: SafetyCheckers;
  /** RESP addresses of all nodes. */
  readonly addresses: readonly string[];
  readonly connect: (owner: Owner, address: string, handler: StreamHandler) => ByteStream;
  /** The wall clock of the clients' machines. */
  readonly wallMs: () => number;
  /** The longest pause between two requests. */
  readonly thinkMsMax: number;
  /** Whether a write of this value may fail with `TOO_LARGE`. By default, none may. */
  readonly mayBeTooLarge?: (value: HistoryValue) => boolean;
}

/** Longer than a node's request timeout, so that the node reports an unknown outcome first. */
const REPLY_TIMEOUT_MS = 4_000;
const RECONNECT_MS = 40;
const AFTER_FAILURE_MS = 120;
/** The chance that all thinking queues join a request, so that they are pipelined in one write. */
const BURST_CHANCE = 0.4;

interface Pending {
  readonly queue: Queue;
  readonly request: Request;
  readonly operation: OpenOperation;
}

interface Queue {
  client: number;
  /** A request is in flight. */
  busy: boolean;
  /** Cancels a thinking queue's timer. */
  stopThinking: (() => void) | null;
}

export { UnexpectedReply };

export class SimConnection {
  /** True once a write on this connection has succeeded since the last `demandWrite`. */
  wroteSince = false;
  readonly owner: Owner;
  private readonly workload: Workload;
  private readonly queues: Queue[] = [];
  /** Null for a SELECT, which isn't recorded in the history. */
  private readonly pending: (Pending | null)[] = [];
  /** The database that the connection has selected. */
  private database = 0;
  private stream: ByteStream | null = null;
  /** The handshake got a reply. Earlier requests might never be sent, and would needlessly count as unknown. */
  private greeted = false;
  private replies = new RespReplies();
  /** Incremented for each connection, so that data from older streams is ignored. */
  private generation = 0;
  private position = 0;
  private stopped = false;
  private script: Request[] = [];
  private isScripted = false;
  /** Scripted requests in flight. */
  private readonly scripted = new Set<Request>();

  constructor(
    private readonly world: ClientWorld,
    private readonly prng: Prng,
    private readonly number: number,
    queues: number,
    /** After its first write, the client only reads. So it doesn't get stuck behind its own writes when its node is cut off. */
    private readonly onlyReads = false,
  ) {
    this.owner = world.loop.owner();
    this.workload = new Workload(prng.stream('workload'), world.wallMs);
    for (let i = 0; i < queues; i++) {
      this.queues.push({ client: world.history.freshClient(), busy: false, stopThinking: null });
    }
  }

  start(): void {
    this.connect();
  }

  /** Stops sending. Requests in flight get a reply or become unknown. */
  stop(): void {
    this.stopped = true;
  }

  get idle(): boolean {
    return this.pending.length === 0;
  }

  demandWrite(): void {
    this.wroteSince = false;
  }

  /** Stops random requests and reads these keys, retrying each until it succeeds. */
  readAll(keys: readonly string[]): void {
    this.runScript(keys.map((key) => get(key)));
  }

  /** Stops random requests and writes these keys, retrying each until it succeeds. */
  writeAll(keys: readonly string[]): void {
    const client = must(this.queues[0], 'queue').client;
    this.runScript(keys.map((key) => this.workload.putTo(key, client)));
  }

  get scriptDone(): boolean {
    return this.script.length === 0 && this.idle;
  }

  private runScript(requests: readonly Request[]): void {
    this.isScripted = true;
    this.script = [...requests].reverse();
    // Reconnect, because a connection that was lost after `stop` wasn't reopened.
    this.connect();
    this.wake();
  }

  private connect(): void {
    if (this.stream !== null) return;
    const generation = ++this.generation;
    const address = this.prng.pick(this.world.addresses);
    this.replies = new RespReplies();
    this.greeted = false;
    this.database = 0;
    this.stream = this.world.connect(this.owner, address, {
      onData: (bytes) => {
        if (generation === this.generation) for (const r of this.replies.push(bytes)) this.onReply(r);
      },
      onDrain: () => undefined,
      onClose: () => {
        if (generation === this.generation) this.onClose();
      },
    });
    this.stream.write(encodeRequest(['PING']));
    this.giveUpLater(() => !this.greeted);
  }

  /** Closes the connection if it hasn't been replaced and is still stuck after the timeout. */
  private giveUpLater(hopeless: () => boolean): void {
    const generation = this.generation;
    this.world.loop.schedule(this.owner, REPLY_TIMEOUT_MS, () => {
      if (generation !== this.generation || !hopeless()) return;
      this.stream?.destroy();
      if (generation === this.generation) this.onClose();
    });
  }

  private wake(): void {
    for (const queue of this.queues) {
      if (!queue.busy && queue.stopThinking === null) this.think(queue, this.prng.below(20));
    }
  }

  private think(queue: Queue, delayMs: number): void {
    queue.busy = false;
    queue.stopThinking = this.world.loop.schedule(this.owner, delayMs, () => {
      queue.stopThinking = null;
      this.askSome(queue);
    });
  }

  private askSome(first: Queue): void {
    const stream = this.stream;
    if (stream === null || !this.greeted) return;
    const requests: (readonly string[])[] = [];
    this.ask(first, requests);
    if (requests.length > 0 && this.prng.chance(BURST_CHANCE)) {
      for (const queue of this.queues) {
        if (queue.stopThinking === null) continue;
        queue.stopThinking();
        queue.stopThinking = null;
        this.ask(queue, requests);
      }
    }
    if (requests.length > 0) stream.write(Buffer.concat(requests.map(encodeRequest)));
  }

  private ask(queue: Queue, requests: (readonly string[])[]): void {
    const request = this.nextRequest(queue);
    if (request === null) return;
    const { loop, history } = this.world;
    const operation: OpenOperation = {
      client: queue.client,
      op: request.op,
      key: request.key,
      value: request.value,
      expected: null,
      ttlMs: request.ttlMs,
      callNs: nowNs(loop),
      connection: this.number,
      position: this.position++,
    };
    queue.busy = true;
    history.begin(operation);
    if (request.database !== this.database) {
      this.database = request.database;
      this.pending.push(null);
      requests.push(['SELECT', String(request.database)]);
    }
    this.pending.push({ queue, request, operation });
    requests.push(request.parts);
    this.giveUpLater(() => this.pending.some((p) => p?.operation === operation));
  }

  private nextRequest(queue: Queue): Request | null {
    const request = this.script.pop();
    if (request !== undefined) {
      this.scripted.add(request);
      return request;
    }
    if (this.stopped || this.isScripted) return null;
    if (this.onlyReads && this.wroteSince) return get(this.prng.pick(REGISTERS));
    return this.wroteSince || this.prng.chance(0.7)
      ? this.workload.next(queue.client)
      : this.workload.certainWrite(queue.client);
  }

  private onReply(reply: RespReply): void {
    if (!this.greeted && reply.kind === 'status') {
      this.greeted = true;
      return this.wake();
    }
    // A node that isn't in a cluster returns an error and closes the connection, so try another node.
    if (!this.greeted && reply.kind === 'error' && reply.text.startsWith('CLUSTERDOWN')) return;
    const pending = this.pending.shift();
    if (pending === null) return checkSelected(reply);
    if (!pending) throw new UnexpectedReply(`connection ${this.number} got ${JSON.stringify(reply)} unasked`);
    const isTooLarge = reply.kind === 'error' && reply.text.startsWith('ERR the command is too large');
    if (isTooLarge && this.world.mayBeTooLarge?.(pending.request.value) === true)
      return this.finish(pending, 'fail', null);
    const outcome = interpretReply(pending.request, reply);
    if (outcome === null) {
      const asked = pending.request.parts.join(' ').slice(0, 100);
      throw new UnexpectedReply(`"${asked}" was answered by ${JSON.stringify(reply)}`);
    }
    this.finish(pending, outcome.status, outcome.output);
    this.think(pending.queue, outcome.status === 'ok' ? this.thinkMs() : AFTER_FAILURE_MS);
  }

  private onClose(): void {
    this.stream = null;
    this.generation++;
    for (const pending of this.pending.splice(0)) {
      if (pending === null) continue;
      this.finish(pending, 'unknown', null);
      pending.queue.busy = false;
    }
    if (this.stopped && !this.isScripted) return;
    this.world.loop.schedule(this.owner, RECONNECT_MS + this.prng.below(RECONNECT_MS), () => this.connect());
  }

  private finish({ queue, request, operation }: Pending, status: HistoryStatus, output: HistoryValue): void {
    const { loop, history, checkers } = this.world;
    history.end(operation, status, output, nowNs(loop));
    loop.note(`client ${queue.client} ${request.op} ${request.key} ${status} ${String(output)}`);
    if (status === 'unknown') queue.client = history.freshClient();
    if (status !== 'ok') {
      this.retryScripted(request);
      return;
    }
    this.scripted.delete(request);
    if (request.op !== 'get') this.wroteSince = true;
    const took = request.op === 'put' || (request.op === 'put_if_absent' && output === 1);
    if (took) checkers.onAcknowledgedValue(String(request.value));
  }

  /** Retries a failed request. A write gets a new value, because the first attempt may still take effect. */
  private retryScripted(request: Request): void {
    if (!this.scripted.delete(request)) return;
    const { client } = must(this.queues[0], 'queue');
    this.script.push(request.op === 'get' ? request : this.workload.putTo(request.key, client));
  }

  /** Alternates bursts and pauses, so that operations overlap but the run still lasts long enough for faults. */
  private thinkMs(): number {
    return this.prng.chance(0.4) ? this.prng.below(5) : this.prng.below(this.world.thinkMsMax);
  }
}

/** An older cluster version rejects SELECT, and must then also reject the requests that follow it. */
function checkSelected(reply: RespReply): void {
  const isRejected = reply.kind === 'error' && reply.text.includes('until the cluster upgrade is finished');
  if (reply.kind !== 'status' && !isRejected)
    throw new UnexpectedReply(`SELECT was answered by ${JSON.stringify(reply)}`);
}

export function nowNs(loop: SimLoop): number {
  return Math.round(loop.now() * 1e6);
}

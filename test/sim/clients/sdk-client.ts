/**
 * Simulated clients that run the SDK's engine with simulated clocks, timers, entropy and transport.
 *
 * A client has a few queues, and each queue is a closed loop (send, wait, think). The queues share the engine and its
 * streams. Occasionally all queues use one key in the same turn, a call is canceled, or the whole client is closed and
 * replaced.
 *
 * In addition to the history check at the end, these rules are checked during the run:
 * - A call settles once, by its deadline plus a margin, and never after it was canceled.
 * - A key's version never decreases. A response has at least the highest version that the client had seen at call time.
 * - A version that a comparison expected is never issued again.
 * - Every failure is explained by a fault. A write's outcome is unknown only at its deadline, or if its session is gone.
 */
import { must, type Prng, type QuorateError } from '../../../src/foundation/base/index.js';
import { Consistency } from '../../../src/foundation/cache-codec/index.js';
import type {
  RequestDispatcherOptions,
  RequestDispatcherPorts,
  ClientOperation,
} from '../../../src/client/index.js';
import type { ClientTransport } from '../../../src/foundation/ports/index.js';
import type {
  History,
  HistoryStatus,
  HistoryValue,
  OpenOperation,
} from '../../../chaos/history/history-record.js';
import type { SafetyCheckers } from '../checks/checkers.js';
import { nowNs } from './clients.js';
import {
  drawFreshness,
  readReply,
  SdkWorkload,
  statusOfFailure,
  toClientOperation,
  type ReadFreshness,
  type SdkOutput,
  type SdkRequest,
} from './sdk-workload.js';
import type { Owner, SimLoop } from '../world/loop.js';
import { NodeClock, NodeTimers, SeededEntropy } from '../world/ports.js';

/** The part of the SDK that a client uses. client-bugs.ts substitutes broken implementations. */
export interface SdkEngine {
  start(onReady: () => void): void;
  submit(operation: ClientOperation, timeoutMs: number): number;
  cancel(handle: number, operation: ClientOperation): { readonly wasSent: boolean } | null;
  close(): void;
  readonly pendingCount: number;
}
export type CreateEngine = (ports: RequestDispatcherPorts, options: RequestDispatcherOptions) => SdkEngine;

export interface SdkWorld {
  readonly loop: SimLoop;
  readonly history: History;
  readonly checkers: SafetyCheckers;
  /** gRPC addresses of all nodes. */
  readonly addresses: readonly string[];
  readonly transport: (owner: Owner) => ClientTransport;
  readonly createEngine: CreateEngine;
  readonly counters: SdkCounters;
  /** The longest pause between two calls. */
  readonly thinkMsMax: number;
  /** Whether a write of this value may fail with `TOO_LARGE`. By default, none may. */
  readonly mayBeTooLarge?: (value: HistoryValue) => boolean;
}

/** Call outcomes across all clients. */
export class SdkCounters {
  ok = 0;
  rejected = 0;
  unknown = 0;
  cancelled = 0;
  /** Comparisons that succeeded. */
  compared = 0;
  restarts = 0;
  /** Failed calls, by error code. */
  readonly codes = new Map<string, number>();
}

/** How late a call may settle, allowing for one engine sweep and 0.1% clock drift. */
const SETTLE_MARGIN_MS = 25;
/** Most timeouts are long enough for an election, but some aren't. */
const TIMEOUTS_MS = [2_500, 2_500, 2_500, 1_200, 400, 60] as const;
const AFTER_FAILURE_MS = 120;
const CANCEL_CHANCE = 0.03;
const BURST_CHANCE = 0.12;
const RESTART_EVERY_MS = 4_000;
const RESTART_CHANCE = 0.3;
const PENDING_COUNT_MAX = 1_000;
const PENDING_BYTES_MAX = 1024 * 1024;

export class SdkViolation extends Error {
  override readonly name = 'SdkViolation';
}

const STRICT: ReadFreshness = { consistency: Consistency.linearizable, maxStalenessMs: 0 };

interface Queue {
  client: number;
  /** Cancels a thinking queue's timer. Null while a call is in flight. */
  stopThinking: (() => void) | null;
}

interface Call {
  readonly queue: Queue;
  readonly request: SdkRequest;
  readonly recorded: OpenOperation;
  /** The highest version of the key that the client knew when it called. */
  readonly knownVersion: number;
  readonly atMs: number;
  readonly dueMs: number;
  settled: boolean;
}

export class SimSdkClient {
  readonly owner: Owner;
  /** True once a write succeeded since the last `demandWrite`. */
  wroteSince = false;
  private readonly workload: SdkWorkload;
  private readonly freshness: Prng;
  private readonly queues: Queue[] = [];
  private readonly known = new Map<string, number>();
  private readonly clock: NodeClock;
  private readonly timers: NodeTimers;
  private engine: SdkEngine;
  private pending = 0;
  private position = 0;
  private lives = 0;
  private stopped = false;
  private script: string[] = [];

  constructor(
    private readonly world: SdkWorld,
    private readonly prng: Prng,
    private readonly number: number,
    queues: number,
  ) {
    const { loop } = world;
    this.owner = loop.owner();
    this.workload = new SdkWorkload(prng.stream('workload'));
    this.freshness = prng.stream('freshness');
    this.clock = new NodeClock(loop, 1 + (prng.unit() - 0.5) * 0.002, prng.below(1_000_000));
    this.timers = new NodeTimers(loop, this.owner, this.clock, `timer sdk ${number}`);
    for (let i = 0; i < queues; i++) {
      this.queues.push({ client: world.history.freshClient(), stopThinking: null });
    }
    this.engine = this.connect();
  }

  start(): void {
    // Don't wait for the shard map, so that the engine has to queue calls until the map is known.
    this.engine.start(() => undefined);
    for (const queue of this.queues) this.think(queue, this.prng.below(20));
    this.maybeRestartLater();
  }

  /** Stops making calls. Calls in flight still settle. */
  stop(): void {
    this.stopped = true;
  }

  get idle(): boolean {
    return this.pending === 0;
  }

  demandWrite(): void {
    this.wroteSince = false;
  }

  /** Stops random requests and reads these keys with their versions, retrying each until it succeeds. */
  readAll(keys: readonly string[]): void {
    this.script = [...keys].reverse();
    for (const queue of this.queues) this.think(queue, this.prng.below(20));
  }

  get scriptDone(): boolean {
    return this.script.length === 0 && this.idle;
  }

  private connect(): SdkEngine {
    const { prng, world } = this;
    const life = this.lives++;
    return world.createEngine(
      {
        clock: this.clock,
        timers: this.timers,
        entropy: new SeededEntropy(prng.stream(`entropy ${life}`)),
        transport: world.transport(this.owner),
      },
      {
        endpoints: prng.shuffle([...world.addresses]).slice(0, 2),
        pendingCountMax: PENDING_COUNT_MAX,
        pendingBytesMax: PENDING_BYTES_MAX,
      },
    );
  }

  /** Closes the client with calls in flight, and replaces it in the same turn. */
  private maybeRestartLater(): void {
    this.world.loop.schedule(this.owner, this.prng.below(2 * RESTART_EVERY_MS), () => {
      if (this.stopped) return;
      if (this.prng.chance(RESTART_CHANCE)) {
        this.world.counters.restarts++;
        this.engine.close();
        this.engine = this.connect();
        this.engine.start(() => undefined);
      }
      this.maybeRestartLater();
    });
  }

  private think(queue: Queue, delayMs: number): void {
    queue.stopThinking?.();
    queue.stopThinking = this.world.loop.schedule(this.owner, delayMs, () => {
      queue.stopThinking = null;
      this.ask(queue);
    });
  }

  private ask(queue: Queue): void {
    const request = this.nextRequest(queue);
    if (request === null) return;
    this.call(queue, request);
    if (this.stopped || !this.prng.chance(BURST_CHANCE)) return;
    for (const other of this.queues) {
      if (other.stopThinking === null) continue;
      other.stopThinking();
      other.stopThinking = null;
      const isOnSameKey = this.prng.chance(0.5);
      const { workload } = this;
      this.call(
        other,
        isOnSameKey ? workload.onSameKey(request.key, other.client) : workload.next(other.client),
      );
    }
  }

  private nextRequest(queue: Queue): SdkRequest | null {
    const key = this.script.pop();
    if (key !== undefined) return { op: 'get', key, value: null, ttlMs: 0, withMeta: true };
    if (this.stopped) return null;
    return this.wroteSince || this.prng.chance(0.7)
      ? this.workload.next(queue.client)
      : this.workload.certainWrite(queue.client);
  }

  private call(queue: Queue, drawn: SdkRequest): void {
    const request = drawn.op === 'get' ? { ...drawn, freshness: drawFreshness(this.freshness) } : drawn;
    const { consistency, maxStalenessMs } = request.freshness ?? STRICT;
    const isStale = consistency === Consistency.stale;
    const { loop, history } = this.world;
    const { engine } = this;
    const timeoutMs = this.prng.pick(TIMEOUTS_MS);
    const recorded: OpenOperation = {
      client: queue.client,
      op: request.op,
      key: request.key,
      value: request.value,
      expected: null,
      ttlMs: request.ttlMs,
      callNs: nowNs(loop),
      // SDK connections are numbered above the RESP connections.
      connection: 1_000_000 + 1_000 * this.number + this.lives,
      position: this.position++,
      order: isStale ? 'none' : 'writes',
      expectedVersion: request.expectedVersion,
      staleMs: isStale ? maxStalenessMs : undefined,
    };
    const knownVersion = isStale ? 0 : (this.known.get(request.key) ?? 0);
    const call: Call = {
      queue,
      request,
      recorded,
      knownVersion,
      atMs: loop.now(),
      dueMs: this.clock.monoMs() + timeoutMs,
      settled: false,
    };
    history.begin(recorded);
    this.pending++;
    const operation = toClientOperation(
      request,
      (reply) => this.onReply(call, readReply(request, reply)),
      (error) => this.onFailure(call, error),
    );
    const handle = engine.submit(operation, timeoutMs);
    loop.schedule(this.owner, timeoutMs + SETTLE_MARGIN_MS, () => {
      if (!call.settled) this.fail(call, `is not settled ${SETTLE_MARGIN_MS} ms after its deadline`);
    });
    if (this.prng.chance(CANCEL_CHANCE)) {
      loop.schedule(this.owner, this.prng.below(30), () => this.cancel(call, engine, handle, operation));
    }
  }

  private cancel(call: Call, engine: SdkEngine, handle: number, operation: ClientOperation): void {
    if (call.settled) return;
    const cancelled = engine.cancel(handle, operation);
    if (cancelled === null)
      this.fail(call, 'was answered by the word of `cancel`, but its caller knows nothing');
    this.world.counters.cancelled++;
    const mayHaveHappened = must(cancelled, 'cancelled').wasSent && call.request.op !== 'get';
    this.settle(call, mayHaveHappened ? 'unknown' : 'fail', null, 'cancelled');
    this.think(call.queue, this.thinkMs());
  }

  private onReply(call: Call, result: SdkOutput): void {
    const { request } = call;
    const { counters, checkers } = this.world;
    if (call.settled) this.fail(call, 'is answered again');
    counters.ok++;
    const isDone = result.output === 1;
    if (result.version !== undefined) this.checkVersion(call, result.version, isDone);
    if ((request.op === 'cas' || request.op === 'cad') && isDone) counters.compared++;
    this.settle(call, 'ok', result, String(result.output));
    const wrote = request.op === 'put' || request.op === 'incr' || (request.op !== 'get' && isDone);
    if (wrote) this.wroteSince = true;
    if (wrote && typeof request.value === 'string') checkers.onAcknowledgedValue(request.value);
    this.think(call.queue, this.thinkMs());
  }

  private onFailure(call: Call, error: QuorateError): void {
    const { counters } = this.world;
    if (call.settled) this.fail(call, `fails after it was settled: ${error.message}`);
    const isTooLarge = error.code === 'TOO_LARGE' && this.world.mayBeTooLarge?.(call.request.value) === true;
    const status = isTooLarge ? 'fail' : statusOfFailure(call.request, error);
    if (status === null) this.fail(call, `failed with ${error.code}: ${error.message}`);
    const isEarly = this.clock.monoMs() < call.dueMs;
    if (status === 'unknown' && isEarly && error.details['reason'] !== 'SESSION_EXPIRED')
      this.fail(call, `has an unknown outcome before its deadline: ${error.message}`);
    const reason = error.details['lastReason'];
    const code = reason === undefined ? error.code : `${error.code} after ${reason}`;
    counters.codes.set(code, (counters.codes.get(code) ?? 0) + 1);
    if (status === 'unknown') counters.unknown++;
    else counters.rejected++;
    this.settle(call, must(status, 'status'), null, error.code);
    if (this.script.length > 0 || this.stopped) this.script.push(...this.keyToReadAgain(call));
    this.think(call.queue, AFTER_FAILURE_MS);
  }

  /** A failed scripted read is retried. */
  private keyToReadAgain({ request }: Call): string[] {
    return request.op === 'get' ? [request.key] : [];
  }

  private settle(call: Call, status: HistoryStatus, result: SdkOutput | null, words: string): void {
    const { loop, history } = this.world;
    const { queue, request } = call;
    call.settled = true;
    this.pending--;
    history.end(call.recorded, status, result?.output ?? null, nowNs(loop), result?.version);
    loop.note(`sdk ${queue.client} ${request.op} ${request.key} ${status} ${words} ${result?.version ?? ''}`);
    if (status === 'unknown') queue.client = history.freshClient();
  }

  private checkVersion(call: Call, version: number, isDone: boolean): void {
    const { key, expectedVersion } = call.request;
    if (call.recorded.staleMs !== undefined) return;
    this.workload.noteVersion(key, version);
    if (version === 0) return;
    if (version < call.knownVersion) {
      this.fail(call, `tells version ${version}, after ${call.knownVersion} had been told`);
    }
    if (isDone && expectedVersion !== undefined && version <= expectedVersion) {
      this.fail(call, `gave version ${version} to what had ${expectedVersion}`);
    }
    this.known.set(key, Math.max(version, this.known.get(key) ?? 0));
  }

  private fail({ request, queue, atMs }: Call, what: string): never {
    const asked = `${request.op} ${request.key} of client ${queue.client}, called at ${atMs.toFixed(3)} ms,`;
    throw new SdkViolation(`${asked} ${what} (at ${this.world.loop.now().toFixed(3)} ms)`);
  }

  /** Alternates bursts and pauses, so that operations overlap but the run still lasts long enough for faults. */
  private thinkMs(): number {
    return this.prng.chance(0.4) ? this.prng.below(5) : this.prng.below(this.world.thinkMsMax);
  }
}

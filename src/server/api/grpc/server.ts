/** A node's gRPC front end. It creates a handler for each call and stream, and holds their shared state. */
import {
  assert,
  BUFFERS,
  InFlightMap,
  WRITE_GRACE_MS,
  type ErrorReason,
  type MetricsRegistry,
} from '../../../foundation/base/index.js';
import { WireWriter } from '../../../foundation/base/protobuf/index.js';
import {
  MalformedMessage,
  type SessionMessage,
  UNARY_RESPONSES,
  type ReadCounts,
} from '../../../foundation/cache-codec/index.js';
import { Request, type CommandGateway, type SessionGrants } from '../../gateway/port.js';
import { type ClusterDirectory } from '../../../foundation/topology/index.js';
import { SESSION_LIFETIME_MS, SessionFieldsSlot } from '../../../shard/protocol/index.js';
import {
  NO_TRACE,
  type CacheFailure,
  type CacheHandler,
  type CacheUnaryMethod,
  type Clock,
  type Logger,
  type MessageStream,
  type MessageStreamHandler,
  type Timers,
  type TraceLog,
  type Tracer,
} from '../../../foundation/ports/index.js';
import type { LimitHits } from '../limit-hits.js';
import type { ScriptStore } from '../script-store.js';
import { StreamTurns, type TurnTaker } from '../stream-flow-control.js';
import { BatchCall } from './batch-call.js';
import { BlockingCalls } from './blocking-call.js';
import type { GrpcLimits, SlowOperationLog } from './call-deps.js';
import { GrpcMetrics } from './metrics.js';
import type { OperationGuard } from './operation-guard.js';
import { OperationOutcome, OutcomeEncoder } from './operation-outcome.js';
import type { Rejection } from './operation.js';
import { Pipeline, type PipelineDeps } from './pipeline.js';
import { ShardMapCalls } from './shard-map-calls.js';
import { SingleCall } from './single-call.js';
import type { UnaryCall, UnaryCallOptions } from './unary-call.js';
import { Watches, type WatchesDeps } from './watches.js';

/** A larger command is encoded in a pooled buffer, which goes back at the end of the turn. */
const SCRATCH_BYTES = 8 * 1024;

export interface CacheServerDeps {
  readonly gateway: CommandGateway;
  readonly directory: ClusterDirectory;
  readonly clock: Clock;
  readonly clusterWallMs: () => number;
  readonly timers: Timers;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  readonly limits: GrpcLimits;
  readonly limitHits: LimitHits;
  readonly tracer?: Tracer;
  readonly sessions: SessionGrants;
  readonly slowLog: SlowOperationLog;
  readonly changes: WatchesDeps['changes'];
  readonly keyUsage: WatchesDeps['keyUsage'];
  readonly countReads: WatchesDeps['countReads'];
  readonly onReportedReads: PipelineDeps['onReportedReads'];
  readonly scripts: ScriptStore;
  /** The `scripts.enabled` setting. */
  readonly scriptsEnabled: () => boolean;
  readonly clusterVersion: () => number;
  readonly isCutOff: PipelineDeps['isCutOff'];
}

export interface CacheServer {
  /** Returns a handler for the calls of one client identity. `guard` checks that client's permissions. */
  handlerFor(guard: OperationGuard): CacheHandler;
  /**
   * Stops accepting streams, fails blocking calls, and ends each open stream as soon as it is idle. Other unary calls are
   * still served.
   */
  closeWhenIdle(): void;
  /**
   * Stops accepting calls and operations, finishes the pending ones, and ends the streams. Calls `done` when all
   * streams are closed.
   */
  close(done: () => void): void;
  /** Ends all pipelines at once. Unsent replies are lost. */
  disconnectAll(): void;
  /** The number of open Pipeline streams. */
  readonly streamCount: number;
  /** The number of pending operations. */
  readonly pendingCount: number;
}

/** How long `close` waits for clients to read their last results. After that, the adapter drops their streams. */
const CLOSE_WAIT_MS = 5_000;

export function createCacheServer(deps: CacheServerDeps): CacheServer {
  return new Server(deps);
}

class Server implements CacheServer, PipelineDeps {
  readonly gateway: CommandGateway;
  readonly directory: ClusterDirectory;
  readonly clock: Clock;
  readonly clusterWallMs: () => number;
  readonly limits: GrpcLimits;
  readonly limitHits: LimitHits;
  readonly tracer: Tracer | null;
  readonly trace: TraceLog;
  readonly encoder: OutcomeEncoder;
  readonly slowLog: SlowOperationLog;
  readonly metrics: GrpcMetrics;
  readonly outcome = new OperationOutcome();
  readonly sessionFields = new SessionFieldsSlot();
  readonly turns: StreamTurns;
  readonly blockingCalls: BlockingCalls;
  readonly scratch = new WireWriter(SCRATCH_BYTES, BUFFERS);
  readonly request = new Request();

  private readonly calls = new InFlightMap<object, UnaryCall>();
  private readonly pipelines = new Set<Pipeline>();
  private readonly largeCalls: LargeCalls;
  private readonly maps: ShardMapCalls;
  private readonly watches: Watches;
  private readonly onCallOver = (call: UnaryCall): void => void this.calls.delete(call);
  private acceptsStreams = true;
  private onAllClosed: (() => void) | null = null;

  constructor(private readonly deps: CacheServerDeps) {
    const { gateway, directory, timers } = deps;
    this.gateway = gateway;
    this.directory = directory;
    this.clock = deps.clock;
    this.clusterWallMs = deps.clusterWallMs;
    this.limits = deps.limits;
    this.limitHits = deps.limitHits;
    this.slowLog = deps.slowLog;
    this.tracer = deps.tracer ?? null;
    this.trace = deps.logger.trace ?? NO_TRACE;
    this.encoder = new OutcomeEncoder(directory);
    this.metrics = new GrpcMetrics(deps.metrics, () => this.pendingCount);
    this.turns = new StreamTurns({
      gateway,
      clock: deps.clock,
      timers,
      afterTurn: () => this.scratch.discard(),
    });
    this.blockingCalls = new BlockingCalls(gateway, deps.clock, timers, deps.limits);
    this.largeCalls = new LargeCalls(this.turns, deps.clock);
    this.maps = new ShardMapCalls({ directory, timers, encoder: this.encoder });
    this.watches = new Watches(this, deps);
  }

  onReportedReads(reads: ReadCounts): void {
    this.deps.onReportedReads(reads);
  }

  isCutOff(): boolean {
    return this.deps.isCutOff();
  }

  get streamCount(): number {
    return this.pipelines.size;
  }

  get pendingCount(): number {
    let count = 0;
    for (const call of this.calls.values()) count += call.pendingCount;
    for (const pipeline of this.pipelines) count += pipeline.pendingCount;
    return count;
  }

  handlerFor(guard: OperationGuard): CacheHandler {
    return {
      unary: (method, request, deadlineMs, reply, traceParent = '', pool) => {
        const options = { guard, traceParent, reply, pool: pool ?? null, onOver: this.onCallOver };
        return request.length <= SMALL_CALL_BYTES_MAX
          ? this.unary(method, request, deadlineMs, options)
          : this.largeUnary(method, request, deadlineMs, options);
      },
      pipeline: (stream) => this.pipeline(guard, stream),
      watch: (stream) => {
        if (this.trace.isOn) guard.traceCall(this.trace, 'Watch');
        return this.watches.open(stream, guard);
      },
      watchShardMap: (request, stream) => this.watchShardMap(guard, request, stream),
    };
  }

  private largeUnary(
    method: CacheUnaryMethod,
    request: Uint8Array,
    deadlineMs: number,
    options: UnaryCallOptions,
  ): () => void {
    const cancel = this.largeCalls.add(request, (bytes, waitedMs) =>
      this.unary(method, bytes, deadlineMs - waitedMs, options),
    );
    if (cancel === null)
      options.reply(
        this.encoder.callFailure('OVERLOADED', 'the node has too many large requests queued; retry later'),
        null,
      );
    return cancel ?? ignore;
  }

  private unary(
    method: CacheUnaryMethod,
    request: Uint8Array,
    deadlineMs: number,
    options: UnaryCallOptions,
  ): () => void {
    const { guard, reply } = options;
    this.metrics.bytesIn.inc(request.length);
    if (this.trace.isOn) guard.traceCall(this.trace, method, request.length);
    if (this.onAllClosed !== null) {
      reply(this.encoder.callFailure('UNAVAILABLE', 'the node is shutting down'), null);
      return ignore;
    }
    if (method === 'GetShardMap') {
      reply(null, this.maps.current(guard.login));
      return ignore;
    }
    if (method === 'OpenSession') {
      reply(null, UNARY_RESPONSES.OpenSession.encode(this.grantSession()));
      return ignore;
    }
    const call =
      method === 'BatchGet' || method === 'BatchWrite'
        ? new BatchCall(this, method, options)
        : new SingleCall(this, method, options);
    this.calls.set(call, call);
    guard.beginChecks();
    try {
      call.start(request, deadlineMs);
    } catch (error) {
      this.calls.delete(call);
      if (!(error instanceof MalformedMessage)) throw error;
      this.logFailure(method, 'INVALID_ARGUMENT', call.context.correlationId);
      reply(this.encoder.callFailure('INVALID_ARGUMENT', `malformed request: ${error.message}`), null);
      return ignore;
    }
    this.scratch.discard();
    return () => call.cancel();
  }

  private pipeline(guard: OperationGuard, stream: MessageStream): MessageStreamHandler {
    if (this.trace.isOn) guard.traceCall(this.trace, 'Pipeline');
    if (!this.acceptsStreams) {
      stream.end(this.encoder.callFailure('UNAVAILABLE', 'the node is shutting down'));
      return CLOSED_STREAM;
    }
    const pipeline = new Pipeline(stream, this, guard);
    this.pipelines.add(pipeline);
    return pipeline;
  }

  private watchShardMap(
    guard: OperationGuard,
    request: Uint8Array,
    stream: MessageStream,
  ): MessageStreamHandler {
    if (this.trace.isOn) guard.traceCall(this.trace, 'WatchShardMap');
    const end = ({ reason, message }: Rejection): void => stream.end(callFailure(reason, message));
    if (guard.ended !== null) {
      end(guard.ended);
      return CLOSED_STREAM;
    }
    const watcher = this.maps.watch(guard.login, request, stream);
    guard.streams.add(end);
    return {
      onMessage: (bytes) => watcher.onMessage(bytes),
      onDrain: () => watcher.onDrain(),
      onHalfClose: () => watcher.onHalfClose(),
      onClose: () => {
        guard.streams.delete(end);
        watcher.onClose();
      },
    };
  }

  closeWhenIdle(): void {
    this.acceptsStreams = false;
    this.maps.stop();
    this.watches.stop();
    this.blockingCalls.stop();
    for (const pipeline of this.pipelines) pipeline.closeWhenIdle();
  }

  close(done: () => void): void {
    assert(this.onAllClosed === null, 'the cache server was closed twice');
    this.acceptsStreams = false;
    this.onAllClosed = done;
    this.maps.stop();
    this.watches.stop();
    this.blockingCalls.stop();
    for (const pipeline of this.pipelines) pipeline.quit();
    if (this.pipelines.size === 0) return this.deps.timers.soon(() => this.reportClosed());
    this.deps.timers.after(CLOSE_WAIT_MS, () => this.reportClosed());
    // Redis clients get the same time. The rest of the shutdown is left for requeueing.
    this.deps.timers.after(this.limits.requestTimeoutMs + WRITE_GRACE_MS, () => this.disconnectAll());
  }

  disconnectAll(): void {
    for (const pipeline of [...this.pipelines]) pipeline.disconnect();
  }

  private reportClosed(): void {
    const done = this.onAllClosed;
    this.onAllClosed = ignore;
    done?.();
  }

  // Called by calls and streams.

  get scripts(): ScriptStore {
    return this.deps.scripts;
  }

  scriptsEnabled(): boolean {
    return this.deps.scriptsEnabled();
  }

  clusterVersion(): number {
    return this.deps.clusterVersion();
  }

  grantSession(): SessionMessage {
    const { routingVersion } = this.directory.map();
    return { ...this.sessions.grant(), lifetimeMs: SESSION_LIFETIME_MS, routingVersion };
  }

  get sessions(): SessionGrants {
    return this.deps.sessions;
  }

  onClosed(pipeline: Pipeline): void {
    this.pipelines.delete(pipeline);
    if (this.onAllClosed !== null && this.pipelines.size === 0) {
      this.deps.timers.soon(() => this.reportClosed());
    }
  }

  logFailure(call: string, reason: ErrorReason, correlationId: string): void {
    this.limitHits.failures.onCallFailed(reason);
    this.deps.logger.debug('call failed', { call, reason, correlationId });
  }
}

function ignore(): void {
  // There is nothing left to do.
}

const CLOSED_STREAM: MessageStreamHandler = {
  onMessage: ignore,
  onDrain: ignore,
  onHalfClose: ignore,
  onClose: ignore,
};

/** Returns the handler for a node that hasn't joined a cluster yet. It fails every call. */
export function rejectUninitialized(): CacheHandler {
  const message = 'this node is not a member of a cluster yet: run `quorate init`, or start it with --join';
  return rejectCalls(callFailure('NOT_INITIALIZED', message));
}

/** Builds the failure of a whole call, without any shard or leader information. */
export function callFailure(reason: ErrorReason, message: string): CacheFailure {
  return new OutcomeEncoder(null).callFailure(reason, message);
}

export function rejectCalls(failure: CacheFailure): CacheHandler {
  const reject = (stream: MessageStream): MessageStreamHandler => {
    stream.end(failure);
    return CLOSED_STREAM;
  };
  return {
    unary: (_method, _request, _deadlineMs, reply) => {
      reply(failure, null);
      return ignore;
    },
    pipeline: reject,
    watch: reject,
    watchShardMap: (_request, stream) => reject(stream),
  };
}

/** A request up to this size is cheap, and starts immediately. */
const SMALL_CALL_BYTES_MAX = 1024;
/** The memory limit for queued requests. A single request may exceed it. */
const WAITING_BYTES_MAX = 64 * 1024 * 1024;

type Cancel = () => void;
/** Starts the call, which has waited for `waitedMs`. */
type Start = (request: Uint8Array, waitedMs: number) => Cancel;

interface WaitingCall {
  readonly bytes: number;
  readonly start: () => void;
}

/**
 * Starts large unary calls, such as batches, as long as the event loop turn's work budget lasts. The remaining calls
 * are queued for later turns.
 */
class LargeCalls implements TurnTaker {
  isTurnScheduled = false;
  private readonly waiting = new Set<WaitingCall>();
  private waitingBytes = 0;

  constructor(
    private readonly turns: StreamTurns,
    private readonly clock: Clock,
  ) {}

  /** Starts or queues the call. Returns null if the queue is full. */
  add(request: Uint8Array, start: Start): Cancel | null {
    if (this.waiting.size === 0 && !this.turns.isWorkDone) return this.run(request, start, 0);
    if (this.waiting.size > 0 && this.waitingBytes + request.length > WAITING_BYTES_MAX) return null;
    const copy = BUFFERS.copy(request);
    const sinceMs = this.clock.monoMs();
    let cancel: Cancel = () => {
      if (this.remove(call)) BUFFERS.give(copy);
    };
    const call: WaitingCall = {
      bytes: copy.length,
      start: () => {
        cancel = this.run(copy, start, this.clock.monoMs() - sinceMs);
        BUFFERS.give(copy);
      },
    };
    this.waiting.add(call);
    this.waitingBytes += call.bytes;
    this.turns.schedule(this);
    return () => cancel();
  }

  turn(): void {
    for (const call of this.waiting) {
      if (this.turns.isWorkDone) return this.turns.schedule(this);
      this.remove(call);
      call.start();
    }
  }

  private remove(call: WaitingCall): boolean {
    const wasWaiting = this.waiting.delete(call);
    if (wasWaiting) this.waitingBytes -= call.bytes;
    return wasWaiting;
  }

  private run(request: Uint8Array, start: Start, waitedMs: number): Cancel {
    this.turns.startTiming();
    const cancel = start(request, waitedMs);
    this.turns.addStep(request.length);
    return cancel;
  }
}

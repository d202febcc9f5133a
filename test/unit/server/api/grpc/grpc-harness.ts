/** A gRPC server for tests, over real state machines. Its streams record what is written, and the test runs each turn. */
import { SessionGrants } from '../../../../../src/server/gateway/sessions/sessions.js';
import type { CommandGateway } from '../../../../../src/server/gateway/port.js';
import {
  createCacheServer,
  OperationGuard,
  type CacheServer,
  type GrpcLimits,
} from '../../../../../src/server/api/grpc/index.js';
import { LimitHits } from '../../../../../src/server/api/limit-hits.js';
import {
  InputBudget,
  type Counter,
  KNOWN_VERSIONS,
  MetricsRegistry,
  reasonFromNumber,
} from '../../../../../src/foundation/base/index.js';
import {
  PipelineRequestWriter,
  PipelineResponseReader,
  type RequestHeader,
} from '../../../../../src/foundation/cache-codec/index.js';
import type {
  CacheFailure,
  CacheHandler,
  CacheUnaryMethod,
  Entropy,
  Logger,
  MessageStream,
  MessageStreamHandler,
  WriteListener,
} from '../../../../../src/foundation/ports/index.js';
import { FakeDirectory } from '../resp/fake-directory.js';
import { FakeBuses } from '../resp/fake-bus.js';
import { RecordedTrace } from '../recorded-trace.js';
import { KvGateway } from '../resp/kv-gateway.js';
import { INPUT_BYTES_MAX, ManualTime } from '../resp/resp-harness.js';
import type { AccessControl, Login } from '../../../../../src/server/access/index.js';
import { createAccess, MemoryAuditFiles } from '../../../../support/access.js';
import { compiledScripts } from '../../../../support/script-engine.js';
import { createScriptStore } from '../script-store.js';

export const LIMITS: GrpcLimits = {
  valueBytesMax: 8 * 1024 * 1024,
  commandBytesMax: 16 * 1024 * 1024,
  outputBytesMax: 32 * 1024 * 1024,
  requestTimeoutMs: 5_000,
  grpcMessageBytesMax: 16 * 1024 * 1024,
};

/** Always returns 1. */
const ONES: Entropy = { u32: () => 1, below: () => 1, bytes: (count) => new Uint8Array(count).fill(1) };

const MARK_BYTES = 64 * 1024;

/** The client's side of a stream. Accepts writes immediately unless `takes` is false. */
export class FakeMessageStream implements MessageStream {
  readonly writes: Uint8Array[] = [];
  takes = true;
  paused = false;
  pauses = 0;
  ended: { readonly failure: CacheFailure | null } | null = null;
  handler: MessageStreamHandler | null = null;
  private waiting = 0;
  private readonly unwritten: WriteListener[] = [];

  write(bytes: Uint8Array, onWritten?: WriteListener): boolean {
    if (this.ended) throw new Error('write after the end');
    this.writes.push(bytes);
    if (this.takes) onWritten?.(true);
    else if (onWritten !== undefined) this.unwritten.push(onWritten);
    if (this.takes) return true;
    this.waiting += bytes.length;
    return this.waiting <= MARK_BYTES;
  }

  bufferedBytes(): number {
    return this.waiting;
  }

  /** The client reads everything. */
  drain(): void {
    this.takes = true;
    this.waiting = 0;
    for (const onWritten of this.unwritten.splice(0)) onWritten(true);
    this.handler?.onDrain();
  }

  pause(): void {
    this.paused = true;
    this.pauses++;
  }

  resume(): void {
    this.paused = false;
  }

  end(failure: CacheFailure | null): void {
    if (this.ended) throw new Error('ended twice');
    this.ended = { failure };
  }

  /** Simulates a cancellation, or the close that follows the end of the stream. */
  close(): void {
    const { handler } = this;
    this.handler = null;
    for (const onWritten of this.unwritten.splice(0)) onWritten(false);
    handler?.onClose();
  }
}

/** A result as a client reads it, omitting zero fields. */
export interface ReadResult {
  readonly id: number;
  readonly error?: string;
  readonly message?: string;
  readonly shard?: number;
  readonly leader?: number;
  readonly address?: string;
  readonly retryAfterMs?: number;
  readonly found?: boolean;
  readonly applied?: boolean;
  readonly value?: string;
  readonly version?: number;
  readonly number?: number | bigint;
  readonly ttlMs?: number;
}

export interface ReadHint {
  readonly shard: number;
  readonly node: number;
  readonly term: number;
}

const SILENT: Logger = {
  debug: () => undefined,
  info: () => undefined,
  warn: () => undefined,
  error: () => undefined,
  child: () => SILENT,
};

export class GrpcHarness {
  readonly time = new ManualTime();
  readonly metrics = new MetricsRegistry();
  readonly limitHits = new LimitHits(this.metrics, this.time);
  readonly directory: FakeDirectory;
  readonly server: CacheServer;
  readonly commands: CommandGateway;
  readonly auditFiles = new MemoryAuditFiles();
  readonly access: AccessControl;
  /** The handler for the user `default`. */
  readonly handler: CacheHandler;
  readonly guard: OperationGuard;
  readonly log: unknown[] = [];
  readonly trace = new RecordedTrace();
  /** Whether every operation counts as slow, and the operations that were logged as slow. */
  isSlow = false;
  readonly slowOperations: string[] = [];
  /** The callbacks of the queries for hot keys. */
  readonly hotKeyQueries: ((keys: Uint8Array[]) => void)[] = [];
  nearHits = 0;
  nearReads = 0;
  /** The longest duration of an operation so far. */
  longestMs = 0;
  scriptsEnabled = true;
  clusterVersion = KNOWN_VERSIONS.max;

  constructor(
    limits: Partial<GrpcLimits> = {},
    readonly gateway = new KvGateway(),
    directory: FakeDirectory = new FakeDirectory(),
  ) {
    this.directory = directory;
    const input = new InputBudget(INPUT_BYTES_MAX, (ms, run) => void this.time.after(ms, run));
    const { requestTimeoutMs, outputBytesMax } = { ...LIMITS, ...limits };
    const bus = new FakeBuses().bus(directory.nodeId).withTimers(this.time);
    this.commands = gateway.createGateway(this.time, bus, {
      input,
      requestTimeoutMs,
      outputBytesMax,
    }).gateway;
    this.server = createCacheServer({
      scripts: createScriptStore(compiledScripts, bus, this.time),
      scriptsEnabled: () => this.scriptsEnabled,
      isCutOff: () => false,
      onReportedReads: () => undefined,
      countReads: (_prefix, keys) => void (this.nearReads += keys.length),
      keyUsage: () => ({
        hotKeys: (_prefix, done) => void this.hotKeyQueries.push(done),
        onNearHits: (_prefix, keys) => void (this.nearHits += keys.length),
      }),
      slowLog: {
        isSlow: (durationMs) => {
          this.longestMs = Math.max(this.longestMs, durationMs);
          return this.isSlow;
        },
        remembersKeys: () => this.slowOperations.length > 0,
        onSlowOperation: (name, key) =>
          void this.slowOperations.push(`${name} ${key && new TextDecoder().decode(key)}`),
      },
      gateway: this.commands,
      directory,
      clock: this.time,
      clusterWallMs: () => this.time.wallMs(),
      timers: this.time,
      logger: {
        ...SILENT,
        trace: this.trace,
        debug: (event, fields) => void this.log.push({ event, ...fields }),
      },
      metrics: this.metrics,
      limits: { ...LIMITS, ...limits },
      limitHits: this.limitHits,
      changes: { listen: () => undefined, want: () => true, release: () => undefined },
      clusterVersion: () => this.clusterVersion,
      sessions: new SessionGrants(1, ONES, { nowMs: () => gateway.nowMs, allows: (ms) => ms < 2 ** 47 }),
    });
    this.access = createAccess(this.time, this.metrics, this.auditFiles);
    const onLoginEnded = (why: string): void => guard.end(why);
    const login = this.access.logInWithoutCredentials({
      protocol: 'grpc',
      address: '127.0.0.1:1',
      subject: '',
      onLoginEnded,
    });
    const guard = (this.guard = new OperationGuard(this.access, login as Login));
    this.handler = this.server.handlerFor(guard);
  }

  open(takes = true): FakeMessageStream {
    const stream = new FakeMessageStream();
    stream.takes = takes;
    stream.handler = this.handler.pipeline(stream);
    return stream;
  }

  /** Runs turns and delivers results in the order chosen by `pick`, until the server is idle. */
  settle(pick?: (count: number) => number): void {
    let busy = true;
    while (busy) {
      busy = this.gateway.waiting.length > 0;
      this.gateway.deliverAll(pick);
      if (this.time.runTurn()) busy = true;
    }
  }

  /** Runs a call to completion. `failure` is the error's reason, and `called` counts the responses. */
  call(
    method: CacheUnaryMethod,
    request: Uint8Array,
    deadlineMs = Infinity,
  ): { failure: CacheFailure | null; response: Uint8Array; replies: number; cancel: () => void } {
    const outcome = {
      failure: null as CacheFailure | null,
      response: new Uint8Array(0) as Uint8Array,
      replies: 0,
      cancel: () => undefined as void,
    };
    outcome.cancel = this.handler.unary(method, request, deadlineMs, (failure, response) => {
      outcome.failure = failure;
      outcome.response = response ?? new Uint8Array(0);
      outcome.replies++;
    });
    this.settle();
    return outcome;
  }

  counter(name: string, labels: Record<string, string> = {}): number {
    const family = this.metrics.list().find((f) => f.name === name);
    const cell = family?.cells.find((c) => JSON.stringify(c.labels) === JSON.stringify(labels))?.cell;
    return cell ? (cell as Counter).value : 0;
  }

  gauge(name: string, protocol: string): number {
    const rows =
      this.metrics
        .list()
        .find((f) => f.name === name)
        ?.read?.() ?? [];
    return rows.find((row) => row.labels['protocol'] === protocol)?.value ?? NaN;
  }
}

export const utf8 = (text: string): Uint8Array => new TextEncoder().encode(text);

/** One message of operations, built by `fill`. */
export function batch(
  fill: (w: PipelineRequestWriter) => void,
  header: Partial<RequestHeader> = {},
): Uint8Array {
  const w = new PipelineRequestWriter();
  w.begin(header);
  fill(w);
  return w.finish();
}

/** Decodes the full contents of the responses. */
export function readResponses(messages: readonly Uint8Array[]): {
  results: ReadResult[];
  hints: ReadHint[];
  mapVersion: number;
} {
  const results: ReadResult[] = [];
  const hints: ReadHint[] = [];
  let mapVersion = 0;
  for (const message of messages) {
    const r = new PipelineResponseReader().reset(message);
    while (r.nextResult()) results.push(plainResult(r));
    while (r.nextHint()) hints.push({ shard: r.hintShard, node: r.hintNode, term: r.hintTerm });
    mapVersion = r.mapVersion;
  }
  return { results, hints, mapVersion };
}

function plainResult(r: PipelineResponseReader): ReadResult {
  if (r.errorReason !== 0) {
    return {
      id: r.id,
      error: reasonFromNumber(r.errorReason),
      ...nonZero({
        message: r.error.message,
        shard: r.error.shard,
        leader: r.error.leaderNode,
        address: r.error.leaderAddress,
        retryAfterMs: r.error.retryAfterMs,
      }),
    };
  }
  const value = Buffer.from(r.bytes.subarray(r.valueStart, r.valueEnd)).toString('latin1');
  return {
    id: r.id,
    ...nonZero({
      found: r.found,
      applied: r.applied,
      value,
      version: r.version,
      number: r.number,
      ttlMs: r.ttlMs,
    }),
  };
}

function nonZero<T extends object>(all: T): Partial<T> {
  return Object.fromEntries(
    Object.entries(all).filter(([, v]) => v !== 0 && v !== '' && v !== false && v !== 0n),
  ) as Partial<T>;
}

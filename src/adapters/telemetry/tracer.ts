/**
 * Samples requests, assigns span ids, and collects finished spans for an exporter. It also records spans for the
 * request log (`RequestLog` in logging.ts). Those spans are exported only if their request is sampled too.
 *
 * Invariants: at most `REQUESTS_PER_SECOND_MAX` client requests are sampled per second, even if clients ask for more with
 * `traceparent`. A request has at most `SPANS_OF_REQUEST_MAX` spans per node. At most `WAITING_SPANS_MAX` spans are
 * queued, and one export is in flight. Spans beyond these limits are dropped and counted. Requests never wait for the
 * collector.
 */
import {
  copyBytes,
  parseTraceParent,
  type Counter,
  type MetricsRegistry,
  type MonoMs,
} from '../../foundation/base/index.js';
import type {
  Clock,
  Entropy,
  Logger,
  Span,
  SpanAttributes,
  Timers,
  Tracer,
} from '../../foundation/ports/index.js';

const REQUESTS_PER_SECOND_MAX = 100;

export const SPANS_OF_REQUEST_MAX = 256;
export const WAITING_SPANS_MAX = 8192;
/** Serializing this many spans blocks the event loop for a millisecond or two. */
const EXPORTED_SPANS_MAX = 256;
/** How long spans are collected before they are exported, and how long to wait after a failed export. */
const EXPORT_DELAY_MS = 1_000;
const FLUSH_MS_MAX = 1_000;
const WARN_EVERY_MS = 60_000;
const KEY_BYTES_MAX = 256;
const STAGES_CHARACTERS_MAX = 500;
const SPANS_HELP = 'Trace spans, by whether they were exported to the collector or dropped';

export interface EndedSpan {
  readonly traceId: string;
  readonly spanId: string;
  /** Empty for a trace's root span. */
  readonly parentId: string;
  readonly name: string;
  readonly kind: 'server' | 'internal' | 'client';
  readonly startMs: MonoMs;
  readonly endMs: MonoMs;
  readonly attributes: SpanAttributes;
  readonly error: string | null;
}

export interface ExportProblem {
  readonly text: string;
  /** The collector may have accepted some of the spans, or all of them with a warning. */
  readonly droppedCount: number;
  /** How long the collector wants no further export. */
  readonly pauseMs: number;
}

/** Sends spans to a collector, with retries. `done` is called once, within the export's time limit. */
export type ExportSpans = (
  spans: readonly EndedSpan[],
  node: SpanAttributes,
  done: (problem: ExportProblem | null) => void,
) => void;

/** A request, or the part of one that was forwarded to this node. */
export interface EndedRequest {
  readonly span: EndedSpan;
  /** Null if the request was forwarded. */
  readonly client: string | null;
  readonly key: Uint8Array | null;
  /** The durations of the request's finished child spans, such as `fsync=0.80ms commit=1.20ms`. */
  readonly stages: string;
  /** Whether `tracesNextOf` selected the request. */
  readonly isTraced: boolean;
}

export interface RequestWatcher {
  readonly logsRequests: boolean;
  /** Whether to trace the request that this client is starting now, regardless of the rate limit. */
  tracesNextOf(client: string): boolean;
  onEnded(request: EndedRequest): void;
}

export interface TracerOptions {
  /** The fraction of requests without a `traceparent` that is traced. */
  readonly sampleRatio: number;
}

export interface TracerDeps {
  /** Replaces `REQUESTS_PER_SECOND_MAX` in tests. */
  readonly requestsPerSecondMax?: number;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  /** If null, no request is sampled. */
  readonly exportSpans: ExportSpans | null;
  readonly watcher?: RequestWatcher | undefined;
}

export function createTracer(options: TracerOptions, deps: TracerDeps): Tracer {
  return new SamplingTracer(options, deps);
}

/** State shared by one request's spans on this node. */
interface Request {
  readonly tracer: SamplingTracer;
  readonly traceId: string;
  readonly isExported: boolean;
  readonly client: string | null;
  readonly isTraced: boolean;
  spanCount: number;
  key: Uint8Array | null;
  stages: string;
}

type NewRequest = Pick<Request, 'traceId' | 'isExported' | 'client' | 'isTraced'>;

class SamplingTracer implements Tracer {
  readonly dropped: Counter;
  private readonly exported: Counter;
  private readonly limited: Counter;
  private node: SpanAttributes = {};
  /** The number of requests to skip before the next one is sampled. */
  private skipCount: number;
  /** The ratio that `skipCount` was drawn for. */
  private drawnRatio = 0;
  private tokens: number;
  private tokensAtMs: MonoMs;
  private readonly waiting: EndedSpan[] = [];
  private isExporting = false;
  private isExportDue = false;
  private whenFlushed: (() => void) | null = null;
  private pausedUntilMs = -Infinity;
  /** By the warning's text. */
  private readonly warnedAtMs = new Map<string, number>();

  constructor(
    private readonly options: TracerOptions,
    readonly deps: TracerDeps,
  ) {
    const { metrics, clock } = deps;
    this.exported = metrics.counter('trace_spans_total', SPANS_HELP, { outcome: 'exported' });
    this.dropped = metrics.counter('trace_spans_total', SPANS_HELP, { outcome: 'dropped' });
    this.limited = metrics.counter(
      'trace_requests_limited_total',
      'Sampled requests that were not traced because of the limit on traced requests per second',
    );
    this.skipCount = this.drawSkipCount();
    this.tokens = deps.requestsPerSecondMax ?? REQUESTS_PER_SECOND_MAX;
    this.tokensAtMs = clock.monoMs();
  }

  beginRequest(
    protocol: string,
    operation: string,
    traceParent: string,
    client = '',
    correlationId?: string,
  ): Span | null {
    const { exportSpans, watcher } = this.deps;
    const isLogged = watcher?.logsRequests === true;
    const isTraced = watcher?.tracesNextOf(client) === true;
    if (exportSpans === null && !isLogged && !isTraced) return null;
    const parent = parseTraceParent(traceParent);
    const isSampled = exportSpans !== null && (parent?.isSampled ?? this.isNextSampled());
    const isWithinLimit = (isSampled || isLogged) && this.takeToken();
    if (!isWithinLimit && !isTraced) return null;
    const attributes = {
      'db.system.name': 'quorate',
      'db.operation.name': operation,
      'quorate.protocol': protocol,
    };
    const traceId = parent?.traceId ?? correlationId ?? this.drawId() + this.drawId();
    const request = { traceId, isExported: isSampled && isWithinLimit, client, isTraced };
    return this.begin(request, parent?.spanId ?? '', operation, attributes);
  }

  beginForwarded(traceParent: string, attributes: SpanAttributes): Span | null {
    const parent = parseTraceParent(traceParent);
    if (parent === null) return null;
    const isExported = parent.isSampled && this.deps.exportSpans !== null;
    if (!isExported && this.deps.watcher?.logsRequests !== true) return null;
    const request = { traceId: parent.traceId, isExported, client: null, isTraced: false };
    return this.begin(request, parent.spanId, 'forwarded', attributes);
  }

  describeNode(attributes: SpanAttributes): void {
    this.node = { ...this.node, ...attributes };
  }

  private begin(begun: NewRequest, parentId: string, name: string, attributes: SpanAttributes): Span {
    const request = { ...begun, tracer: this, spanCount: 1, key: null, stages: '' };
    return new OpenSpan(request, parentId, name, 'server', attributes);
  }

  // Sampling.

  private isNextSampled(): boolean {
    if (this.drawnRatio !== this.options.sampleRatio) this.skipCount = this.drawSkipCount();
    if (this.skipCount-- > 0) return false;
    this.skipCount = this.drawSkipCount();
    return true;
  }

  /**
   * Picks how many requests to skip. One random number from the geometric distribution is equivalent to a separate
   * random decision for each request.
   */
  private drawSkipCount(): number {
    const { sampleRatio } = this.options;
    this.drawnRatio = sampleRatio;
    if (sampleRatio === 0) return Infinity;
    return Math.floor(Math.log((this.deps.entropy.u32() + 1) / 2 ** 32) / Math.log1p(-sampleRatio));
  }

  private takeToken(): boolean {
    const perSecond = this.deps.requestsPerSecondMax ?? REQUESTS_PER_SECOND_MAX;
    const nowMs = this.deps.clock.monoMs();
    this.tokens = Math.min(perSecond, this.tokens + ((nowMs - this.tokensAtMs) * perSecond) / 1000);
    this.tokensAtMs = nowMs;
    if (this.tokens < 1) {
      this.limited.inc();
      return false;
    }
    this.tokens--;
    return true;
  }

  /** Returns 8 random bytes in hex, which are never all zero. */
  drawId(): string {
    const { entropy } = this.deps;
    return entropy.u32().toString(16).padStart(8, '0') + (entropy.u32() || 1).toString(16).padStart(8, '0');
  }

  // Export.

  onEnded(request: Request, span: EndedSpan): void {
    const { client, key, stages, isTraced } = request;
    if (span.kind === 'server')
      this.deps.watcher?.onEnded({ span, client, key, stages: stages.trimEnd(), isTraced });
    else if (stages.length < STAGES_CHARACTERS_MAX) request.stages += `${stageOf(span)} `;
    if (!request.isExported) return;
    if (this.waiting.length >= WAITING_SPANS_MAX) return this.dropped.inc();
    this.waiting.push(span);
    this.exportLater();
  }

  flush(done: () => void): void {
    const finish = (): void => {
      this.whenFlushed = null;
      cancel();
      done();
    };
    const cancel = this.deps.timers.after(FLUSH_MS_MAX, finish);
    this.whenFlushed = finish;
    this.exportNow();
  }

  private exportLater(): void {
    if (this.isExportDue) return;
    this.isExportDue = true;
    this.deps.timers.after(EXPORT_DELAY_MS, () => {
      this.isExportDue = false;
      this.exportNow();
    });
  }

  private exportNow(): void {
    if (this.isExporting) return;
    if (this.waiting.length === 0) return this.whenFlushed?.();
    const { clock } = this.deps;
    if (clock.monoMs() < this.pausedUntilMs && this.whenFlushed === null) return this.exportLater();
    const spans = this.waiting.splice(0, EXPORTED_SPANS_MAX);
    this.isExporting = true;
    this.deps.exportSpans?.(spans, this.node, (problem) => {
      this.isExporting = false;
      const { droppedCount = 0, pauseMs = 0 } = problem ?? {};
      this.exported.inc(spans.length - droppedCount);
      this.dropped.inc(droppedCount);
      this.pausedUntilMs = clock.monoMs() + pauseMs;
      if (problem !== null) this.warn(problem);
      const continues =
        this.whenFlushed !== null ||
        (droppedCount < spans.length && this.waiting.length >= EXPORTED_SPANS_MAX);
      if (continues) this.exportNow();
      else if (this.waiting.length > 0) this.exportLater();
    });
  }

  private warn({ text, droppedCount }: ExportProblem): void {
    const warning =
      droppedCount > 0
        ? 'spans were lost; check tracing.endpoint and the collector'
        : 'the trace collector sent a warning';
    const nowMs = this.deps.clock.monoMs();
    if (nowMs - (this.warnedAtMs.get(warning) ?? -Infinity) < WARN_EVERY_MS) return;
    this.warnedAtMs.set(warning, nowMs);
    this.deps.logger.warn(warning, { problem: text });
  }
}

class OpenSpan implements Span {
  private readonly spanId: string;
  private isOver = false;

  constructor(
    private readonly request: Request,
    private readonly parentId: string,
    private readonly name: string,
    private readonly kind: EndedSpan['kind'],
    private readonly attributes: SpanAttributes,
    private readonly startMs = request.tracer.deps.clock.monoMs(),
  ) {
    this.spanId = request.tracer.drawId();
  }

  get traceParent(): string {
    return `00-${this.request.traceId}-${this.spanId}-${this.request.isExported ? '01' : '00'}`;
  }

  setKey(bytes: Uint8Array, start = 0, end = bytes.length): void {
    if (end > start) this.request.key ??= copyBytes(bytes, start, Math.min(end, start + KEY_BYTES_MAX));
  }

  child(
    name: string,
    attributes: SpanAttributes = {},
    kind: EndedSpan['kind'] = 'internal',
    startMs?: MonoMs,
  ): OpenSpan | null {
    const { request } = this;
    if (request.spanCount++ < SPANS_OF_REQUEST_MAX)
      return new OpenSpan(request, this.spanId, name, kind, attributes, startMs);
    if (request.isExported) request.tracer.dropped.inc();
    return null;
  }

  record(name: string, startMs: MonoMs, endMs: MonoMs, attributes?: SpanAttributes): void {
    this.child(name, attributes, 'internal', startMs)?.end(null, endMs);
  }

  end(error: string | null = null, endMs = this.request.tracer.deps.clock.monoMs()): void {
    if (this.isOver) return;
    this.isOver = true;
    const { request, spanId, parentId, name, kind, startMs, attributes } = this;
    request.tracer.onEnded(request, {
      traceId: request.traceId,
      spanId,
      parentId,
      name,
      kind,
      startMs,
      endMs,
      attributes,
      error,
    });
  }

  endWithReply(error: string | null): void {
    const reply = this.child('reply');
    this.request.tracer.deps.timers.soon(() => {
      reply?.end();
      this.end(error);
    });
  }
}

function stageOf({ name, attributes, startMs, endMs, error }: EndedSpan): string {
  const peer = attributes['quorate.peer.node'];
  const what = name.replaceAll(' ', '-') + (peer === undefined ? '' : `@${peer}`);
  return `${what}=${(endMs - startMs).toFixed(2)}ms${error === null ? '' : `!${error}`}`;
}

/**
 * Promise wrappers for the node's handlers. On failure, they all reject with a `QuorateError`. Each handler is called
 * from `timers.soon`, outside any promise. So if a handler throws because of a broken invariant, the node crashes, as
 * it does for other protocols. A promise would catch the exception and make it look like an ordinary failed request.
 */
import type { Action } from '../../access/index.js';
import { copyBytes, EMPTY_BYTES, QuorateError, reasonFromNumber } from '../../base/index.js';
import {
  decodeMapMessage,
  OperationKind,
  PipelineRequestWriter,
  PipelineResponseReader,
  type MapMessage,
} from '../../codec/cache/index.js';
import type {
  CacheFailure,
  ControlHandler,
  ControlMethod,
  ControlMethods,
  MessageStream,
  MessageStreamHandler,
  Timers,
  WriteListener,
} from '../../ports/index.js';
import type { ApiSession } from './deps.js';
import type { RouteCall } from './route.js';

export type Caller = Pick<RouteCall, 'deps' | 'session' | 'request'> & Partial<Pick<RouteCall, 'span'>>;

/** Throws unless the user has the permission and is within quota. */
export function demand(session: ApiSession, action: Action): void {
  const failure = session.check(action);
  if (failure !== null) throw new QuorateError(failure.code, failure.message);
}

export function callControl<M extends ControlMethod>(
  timers: Timers,
  control: ControlHandler,
  method: M,
  request: ControlMethods[M]['request'],
): Promise<ControlMethods[M]['response']> {
  return new Promise((resolve, reject) =>
    timers.soon(() =>
      control(method, request, (failure, response) => {
        if (failure === null && response !== null) resolve(response);
        else
          reject(new QuorateError(failure?.code ?? 'INTERNAL', failure?.message ?? `${method}: no response`));
      }),
    ),
  );
}

export function shardMap({ deps, session }: Caller): Promise<MapMessage> {
  return new Promise((resolve, reject) =>
    deps.timers.soon(() =>
      session.cache.unary('GetShardMap', EMPTY_BYTES, Infinity, (failure, bytes) => {
        if (failure === null) resolve(decodeMapMessage(bytes ?? EMPTY_BYTES));
        else reject(new QuorateError(failure.code, failure.message));
      }),
    ),
  );
}

export interface StreamListener {
  /** Returns false to pause messages until `resume` is called. Only the result of a blocking pop has `onWritten`. */
  onMessage(bytes: Uint8Array, onWritten?: WriteListener): boolean;
  /** Called when the node ends the stream. */
  onEnd(failure: CacheFailure | null): void;
}

export type StreamMethod = 'pipeline' | 'watch' | 'watchShardMap';

/** An in-process client of one of the Cache service's streams. `message` is its first request. */
export class CacheStream {
  private handler: MessageStreamHandler | null = null;
  private isClosed = false;
  private readonly timers: Timers;

  constructor(
    { deps, session, request, span = null }: Caller,
    method: StreamMethod,
    message: Uint8Array | null,
    listener: StreamListener,
  ) {
    this.timers = deps.timers;
    this.timers.soon(() => {
      const stream: MessageStream = {
        remoteAddress: request.caller.address,
        span,
        correlationId: session.correlationId,
        write: (bytes, onWritten) => {
          if (this.isClosed) onWritten?.(false);
          return !this.isClosed && listener.onMessage(bytes, onWritten);
        },
        bufferedBytes: () => 0,
        pause: () => undefined,
        resume: () => undefined,
        end: (failure) => {
          if (!this.isClosed) listener.onEnd(failure);
          this.close();
        },
      };
      if (method === 'watchShardMap') this.handler = session.cache[method](message ?? EMPTY_BYTES, stream);
      else {
        this.handler = session.cache[method](stream);
        if (message !== null) this.handler.onMessage(message);
      }
    });
  }

  send(message: Uint8Array): void {
    this.timers.soon(() => void (this.isClosed || this.handler?.onMessage(message)));
  }

  resume(): void {
    this.timers.soon(() => void (this.isClosed || this.handler?.onDrain()));
  }

  close(): void {
    if (!this.isClosed) this.timers.soon(() => this.handler?.onClose());
    this.isClosed = true;
  }
}

/** One operation's result, with the fields of `OperationResult` in cache.proto. */
export interface OperationResult extends Pick<
  PipelineResponseReader,
  'found' | 'applied' | 'version' | 'number' | 'ttlMs'
> {
  readonly error: QuorateError | null;
  readonly value: Uint8Array;
  /** Set if a blocking call has popped elements. It must be told whether the HTTP response was written. */
  readonly onWritten?: WriteListener | undefined;
}

const CALL_ID = 1;

/** Runs an encoded `CallOperation`. If it blocks, the wait ends when the client disconnects. Rejects if it fails. */
export async function runCall(caller: Caller, operation: Uint8Array): Promise<OperationResult> {
  const writer = new PipelineRequestWriter();
  writer.begin({});
  writer.ofShard(CALL_ID, EMPTY_BYTES, OperationKind.call, operation);
  const results = await runOperations(caller, writer, (stream) =>
    caller.request.onAbandoned(() => {
      writer.begin({ cancelId: CALL_ID });
      stream.send(writer.finish());
    }),
  );
  const result = results[CALL_ID] as OperationResult;
  if (result.error !== null) throw result.error;
  return result;
}

/**
 * Runs the writer's operations, and returns their results by ID. Once the values total `limits.outputBytesMax`, further
 * reads fail with `TOO_LARGE`.
 */
export function runOperations(
  caller: Caller,
  writer: PipelineRequestWriter,
  onOpened?: (stream: CacheStream) => void,
): Promise<OperationResult[]> {
  const results: OperationResult[] = [];
  let missing = writer.count;
  let bytesLeft = caller.deps.limits.outputBytesMax;
  const resultOf = (reader: PipelineResponseReader): OperationResult => {
    const { found, applied, version, number, ttlMs, bytes, valueStart, valueEnd, errorReason } = reader;
    const result = { found, applied, version, number, ttlMs, value: EMPTY_BYTES };
    if (errorReason !== 0)
      return { ...result, error: new QuorateError(reasonFromNumber(errorReason), reader.error.message) };
    if (applied) caller.request.caller.output?.keep(0);
    else if (valueEnd > valueStart && valueEnd - valueStart > bytesLeft) {
      const message = 'the values are larger than limits.outputBytesMax allows: request fewer keys';
      return { ...result, error: new QuorateError('TOO_LARGE', message) };
    }
    bytesLeft -= valueEnd - valueStart;
    return { ...result, error: null, value: copyBytes(bytes, valueStart, valueEnd) };
  };
  if (missing === 0) return Promise.resolve(results);
  return new Promise((resolve, reject) => {
    const stream = new CacheStream(caller, 'pipeline', writer.finish(), {
      onMessage(bytes, onWritten) {
        const reader = new PipelineResponseReader().reset(bytes);
        for (; reader.nextResult(); missing--) results[reader.id] = { ...resultOf(reader), onWritten };
        if (missing > 0) return true;
        stream.close();
        resolve(results);
        return true;
      },
      onEnd(failure) {
        // Operations that have results may have taken effect, so the request as a whole can't be reported as rejected.
        const code = results.length > 0 || failure === null ? 'OUTCOME_UNKNOWN' : failure.code;
        reject(new QuorateError(code, failure?.message ?? 'the node is shutting down'));
      },
    });
    onOpened?.(stream);
  });
}

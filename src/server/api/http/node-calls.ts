/**
 * Promise wrappers for the node's handlers. On failure, they all reject with a `QuorateError`. Each handler is called
 * from `timers.soon`, outside any promise. So if a handler throws because of a broken invariant, the node crashes, as
 * it does for other protocols. A promise would catch the exception and make it look like an ordinary failed request.
 */
import type { Action } from '../../access/index.js';
import {
  BUFFERS,
  copyBytes,
  EMPTY_BYTES,
  QuorateError,
  reasonFromNumber,
  type HeldBytes,
} from '../../../foundation/base/index.js';
import {
  decodeMapMessage,
  OperationKind,
  PipelineRequestWriter,
  PipelineResponseReader,
  type MapMessage,
} from '../../../foundation/cache-codec/index.js';
import type {
  ControlHandler,
  ControlMethod,
  ControlMethods,
  Timers,
  WriteListener,
} from '../../../foundation/ports/index.js';
import type { ApiSession } from './deps.js';
import { keepStream, takeStream } from './kept-streams.js';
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

/** One operation's result, with the fields of `OperationResult` in cache.proto. */
export interface OperationResult extends Pick<
  PipelineResponseReader,
  'found' | 'applied' | 'version' | 'number' | 'ttlMs'
> {
  readonly error: QuorateError | null;
  readonly value: Uint8Array;
}

const CALL_ID = 1;

/** A whole `Reply`, or a part of one. */
export interface CallPart {
  readonly value: Uint8Array;
  readonly isWhole: boolean;
  /** Set in the last part of a pop's reply. It must be told whether the HTTP response was written. */
  readonly onWritten: WriteListener | undefined;
}

/**
 * Runs an encoded `CallOperation`, and yields its reply. The next part is fetched only when it is asked for. If the call
 * blocks, the wait ends when the client disconnects. Throws a `QuorateError` if the call fails.
 */
export async function* runCall(caller: Caller, operation: Uint8Array): AsyncGenerator<CallPart, void> {
  const writer = new PipelineRequestWriter();
  writer.begin({});
  writer.ofShard(CALL_ID, EMPTY_BYTES, OperationKind.call, operation);
  const arrived: ((CallPart & { readonly more: boolean }) | QuorateError)[] = [];
  let wake = (): void => undefined;
  let isKept = false;
  const stream = takeStream(caller, writer.finish(), {
    onMessage(bytes, onWritten) {
      for (const reader = new PipelineResponseReader().reset(bytes); reader.nextResult();) {
        const { errorReason, applied, part, more, valueStart, valueEnd } = reader;
        if (applied) caller.request.caller.output?.keep(0);
        // A pop's stream stays with its request until the response has been written.
        isKept = errorReason === 0 && part === 0 && !more && onWritten === undefined;
        if (errorReason !== 0)
          arrived.push(new QuorateError(reasonFromNumber(errorReason), reader.error.message));
        else if (part > 0 || !more)
          arrived.push({ value: bytes.subarray(valueStart, valueEnd), isWhole: part === 0, more, onWritten });
      }
      wake();
      if (isKept) keepStream(caller, stream);
      return isKept || arrived.length === 0;
    },
    onEnd(failure) {
      arrived.push(
        new QuorateError(failure?.code ?? 'OUTCOME_UNKNOWN', failure?.message ?? 'the node is shutting down'),
      );
      wake();
    },
  });
  const close = (): void => void (isKept || stream.close());
  caller.request.onAbandoned(() => {
    if (isKept) return;
    writer.begin({ cancelId: CALL_ID });
    stream.send(writer.finish());
  });
  try {
    for (;;) {
      while (arrived.length === 0) await new Promise<void>((resolve) => (wake = resolve));
      const next = arrived.shift() as (typeof arrived)[number];
      if (next instanceof QuorateError) throw next;
      if (next.more && arrived.length === 0) stream.resume();
      else if (!next.more) close();
      yield next;
      if (!next.more) return;
    }
  } finally {
    close();
    for (const unread of arrived) if (!(unread instanceof QuorateError)) unread.onWritten?.(false);
  }
}

/**
 * Runs the writer's operations, and returns their results by ID. Once the values total `limits.outputBytesMax`, further
 * reads fail with `TOO_LARGE`. The values are copies, unless they are added to `held`.
 */
export function runOperations(
  caller: Caller,
  writer: PipelineRequestWriter,
  held?: HeldBytes,
): Promise<OperationResult[]> {
  const results: OperationResult[] = [];
  let missing = writer.count;
  let bytesLeft = caller.deps.limits.outputBytesMax;
  const resultOf = (reader: PipelineResponseReader): OperationResult => {
    const { found, applied, version, number, ttlMs, bytes, valueStart, valueEnd, errorReason } = reader;
    const result = (value: Uint8Array, error: QuorateError | null): OperationResult => ({
      found,
      applied,
      version,
      number,
      ttlMs,
      value,
      error,
    });
    if (errorReason !== 0)
      return result(EMPTY_BYTES, new QuorateError(reasonFromNumber(errorReason), reader.error.message));
    if (applied) caller.request.caller.output?.keep(0);
    else if (valueEnd > valueStart && valueEnd - valueStart > bytesLeft) {
      const message = 'the values are larger than limits.outputBytesMax allows: request fewer keys';
      return result(EMPTY_BYTES, new QuorateError('TOO_LARGE', message));
    }
    bytesLeft -= valueEnd - valueStart;
    const value = held?.add(bytes.subarray(valueStart, valueEnd)) ?? copyBytes(bytes, valueStart, valueEnd);
    return result(value, null);
  };
  if (missing === 0) return Promise.resolve(results);
  return new Promise((resolve, reject) => {
    const stream = takeStream(caller, writer.finish(), {
      pool: BUFFERS,
      onMessage(bytes) {
        const reader = new PipelineResponseReader().reset(bytes);
        for (; reader.nextResult(); missing--) results[reader.id] = resultOf(reader);
        if (missing > 0) return true;
        keepStream(caller, stream);
        resolve(results);
        return true;
      },
      onEnd(failure) {
        // Operations that have results may have taken effect, so the request as a whole can't be reported as rejected.
        const code = results.length > 0 || failure === null ? 'OUTCOME_UNKNOWN' : failure.code;
        reject(new QuorateError(code, failure?.message ?? 'the node is shutting down'));
      },
    });
  });
}

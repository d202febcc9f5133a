/**
 * Jobs: requests of the HTTP API that run an operation, such as a backup (docs/decisions/0069-data-over-http.md). A
 * job reaches only the cluster, with the caller's rights, and the two bodies of its request. data-jobs.ts has the jobs
 * themselves.
 */
import type { Act } from '../../access/index.js';
import { EMPTY_BYTES, QuorateError } from '../../base/index.js';
import type {
  ClientStream,
  ClientStreamHandler,
  ClientTransport,
  ControlClient,
  ControlFailure,
  ControlHandler,
  HttpResponse,
  HttpStream,
  Logger,
} from '../../ports/index.js';
import type { HttpApiDeps } from './deps.js';
import { CacheStream, demand, type Caller, type StreamMethod } from './node-calls.js';
import { jsonResponse } from './responses.js';

export interface JobKind {
  readonly name: string;
  /** These are checked first, so that only such users can occupy the node. Each call of the job is checked, too. */
  readonly rights: readonly Act[];
  readonly movesData: boolean;
  /** Null: the response is JSON. */
  readonly file: DownloadedFile | null;
}

export class JobRunner {
  /** By user, so that no user can block the job of another. */
  private readonly running = new Map<string, { readonly name: string; readonly sinceMs: number }>();

  /** Resolves to null if the work has answered with a download. */
  async run(
    caller: Caller,
    kind: JobKind,
    work: (job: HttpJob) => Promise<object | void>,
  ): Promise<HttpResponse | null> {
    const { deps, session } = caller;
    const { name, movesData } = kind;
    for (const act of kind.rights) demand(session, act);
    if (deps.loadJobAdapters === undefined)
      throw new QuorateError(
        'REFUSED',
        'a node inside an application runs no such job: use the command line',
      );
    requireMember(deps);
    const sinceMs = deps.clock.monoMs();
    const { principal, client } = session.login;
    if (movesData) this.occupy(principal.name, name, sinceMs);
    const logger = deps.logger.child({
      component: 'backup',
      correlationId: session.correlationId,
      job: name,
    });
    logger.info('a job begins', { user: principal.name, client: client.address });
    const job = new HttpJob(caller, logger, kind.file);
    const tookMs = (): number => Math.round(deps.clock.monoMs() - sinceMs);
    try {
      const result = await work(job);
      logger.info('a job is done', { tookMs: tookMs() });
      job.stream?.end();
      return job.stream === null ? jsonResponse(result) : null;
    } catch (error) {
      job.stream?.abort();
      if (!QuorateError.is(error)) throw error;
      logger.warn('a job has failed', { reason: error.code, why: error.message, tookMs: tookMs() });
      throw error;
    } finally {
      job.close();
      if (movesData) this.running.delete(principal.name);
    }
  }

  private occupy(user: string, name: string, nowMs: number): void {
    const other = this.running.get(user);
    if (other !== undefined) {
      const seconds = Math.round((nowMs - other.sinceMs) / 1000);
      throw new QuorateError(
        'REFUSED',
        `this node runs one upload or download at a time for user ${user}, and its ${other.name} began ${seconds} s ago`,
        { next: 'wait until that has ended, or ask another node' },
      );
    }
    this.running.set(user, { name, sinceMs: nowMs });
  }
}

/** A client gets this long to read one piece. */
export const STALL_MS_MAX = 60_000;
const ABANDONED_SLEEP_MS = 10;
const PIECE_BYTES = 64 * 1024;
const ABANDONED: ControlFailure = { code: 'REFUSED', message: 'the client has left, or is too slow' };

export interface DownloadedFile {
  readonly contentType: string;
  /** What a browser calls it. */
  readonly name: string;
}

/**
 * Connects a job with its request and with the cluster.
 *
 * Invariants: at most one piece of each body is in memory. Once the client has left, nothing new begins, so the job ends with the calls
 * that are under way.
 */
export class HttpJob {
  /** The gRPC address of this node. Like every address in a job, it only names a member, and is never connected to. */
  readonly endpoint: string;
  readonly transport: ClientTransport;
  /** The size that the request has announced for its body; 0 if it has not. */
  readonly uploadBytes: number;
  /** Null until the first byte of a download: up to then a failure is an ordinary response. */
  stream: HttpStream | null = null;
  private isAbandoned = false;
  private readonly listeners: (() => void)[] = [];
  private readonly sleepers = new Set<() => void>();
  private onDrain = (): void => undefined;

  constructor(
    readonly caller: Caller,
    private readonly logger: Logger,
    private readonly file: DownloadedFile | null,
  ) {
    const { deps, request } = caller;
    this.endpoint = deps.grpcAddress();
    this.transport = localTransport(caller);

    this.uploadBytes = Number(request.header('content-length'));
    request.onAbandoned(() => this.abandon());
  }

  readonly control: ControlClient = {
    call: (address, method, request, deadlineMs, done) => {
      const { timers } = this.caller.deps;
      let isOver = false;
      const finish: typeof done = (failure, response) => {
        if (isOver) return;
        isOver = true;
        cancel();
        done(failure, response);
      };
      const cancel = timers.after(deadlineMs, () =>
        finish(
          { code: 'OUTCOME_UNKNOWN', message: `${address} did not answer in time`, isTimeout: true },
          null,
        ),
      );
      const isRelease =
        (method === 'backupRead' && 'release' in request && request.release === true) ||
        (method === 'backupKeep' &&
          'logs' in request &&
          Array.isArray(request.logs) &&
          request.logs.length === 0);
      timers.soon(() => this.handlerAt(address, isRelease)(method, request, finish));
    },
  };

  /** The job's own checkpoint and logs are released in the name of the node, since the login has ended with the client's connection. */
  private handlerAt(address: string, isRelease: boolean): ControlHandler {
    const { deps, session } = this.caller;
    const node = address === this.endpoint ? deps.nodeId() : deps.memberAt(address);
    if (node === 0)
      return refusing({ code: 'UNAVAILABLE', message: `${address} is no node of this cluster` });
    if (isRelease) return deps.controlAt(node);
    return this.isAbandoned ? refusing(ABANDONED) : session.control(node === deps.nodeId() ? 0 : node);
  }

  /** The body of the request. It can be read once. */
  async *upload(): AsyncIterable<Uint8Array> {
    const { request } = this.caller;
    for (;;) {
      const piece = await new Promise<Uint8Array | null>((resolve) =>
        request.readPiece(PIECE_BYTES, resolve),
      );
      if (piece === null) this.abandon();
      this.throwIfAbandoned();
      if (piece === null || piece.length === 0) return;
      yield piece;
    }
  }

  /** Adds to the response, as slowly as the client reads. The bytes must not change afterwards. */
  async download(bytes: Uint8Array): Promise<void> {
    for (let at = 0; at < bytes.length; at += PIECE_BYTES) {
      this.throwIfAbandoned();
      this.stream ??= this.openStream();
      if (!this.stream.write(bytes.subarray(at, at + PIECE_BYTES))) await this.untilDrained();
    }
    this.throwIfAbandoned();
  }

  private openStream(): HttpStream {
    const { contentType = '', name = '' } = this.file ?? {};
    const handler = { onDrain: () => this.onDrain(), onClose: () => undefined };
    const headers = { 'content-disposition': `attachment; filename="${name}"` };
    return this.caller.request.openStream(contentType, handler, headers);
  }

  private async untilDrained(): Promise<void> {
    const cancel = this.caller.deps.timers.after(STALL_MS_MAX, () => this.abandon());
    await new Promise<void>((resolve) => (this.onDrain = resolve));
    cancel();
  }

  note(line: string): void {
    this.logger.info('a job goes on', { note: line });
  }

  /** Once the client has left, a pause only keeps a loop from spinning. */
  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const wake = (): void => {
        this.sleepers.delete(wake);
        cancel();
        resolve();
      };
      const cancel = this.caller.deps.timers.after(
        this.isAbandoned ? Math.min(ms, ABANDONED_SLEEP_MS) : ms,
        wake,
      );
      this.sleepers.add(wake);
    });
  }

  /** Frees the job's streams and timers. */
  close(): void {
    this.transport.close();
    for (const wake of this.sleepers) wake();
  }

  throwIfAbandoned(): void {
    if (this.isAbandoned) throw new QuorateError(ABANDONED.code, ABANDONED.message);
  }

  onAbandoned(listener: () => void): void {
    if (this.isAbandoned) listener();
    else this.listeners.push(listener);
  }

  private abandon(): void {
    this.isAbandoned = true;
    this.onDrain();
    for (const listener of [...this.listeners.splice(0), ...this.sleepers]) listener();
  }
}

export function requireMember(deps: HttpApiDeps): void {
  if (deps.nodeId() === 0)
    throw new QuorateError('NOT_INITIALISED', 'this node is no member of a cluster yet');
}

function refusing(failure: ControlFailure): ControlHandler {
  return (_method, _request, reply) => reply(failure, null);
}

/**
 * The SDK's connections for a job. Every address leads to this node, which serves every key, with the caller's login.
 * No flow control is needed, because a job waits for the answer to each batch.
 */
function localTransport(caller: Caller): ClientTransport {
  const streams = new Set<CacheStream>();
  const open = (method: StreamMethod, handler: ClientStreamHandler): ClientStream => {
    caller.deps.timers.soon(() => void (streams.has(stream) && handler.onOpen()));
    const stream = new CacheStream(caller, method, method === 'watchShardMap' ? EMPTY_BYTES : null, {
      onMessage(bytes) {
        handler.onMessage(bytes);
        return true;
      },
      onEnd(failure) {
        streams.delete(stream);
        handler.onEnd(failure ?? { code: 'UNAVAILABLE', message: 'the node has ended the stream' });
      },
    });
    streams.add(stream);
    return {
      write(bytes) {
        stream.send(bytes);
        return true;
      },
      close() {
        streams.delete(stream);
        stream.close();
      },
    };
  };
  return {
    openPipeline: (_address, handler) => open('pipeline', handler),
    openWatch: (_address, handler) => open('watch', handler),
    watchShardMap: (_address, handler) => open('watchShardMap', handler),
    close() {
      for (const stream of streams) stream.close();
      streams.clear();
    },
  };
}

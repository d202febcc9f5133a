/**
 * A job is an HTTP request that runs a long operation, such as a backup (docs/decisions/0069-data-over-http.md). It can
 * access nothing but the cluster and its own request and response bodies, and it runs with the caller's permissions.
 * The jobs themselves are in data-jobs.ts.
 */
import type { Action } from '../../access/index.js';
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
  /**
   * The permissions that are checked before the job starts, so that an unauthorized user can't tie up the node. Each of
   * the job's calls is checked as well.
   */
  readonly permissions: readonly Action[];
  readonly movesData: boolean;
  /** The file that the job sends as a download, or null if its response is JSON. */
  readonly file: DownloadedFile | null;
}

export class JobRunner {
  /**
   * The running jobs that upload or download data. They are keyed by user, so that one user can't block another user's
   * job.
   */
  private readonly running = new Map<string, { readonly name: string; readonly sinceMs: number }>();

  /** Runs a job. Resolves to its JSON response, or to null if the job responded with a download. */
  async run(
    caller: Caller,
    kind: JobKind,
    work: (job: HttpJob) => Promise<object | void>,
  ): Promise<HttpResponse | null> {
    const { deps, session } = caller;
    const { name, movesData } = kind;
    for (const action of kind.permissions) demand(session, action);
    if (deps.loadJobAdapters === undefined)
      throw new QuorateError('REJECTED', 'an embedded node cannot run this job: use the CLI');
    requireMember(deps);
    const sinceMs = deps.clock.monoMs();
    const { principal, client } = session.login;
    if (movesData) this.occupy(principal.name, name, sinceMs);
    const logger = deps.logger.child({
      component: 'backup',
      correlationId: session.correlationId,
      job: name,
    });
    logger.info('job started', { user: principal.name, client: client.address });
    const job = new HttpJob(caller, logger, kind.file);
    const tookMs = (): number => Math.round(deps.clock.monoMs() - sinceMs);
    try {
      const result = await work(job);
      logger.info('job finished', { tookMs: tookMs() });
      job.stream?.end();
      return job.stream === null ? jsonResponse(result) : null;
    } catch (error) {
      job.stream?.abort();
      if (!QuorateError.is(error)) throw error;
      logger.warn('job failed', { reason: error.code, why: error.message, tookMs: tookMs() });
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
        'REJECTED',
        `this node runs one upload or download at a time per user, and user ${user} started a job (${other.name}) ${seconds} s ago`,
        { next: 'wait for that job to finish, or send the request to another node' },
      );
    }
    this.running.set(user, { name, sinceMs: nowMs });
  }
}

/** How long a client may take to read one piece of a download. */
export const STALL_MS_MAX = 60_000;
const ABANDONED_SLEEP_MS = 10;
const PIECE_BYTES = 64 * 1024;
const ABANDONED: ControlFailure = { code: 'REJECTED', message: 'the client disconnected or is too slow' };

export interface DownloadedFile {
  readonly contentType: string;
  /** The file name that a browser suggests. */
  readonly name: string;
}

/**
 * Connects a job to its request and to the cluster.
 *
 * Invariants: at most one piece of each body is in memory. Once the client has disconnected, no new call starts, so the
 * job stops when its in-flight calls finish.
 */
export class HttpJob {
  /** This node's gRPC address. A job uses addresses only to identify members, and never connects to them. */
  readonly endpoint: string;
  readonly transport: ClientTransport;
  /** The request's Content-Length, or 0 if it has none. */
  readonly uploadBytes: number;
  /**
   * The download's stream, or null until its first byte is sent. Until then, a failure is returned as an ordinary error
   * response.
   */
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
          { code: 'OUTCOME_UNKNOWN', message: `${address} did not respond in time`, isTimeout: true },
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

  /**
   * Returns the handler for a control call to the node at `address`. With `isRelease`, the call releases a checkpoint
   * or Raft logs that were kept for a backup. Such a call is made as this node, because the user's login ends when the
   * client disconnects.
   */
  private handlerAt(address: string, isRelease: boolean): ControlHandler {
    const { deps, session } = this.caller;
    const node = address === this.endpoint ? deps.nodeId() : deps.memberAt(address);
    if (node === 0)
      return rejecting({ code: 'UNAVAILABLE', message: `${address} is not a node of this cluster` });
    if (isRelease) return deps.controlAt(node);
    return this.isAbandoned ? rejecting(ABANDONED) : session.control(node === deps.nodeId() ? 0 : node);
  }

  /** The request body, which can be read only once. */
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

  /** Appends to the response, at the speed at which the client reads. The bytes must not be modified afterward. */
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
    this.logger.info('job progress', { note: line });
  }

  /** Sleeps for `ms`. After the client has disconnected, it sleeps only long enough to keep a loop from spinning. */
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
    throw new QuorateError('NOT_INITIALIZED', 'this node is not a member of a cluster yet');
}

function rejecting(failure: ControlFailure): ControlHandler {
  return (_method, _request, reply) => reply(failure, null);
}

/**
 * The SDK's transport for a job. Requests for any address go to this node, which serves any key and uses the caller's
 * login. No flow control is needed, because a job waits for the response to each batch.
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
        handler.onEnd(failure ?? { code: 'UNAVAILABLE', message: 'the node closed the stream' });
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

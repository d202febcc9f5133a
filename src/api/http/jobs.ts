/** x */
import type { Act } from '../../access/index.js';
import { QuorateError } from '../../base/errors/index.js';
import { EMPTY_BYTES, QuorateError } from '../../base/index.js';
import { bytesText } from '../../operations/text.js';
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
import type { JobContext } from '../index.js';
import type { DataJobs, JobContext } from './jobs/data-jobs.js';
import { CacheStream, demand, type Caller, type StreamMethod } from './node-calls.js';
import { jsonResponse } from './responses.js';

export interface JobKind {
  readonly name: keyof DataJobs;
  /** These are checked first, so that only such users can occupy the node. Each call of the job is checked, too. */
  readonly rights: readonly Act[];
  readonly movesData: boolean;
  /** Null: the response is JSON. */
  readonly file: DownloadedFile | null;
}

export class JobRunner {
  /** By user, so that no user can block the job of another. */
  private readonly running = new Map<string, { readonly name: string; readonly sinceMs: number }>();

  /** `query` was checked against the schema of the job's route. Resolves to null if it has answered with a download. */
  async run(caller: Caller, kind: JobKind, query: object): Promise<HttpResponse | null> {
    const { deps, session } = caller;
    const { name, movesData } = kind;
    for (const act of kind.rights) demand(session, act);
    if (deps.loadDataJobs === undefined)
      throw new QuorateError(
        'REFUSED',
        'a node inside an application runs no such job: use the command line',
      );
    if (deps.nodeId() === 0)
      throw new QuorateError('NOT_INITIALISED', 'this node is no member of a cluster yet');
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
      const result = await (await deps.loadDataJobs())[name](job, query as never);
      logger.info('a job is done', { tookMs: tookMs() });
      job.stream?.end();
      return job.stream === null ? jsonResponse(result) : null;
    } catch (error) {
      job.stream?.abort();
      if (!QuorateError.is(error)) throw error;
      logger.warn('a job has failed', { reason: error.code, why: error.message, tookMs: tookMs() });
      throw error;
    } finally {
      job.transport.close();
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
class HttpJob implements JobContext {
  readonly endpoint: string;
  readonly transport: ClientTransport;
  readonly valueBytesMax: number;
  readonly uploadBytes: number;
  /** Null until the first byte of a download: up to then a failure is an ordinary response. */
  stream: HttpStream | null = null;
  private isAbandoned = false;
  private readonly listeners: (() => void)[] = [];
  private onDrain = (): void => undefined;

  constructor(
    private readonly caller: Caller,
    private readonly logger: Logger,
    private readonly file: DownloadedFile | null,
  ) {
    const { deps, request } = caller;
    this.endpoint = deps.grpcAddress();
    this.transport = localTransport(caller);
    this.valueBytesMax = deps.limits.valueBytesMax;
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
      const isRelease = method === 'backupRead' && 'release' in request && request.release === true;
      timers.soon(() => this.handlerAt(address, isRelease)(method, request, finish));
    },
  };

  /** The job's own cut is released in the name of the node, since the login has ended with the client's connection. */
  private handlerAt(address: string, isRelease: boolean): ControlHandler {
    const { deps, session } = this.caller;
    const node = address === this.endpoint ? deps.nodeId() : deps.memberAt(address);
    if (node === 0)
      return refusing({ code: 'UNAVAILABLE', message: `${address} is no node of this cluster` });
    if (isRelease) return deps.controlAt(node);
    return this.isAbandoned ? refusing(ABANDONED) : session.control(node === deps.nodeId() ? 0 : node);
  }

  hasRoomFor(bytes: number): boolean {
    return this.caller.deps.hasRoomFor(bytes);
  }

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
    for (const listener of this.listeners.splice(0)) listener();
  }
}

function refusing(failure: ControlFailure): ControlHandler {
  return (_method, _request, reply) => reply(failure, null);
}

/** It needs no flow control: a job waits for the answer to each batch. */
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

const READ_BYTES = 256 * 1024;
/** The free space is measured only now and then, and the keys of an upload need room, too. */
const ROOM_RATIO = 2;

/** A file that is gone once it is closed, or its process has ended. */
export interface ScratchFile {
  append(bytes: Uint8Array): Promise<void>;
  /** Returns fewer bytes only at the end. */
  read(offset: number, length: number): Promise<Uint8Array>;
  close(): Promise<void>;
}

/** The body of a request, stored on the node's disk so that it can be checked before it is used. */
export class Upload {
  /** What has been received. */
  bytes = 0;

  private constructor(
    private readonly job: JobContext,
    private readonly file: ScratchFile,
  ) {}

  /** The file is freed when the work has ended. `openFile` is null at a node without a disk. */
  static async during<T>(
    job: JobContext,
    openFile: (() => Promise<ScratchFile>) | null,
    work: (upload: Upload) => Promise<T>,
  ): Promise<T> {
    if (openFile === null) {
      throw new QuorateError('REFUSED', 'this node has no disk to store the upload on (--storage memory)', {
        next: 'use `quorate restore` or `quorate import`',
      });
    }
    const file = await openFile();
    try {
      return await work(new Upload(job, file));
    } finally {
      await file.close();
    }
  }

  /** Reads the whole body. Rejects with DISK_FULL. */
  async receive(): Promise<void> {
    const { job, file } = this;
    if (!job.hasRoomFor(ROOM_RATIO * job.uploadBytes)) throw noRoomFor(job.uploadBytes);
    for await (const piece of job.upload()) {
      this.bytes += piece.length;
      if (!job.hasRoomFor(this.bytes)) throw noRoomFor(this.bytes);
      await file.append(piece).catch((error: unknown) => {
        const { code } = error as NodeJS.ErrnoException;
        throw code === 'ENOSPC' || code === 'EDQUOT' ? noRoomFor(this.bytes) : error;
      });
    }
  }

  /** The pieces are small, so that the node's other work gets its turns. */
  async *read(start = 0, end = this.bytes): AsyncIterable<Uint8Array> {
    for (let at = start; at < Math.min(end, this.bytes); at += READ_BYTES) {
      this.job.throwIfAbandoned();
      yield await this.file.read(at, Math.min(READ_BYTES, end - at));
    }
  }
}

function noRoomFor(bytes: number): QuorateError {
  return new QuorateError(
    'DISK_FULL',
    `the disk of this node lacks room for twice the ${bytesText(bytes)} of the upload: nothing was changed`,
    { next: 'ask another node, or use the command line, which stores nothing at a node' },
  );
}

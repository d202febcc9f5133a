/**
 * Connects a job with its request and with the cluster.
 *
 * Invariants: at most one piece of each body is in memory. Once the client has left, nothing new begins, so the job ends with the calls
 * that are under way.
 */
import { QuorateError } from '../../../base/index.js';
import type {
  ClientTransport,
  ControlClient,
  ControlFailure,
  ControlHandler,
  HttpStream,
  Logger,
} from '../../../ports/index.js';
import type { Caller } from '../node-calls.js';
import type { JobContext } from './data-jobs.js';
import { localTransport } from './local-transport.js';

/** A client gets this long to read one piece. */
export const STALL_MS_MAX = 60_000;
const PIECE_BYTES = 64 * 1024;
const ABANDONED: ControlFailure = { code: 'REFUSED', message: 'the client has left, or is too slow' };

export interface DownloadedFile {
  readonly contentType: string;
  /** What a browser calls it. */
  readonly name: string;
}

export class HttpJob implements JobContext {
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

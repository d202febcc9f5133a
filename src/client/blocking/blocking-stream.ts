/**
 * The Pipeline stream that carries a client's blocking calls to one node. Closing it loses no popped element, because
 * the node requeues every pop that hasn't been confirmed.
 *
 * A blocked call gets no response for a long time. So while calls are pending, the stream sends probes to check that
 * the node still responds.
 */
import { EMPTY_BYTES, QuorateError, reasonFromNumber } from '../../foundation/base/index.js';
import {
  MalformedMessage,
  OperationKind,
  Order,
  PipelineRequestWriter,
  PipelineResponseReader,
  type RequestHeader,
  type SessionMessage,
} from '../../foundation/cache-codec/index.js';
import type {
  CancelTimer,
  ClientStream,
  ClientStreamHandler,
  TransportFailure,
} from '../../foundation/ports/index.js';
import type { ClientDeps } from '../client-deps.js';
import { SILENT_MS_MAX, SLOW_LINK_BYTES_PER_MS } from '../connections/link-pool.js';
import { keepReply, ReplyParts, type KeptReply } from '../connections/reply-parts.js';

/** Probes are counted instead of measuring time, so that a client whose own event loop stalls doesn't blame the node. */
const MISSED_PROBES_MAX = 2;
const PROBE_MS = SILENT_MS_MAX / MISSED_PROBES_MAX;
/** A node that has announced a large response gets one more probe for each such part of it. */
const BYTES_PER_PROBE = PROBE_MS * SLOW_LINK_BYTES_PER_MS;
/** The stream's later calls wait for a lookup. */
export const LOOKUP_MS = 1000;
const ID_MAX = 2 ** 32 - 1;

/** The encoded `Reply`, the node's error, or the reason why the stream ended. */
export type Outcome =
  | { readonly reply: KeptReply }
  | { readonly error: QuorateError }
  | { readonly lost: TransportFailure; readonly wasOpen: boolean };

/** The sequence numbers in a blocking write's own session. Looking up `claim` keeps a pop's node from requeueing it. */
export const Sequence = { call: 1, claim: 2, requeue: 3 } as const;

/** A blocking write's own session. */
export interface CallSession {
  readonly grant: SessionMessage;
  readonly firstKey: Uint8Array;
  readonly shard: number;
  /** If set, the operation only asks `shard` for the outcome of this `Sequence`, or to requeue the pop. */
  readonly lookup?: number;
}

export class BlockingStream implements ClientStreamHandler {
  isEnded = false;
  private isOpen = false;
  /** Messages wait until the node has accepted the stream, so that a stream which fails before that has run nothing. */
  private readonly unsent: Uint8Array[] = [];
  private readonly stream: ClientStream;
  private readonly writer = new PipelineRequestWriter();
  private readonly reader = new PipelineResponseReader();
  private readonly pending = new Map<number, (outcome: Outcome) => void>();
  private readonly parts = new ReplyParts();
  /** The calls that the node has reported as waiting for a long request, since `hasWaited` last asked. */
  private readonly waiting = new Set<number>();
  private lastId = 0;
  private probesLeft = MISSED_PROBES_MAX;
  private cancelProbe: CancelTimer | null = null;

  constructor(
    private readonly deps: ClientDeps,
    private readonly address: string,
    private readonly onEnded: () => void,
  ) {
    this.stream = deps.transport.openPipeline(address, this);
  }

  /** Sends an encoded `CallOperation`. `outcome` never rejects. */
  send(
    call: Uint8Array,
    traceParent: string,
    session: CallSession | null,
  ): { readonly id: number; readonly outcome: Promise<Outcome> } {
    const { writer } = this;
    const id = (this.lastId = (this.lastId % ID_MAX) + 1);
    const { clusterId, version } = this.deps.dispatcher.routes;
    const lookup = session?.lookup ?? 0;
    writer.begin({
      clusterId,
      traceParent,
      waitsForLongRequests: true,
      confirmsPops: true,
      deadlineMs: lookup === 0 ? 0 : LOOKUP_MS,
      ...(session && {
        session: session.grant.session,
        sessionGrantedMs: session.grant.grantedMs,
        mapVersion: version,
        order: Order.none,
        requeueSequence: lookup === Sequence.requeue ? Sequence.call : 0,
      }),
    });
    if (session !== null) {
      writer.inSession(lookup || Sequence.call, Sequence.call);
      writer.inShard(session.shard, lookup !== 0);
    }
    writer.ofShard(id, session?.firstKey ?? EMPTY_BYTES, OperationKind.call, call);
    this.write(writer.finish());
    return { id, outcome: this.outcomeOf(id) };
  }

  /** Whether the call has waited for a long request since the last check. */
  hasWaited(id: number): boolean {
    return this.waiting.delete(id);
  }

  isReplyArriving(id: number): boolean {
    return this.parts.isArriving(id);
  }

  /** Tells the node that a call's result has arrived. Resolves to false if the stream ends before the node responds. */
  async confirm(id: number): Promise<boolean> {
    this.sendHeader({ confirmId: id });
    return !this.isEnded && 'reply' in (await this.outcomeOf(id));
  }

  /** Ends a call, which still gets an outcome. If it has popped something, the node requeues it. */
  cancel(id: number): void {
    this.sendHeader({ cancelId: id });
  }

  /** Frees what the shard stores for a call whose result was looked up. After that, nobody can requeue its pop. */
  closeSession({ grant, shard }: CallSession): void {
    this.sendHeader({
      clusterId: this.deps.dispatcher.routes.clusterId,
      session: grant.session,
      sessionGrantedMs: grant.grantedMs,
      releaseShard: shard,
      closeSession: true,
    });
  }

  close(message: string): void {
    if (!this.isEnded) this.stream.close();
    this.onEnd({ code: 'UNAVAILABLE', message });
  }

  private sendHeader(header: Partial<RequestHeader>): void {
    if (this.isEnded) return;
    this.writer.begin(header);
    this.write(this.writer.finish());
  }

  private write(message: Uint8Array): void {
    if (this.isOpen) this.stream.write(message);
    else this.unsent.push(message);
  }

  private outcomeOf(id: number): Promise<Outcome> {
    this.cancelProbe ??= this.deps.timers.after(PROBE_MS, () => this.probe());
    return new Promise((resolve) => this.pending.set(id, resolve));
  }

  private probe(): void {
    this.cancelProbe = null;
    if (this.pending.size === 0) return;
    if (this.probesLeft-- <= 0) {
      const { book } = this.deps.dispatcher;
      book.onSilence(book.get(this.address), this.deps);
      return this.close('the node stopped responding');
    }
    // A request for a session involves no shard. A node that is cut off ends the calls instead of granting it.
    this.sendHeader({ wantSession: true, confirmsPops: true });
    this.cancelProbe = this.deps.timers.after(PROBE_MS, () => this.probe());
  }

  // Called by the transport.

  onOpen(): void {
    this.isOpen = true;
    for (const message of this.unsent.splice(0)) this.stream.write(message);
  }

  onDrain(): void {
    // The limit on blocking calls bounds what is written.
  }

  onMessage(bytes: Uint8Array): void {
    const { reader, pending } = this;
    try {
      this.probesLeft = MISSED_PROBES_MAX + Math.floor(reader.reset(bytes).nextBytes / BYTES_PER_PROBE);
      while (reader.nextResult()) {
        if (reader.waiting && pending.has(reader.id)) this.waiting.add(reader.id);
        if (reader.waiting || !this.parts.take(reader)) continue;
        const { id, errorReason, error } = reader;
        pending.get(id)?.(
          errorReason === 0
            ? { reply: keepReply(reader) }
            : { error: new QuorateError(reasonFromNumber(errorReason), error.message) },
        );
        pending.delete(id);
        this.waiting.delete(id);
      }
      this.parts.release();
    } catch (error) {
      if (!(error instanceof MalformedMessage)) throw error;
      this.close(`malformed response: ${error.message}`);
    }
  }

  onEnd(lost: TransportFailure): void {
    if (this.isEnded) return;
    this.isEnded = true;
    this.cancelProbe?.();
    for (const resolve of this.pending.values()) resolve({ lost, wasOpen: this.isOpen });
    this.pending.clear();
    this.parts.clear();
    this.onEnded();
  }
}

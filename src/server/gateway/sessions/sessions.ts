/**
 * Sessions let a shard apply a write at most once and store its reply (docs/design/sessions.md). This file
 * grants sessions. It also holds the node's own sessions, which cover the writes of clients that don't use sessions.
 */
import {
  ByteWriter,
  SequenceWindow,
  type GroupId,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import {
  appendWithSession,
  HeaderFlag,
  SESSION_LIFETIME_MS,
  SessionFieldsSlot,
  SessionKind,
  Tag,
  type SessionGrant,
} from '../../../shard/protocol/index.js';
import { encodeAcknowledge, NODE_SESSION_WINDOW } from '../../../shard/kv/index.js';
import type { SessionClock } from '../../../replication/host/index.js';
import type { Clock, Entropy, Timers } from '../../../foundation/ports/index.js';
import { ClientQueue } from '../client-queue.js';
import type { GatewayClient } from '../request.js';
import type { SessionCloser } from './session-closer.js';

const NODES = 65_536;
const RANDOM_HIGH = 32;
const TWO_32 = 4294967296;

/**
 * Grants sessions to this node's clients and to the node itself. This is stateless and involves no other node, because
 * a shard creates a session's record on its first write (shard/kv/sessions/sessions.ts).
 *
 * A session is identified by its number, which combines the node's ID with random bits, and by the millisecond when it
 * was granted. That makes every session unique.
 */
export class SessionGrants {
  constructor(
    private readonly nodeId: NodeId,
    private readonly entropy: Entropy,
    readonly clock: Pick<SessionClock, 'nowMs' | 'allows'>,
  ) {}

  grant(): Omit<SessionGrant, 'owner'> {
    const random = (this.entropy.u32() % RANDOM_HIGH) * TWO_32 + this.entropy.u32();
    const session = (this.nodeId % NODES) * (RANDOM_HIGH * TWO_32) + random;
    return { session: Math.max(1, session), grantedMs: this.clock.nowMs() };
  }
}

/** An idle session leaves less than this in its shard. */
const RELEASE_BYTES = 64 * 1024;
/**
 * How often the sessions in `NodeSessions.unacknowledged` check whether a `acknowledge` operation is due. That operation tells
 * the shard which stored replies it may drop (see `NodeSession`).
 */
const ACKNOWLEDGE_MS = 20;
/**
 * A pop, such as `LPOP`, is unacknowledged until the node tells the shard that the reply was written to the client. Until
 * then, the node sends the shard a keepalive at this interval, so that the shard doesn't redeliver the popped elements.
 * The interval is well below `REDELIVER_AFTER_MS`.
 */
const ALIVE_MS = 2_000;
/** A shard's memory overhead for each stored reply. */
const REPLY_OVERHEAD_BYTES = 64;
/** How many sessions of one shard may be left behind with waiting writes. The shard keeps a full window of replies for each. */
const HELD_UP_SESSIONS_MAX = 4;

/**
 * Submits a write that comes from the node itself, such as `acknowledge`. If the write is sent with a session, the client
 * receives either its result or a failure that means it wasn't applied. `AWAITS_OUTCOME` lists the exceptions.
 */
export type SubmitOwnWrite = (shard: GroupId, command: ByteWriter, client: GatewayClient) => void;

export interface NodeSessionsDeps {
  readonly grants: SessionGrants;
  readonly closer: SessionCloser;
  readonly clock: Pick<Clock, 'monoMs' | 'skippedMs'>;
  readonly timers: Timers;
  readonly submit: SubmitOwnWrite;
  readonly isStopped: () => boolean;
}

/**
 * The node's own sessions, one per shard. Each is replaced halfway through its lifetime, or when a few waiting writes keep
 * its window from moving. Writes in flight keep using the old session, which is closed after them.
 */
export class NodeSessions {
  private readonly current = new Map<GroupId, NodeSession>();
  /** Sessions that have, or soon may have, something to acknowledge. */
  private readonly unacknowledged = new Set<NodeSession>();
  /** Sessions that were replaced because they were held up, and may still have waiting writes. */
  private heldUp: NodeSession[] = [];
  private isTimerSet = false;

  constructor(readonly deps: NodeSessionsDeps) {}

  /** Whether any pops were delivered to their clients, but haven't been reported to their shards yet. */
  get hasPopsToAcknowledge(): boolean {
    for (const session of this.unacknowledged) if (session.hasPopsToAcknowledge) return true;
    return false;
  }

  of(shard: GroupId): NodeSession {
    const session = this.current.get(shard);
    if (session === undefined || this.ageMs >= session.renewAtMs) return this.renew(shard);
    if (!session.isHeldUp) return session;
    this.heldUp = this.heldUp.filter(({ isIdle }) => !isIdle);
    if (this.heldUp.filter((each) => each.shard === shard).length >= HELD_UP_SESSIONS_MAX) return session;
    this.heldUp.push(session);
    return this.renew(shard);
  }

  /** Replaces a session that the shard has rejected as expired. */
  onExpired(session: NodeSession): void {
    if (this.current.get(session.shard) === session) this.renew(session.shard);
  }

  /** Makes the shards drop the replies that this node has received, without waiting for its next write. */
  releaseReplies(): void {
    for (const session of this.current.values()) session.releaseReplies();
  }

  /** Drops the sessions of retired shards. */
  dropWhere(isGone: (shard: GroupId) => boolean): void {
    for (const shard of this.current.keys()) if (isGone(shard)) this.current.delete(shard);
    for (const session of this.unacknowledged) if (isGone(session.shard)) this.unacknowledged.delete(session);
  }

  /**
   * Call this before sending a write to the shard. It acknowledges delivered pops, so that the `acknowledge` operation can share
   * the write's log entry.
   */
  beforeWrite(shard: GroupId): void {
    if (this.unacknowledged.size > 0) this.current.get(shard)?.acknowledgePops();
  }

  /** Calls the session's `tick` until it returns false. */
  watch(session: NodeSession): void {
    this.unacknowledged.add(session);
    if (this.isTimerSet) return;
    this.isTimerSet = true;
    this.deps.timers.after(ACKNOWLEDGE_MS, this.tick);
  }

  private readonly tick = (): void => {
    if (this.deps.isStopped()) return;
    for (const session of this.unacknowledged) if (!session.tick()) this.unacknowledged.delete(session);
    this.isTimerSet = this.unacknowledged.size > 0;
    if (this.isTimerSet) this.deps.timers.after(ACKNOWLEDGE_MS, this.tick);
  };

  private get ageMs(): MonoMs {
    const { clock } = this.deps;
    return clock.monoMs() + (clock.skippedMs ?? 0);
  }

  private renew(shard: GroupId): NodeSession {
    const session = new NodeSession(this, shard, this.ageMs + SESSION_LIFETIME_MS / 2);
    this.current.get(shard)?.closeWhenIdle();
    this.current.set(shard, session);
    return session;
  }
}

/**
 * This node's session in one shard. Each write also reports which stored replies the shard may drop. If no further
 * write is sent, a `acknowledge` operation reports that instead. `acknowledge` also lists the pops whose replies have been
 * written to their clients, so that the shard doesn't redeliver them.
 */
export class NodeSession implements GatewayClient {
  /** The gateway's count of this client's pending commands. They are `acknowledge` operations, at most one at a time. */
  readonly queue = new ClientQueue();
  private readonly fields = new SessionFieldsSlot();
  private readonly sequences = new SequenceWindow(NODE_SESSION_WINDOW);
  private lastSequence = 0;
  /** `lastSequence` at the last call to `releaseReplies`. */
  private releasedSequence = 0;
  private isClosing = false;
  /** An upper bound on the bytes that the shard stores for completed writes. */
  private storedBytes = 0;
  private wasUsed = false;
  private isWatched = false;
  /**
   * The number of open pops. A pop is open from when the shard records it until its reply is written to the client or
   * its elements are requeued.
   */
  private openPops = 0;
  /**
   * The sequences of delivered pops. `written` is for the next `acknowledge`, and `acknowledging` is for the `acknowledge` in flight.
   */
  private written: number[] = [];
  private acknowledging: number[] | null = null;
  private acknowledgedAtMs: MonoMs = 0;

  constructor(
    private readonly sessions: NodeSessions,
    readonly shard: GroupId,
    readonly renewAtMs: MonoMs,
  ) {
    const { session, grantedMs } = sessions.deps.grants.grant();
    // Each session is its own owner, so what a node left behind before a restart doesn't count against it.
    Object.assign(this.fields, { session, grantedMs, owner: session % 2 ** 30 });
  }

  get number(): number {
    return this.fields.session;
  }

  get isFull(): boolean {
    return this.sequences.isFull;
  }

  /** Whether it is full although most of its writes have finished. An old one is waiting, probably for a lock or for memory. */
  get isHeldUp(): boolean {
    return this.isFull && this.sequences.openCount <= NODE_SESSION_WINDOW / 2;
  }

  get hasPopsToAcknowledge(): boolean {
    return this.written.length + (this.acknowledging?.length ?? 0) > 0;
  }

  closeWhenIdle(): void {
    this.isClosing = true;
    this.watch();
  }

  /** Returns the sequence of a new write. The session must not be full. */
  begin(): number {
    if (this.isIdle) this.storedBytes = 0;
    this.wasUsed = true;
    this.sequences.add(++this.lastSequence);
    return this.lastSequence;
  }

  /** Appends the command together with its session fields. */
  append(w: ByteWriter, sequence: number, bytes: Uint8Array, start: number, end: number): void {
    const { fields } = this;
    fields.sequence = sequence;
    fields.lowestPending = this.sequences.lowest(sequence);
    appendWithSession(w, bytes, start, end, fields, HeaderFlag.nodeSession);
  }

  /** Marks the write as no longer awaiting a response. */
  end(sequence: number): void {
    this.sequences.complete(sequence);
  }

  /** Records that the shard stores a reply of this length. */
  onReply(bytes: number): void {
    if (this.storedBytes >= RELEASE_BYTES) return;
    this.storedBytes += REPLY_OVERHEAD_BYTES + bytes;
    if (this.storedBytes >= RELEASE_BYTES) this.watch();
  }

  /** Sends `acknowledge` as soon as the session is idle, unless another write makes that unnecessary. */
  releaseReplies(): void {
    if (this.releasedSequence === this.lastSequence) return;
    this.releasedSequence = this.lastSequence;
    this.storedBytes = RELEASE_BYTES;
    this.watch();
  }

  /** The shard has recorded a pop as unacknowledged. */
  onPopBegun(): void {
    if (this.openPops++ === 0) this.acknowledgedAtMs = this.nowMs;
    this.watch();
  }

  /** `sequence` is the pop's sequence if its reply was written, or 0 if the pop was requeued. */
  onPopEnded(sequence: number): void {
    this.openPops--;
    if (sequence !== 0) this.written.push(sequence);
  }

  /** Call this repeatedly while a pop's result is being fetched. The shard may have recorded the pop. */
  keepAlive(): void {
    if (this.acknowledging === null && this.nowMs - this.acknowledgedAtMs >= ALIVE_MS) this.acknowledge();
  }

  acknowledgePops(): void {
    if (this.written.length > 0 && this.acknowledging === null) this.acknowledge();
  }

  /** Sends `acknowledge` if it is due. Returns false if it can't become due until something else happens. */
  tick(): boolean {
    if (this.isClosing && this.isIdle) {
      this.isClosing = false;
      this.storedBytes = 0;
      this.sessions.deps.closer.close(this.shard, SessionKind.node, this.fields);
    }
    const storesMuch = this.storedBytes >= RELEASE_BYTES;
    const isDue =
      this.written.length > 0 ||
      (this.openPops > 0 && this.nowMs - this.acknowledgedAtMs >= ALIVE_MS) ||
      (storesMuch && !this.wasUsed && this.isIdle);
    this.wasUsed = false;
    if (isDue && this.acknowledging === null) this.acknowledge();
    return (this.isWatched =
      this.isClosing || storesMuch || this.openPops > 0 || this.acknowledging !== null);
  }

  /** Handles the result of `acknowledge`. After a failure, the next tick resends it. */
  onResult(_token: number, bytes: Uint8Array, start: number): void {
    const sequences = this.acknowledging ?? [];
    this.acknowledging = null;
    if (bytes[start] !== Tag.failed) return;
    this.written = sequences.concat(this.written);
    this.storedBytes = RELEASE_BYTES;
    this.acknowledgedAtMs = -Infinity;
  }

  private acknowledge(): void {
    const w = new ByteWriter(32 + 8 * this.written.length);
    encodeAcknowledge(w, this.number, this.sequences.lowest(this.lastSequence + 1), this.written);
    this.acknowledging = this.written;
    this.written = [];
    this.acknowledgedAtMs = this.nowMs;
    if (this.isIdle) this.storedBytes = 0;
    this.sessions.deps.submit(this.shard, w, this);
  }

  private watch(): void {
    if (!this.isWatched) this.sessions.watch(this);
    this.isWatched = true;
  }

  /** Whether no writes are pending. */
  get isIdle(): boolean {
    return this.sequences.lowest(0) === 0;
  }

  private get nowMs(): MonoMs {
    return this.sessions.deps.clock.monoMs();
  }
}

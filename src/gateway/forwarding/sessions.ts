/**
 * Sessions let a shard apply a write at most once and keep its reply (docs/decisions/0012-sessions.md). This file grants them,
 * and holds the node's own sessions, for the writes of clients that have none.
 */
import {
  ByteWriter,
  SequenceWindow,
  type GroupId,
  type MonoMs,
  type NodeId,
  type WallMs,
} from '../../base/index.js';
import {
  appendWithSession,
  encodeSettle,
  HeaderFlag,
  NODE_SESSION_WINDOW,
  SESSION_SHARE_BYTES,
  SessionFieldsSlot,
  Tag,
  type SessionGrant,
} from '../../kv/index.js';
import type { Clock, Entropy, Timers } from '../../ports/index.js';
import { PendingCounts, type ResultSink } from '../pending-commands.js';

/**
 * Much longer than any deadline; short enough that shards do not keep much for clients that are gone. A node refuses writes
 * whose session claims a longer lifetime.
 */
export const SESSION_LIFETIME_MS = 600_000;

const NODES = 65_536;
const DRAWN_HIGH = 32;
const TWO_32 = 4294967296;

/**
 * Grants sessions to this node's clients, and to the node itself. It needs no other node and keeps nothing: a shard learns of a
 * session from the first write under it (kv/sessions.ts).
 *
 * A session's number has the node's id and a random part, and the millisecond of the grant belongs to its identity. So no two
 * sessions are the same.
 */
export class SessionGrants {
  constructor(
    private readonly nodeId: NodeId,
    private readonly entropy: Entropy,
    /** The node's wall clock, corrected where most other nodes disagree. */
    private readonly wallMs: () => WallMs,
  ) {}

  grant(): SessionGrant {
    const drawn = (this.entropy.u32() % DRAWN_HIGH) * TWO_32 + this.entropy.u32();
    const session = (this.nodeId % NODES) * (DRAWN_HIGH * TWO_32) + drawn;
    return {
      session: Math.max(1, session),
      grantedMs: Math.floor(this.wallMs()),
      lifetimeMs: SESSION_LIFETIME_MS,
    };
  }
}

/** After a shard had no room for the session, writes that don't need one go without for this long. */
const WITHOUT_MS = 1_000;
/** How often sessions look whether they have something to settle, while any may have. */
const SETTLE_MS = 20;
/** While a pop is unsettled, the shard hears this often that the node is alive. Well below `REDELIVER_AFTER_MS`. */
const ALIVE_MS = 2_000;
/** What a kept reply costs a shard besides its bytes. */
const REPLY_OVERHEAD_BYTES = 64;

/** Submits a write of the node itself. The sink gets its result or a definite failure, if the write gets a session. */
export type SubmitOwnWrite = (shard: GroupId, command: ByteWriter, sink: ResultSink) => void;

export interface NodeSessionsDeps {
  readonly grants: SessionGrants;
  readonly clock: Pick<Clock, 'monoMs' | 'skippedMs'>;
  readonly timers: Timers;
  readonly submit: SubmitOwnWrite;
  readonly isStopped: () => boolean;
}

/** The node's own sessions: one for each shard, which is replaced at half of its lifetime. Writes that were sent keep the old one. */
export class NodeSessions {
  private readonly current = new Map<GroupId, NodeSession>();
  /** Sessions that have, or soon may have, something to settle. */
  private readonly unsettled = new Set<NodeSession>();
  private isTimerSet = false;

  constructor(readonly deps: NodeSessionsDeps) {}

  /** Whether shards still have to learn of pops that were written to their clients. */
  get hasPopsToSettle(): boolean {
    for (const session of this.unsettled) if (session.hasPopsToSettle) return true;
    return false;
  }

  of(shard: GroupId): NodeSession {
    const session = this.current.get(shard);
    return session !== undefined && this.ageMs < session.renewAtMs ? session : this.renew(shard, null);
  }

  /** The shard takes the session for ended. `shardMs`: a time of grant that it would accept, however far off its clock is. */
  onExpired(session: NodeSession, shardMs: WallMs | null): void {
    if (this.current.get(session.shard) === session) this.renew(session.shard, shardMs);
  }

  /** Drops the sessions of retired shards. */
  dropWhere(isGone: (shard: GroupId) => boolean): void {
    for (const shard of this.current.keys()) if (isGone(shard)) this.current.delete(shard);
    for (const session of this.unsettled) if (isGone(session.shard)) this.unsettled.delete(session);
  }

  /** A write is about to be sent to the shard: settling its pops now costs no entry of its own. */
  beforeWrite(shard: GroupId): void {
    if (this.unsettled.size > 0) this.current.get(shard)?.settlePops();
  }

  /** Calls `tick` of the session until it returns false. */
  watch(session: NodeSession): void {
    this.unsettled.add(session);
    if (this.isTimerSet) return;
    this.isTimerSet = true;
    this.deps.timers.after(SETTLE_MS, this.tick);
  }

  private readonly tick = (): void => {
    if (this.deps.isStopped()) return;
    for (const session of this.unsettled) if (!session.tick()) this.unsettled.delete(session);
    this.isTimerSet = this.unsettled.size > 0;
    if (this.isTimerSet) this.deps.timers.after(SETTLE_MS, this.tick);
  };

  private get ageMs(): MonoMs {
    const { clock } = this.deps;
    return clock.monoMs() + (clock.skippedMs ?? 0);
  }

  private renew(shard: GroupId, shardMs: WallMs | null): NodeSession {
    const grant = this.deps.grants.grant();
    // What the shard last said of its time holds for later sessions too.
    const aheadMs = shardMs === null ? (this.current.get(shard)?.aheadMs ?? 0) : shardMs - grant.grantedMs;
    const dated = { ...grant, grantedMs: Math.max(0, grant.grantedMs + aheadMs) };
    const session = new NodeSession(this, shard, dated, aheadMs, this.ageMs + grant.lifetimeMs / 2);
    this.current.set(shard, session);
    return session;
  }
}

/**
 * A session of this node in one shard. Each write tells the shard which replies it may drop. The op `settle` does so when no
 * write follows, and also names the unsettled pops whose replies have been written to their clients.
 */
export class NodeSession implements ResultSink {
  /** Counts `settle`, of which at most one is in flight. */
  readonly unanswered = new PendingCounts();
  private readonly fields = new SessionFieldsSlot();
  private readonly window = new SequenceWindow(NODE_SESSION_WINDOW);
  private lastSequence = 0;
  private refusedUntilMs: MonoMs = 0;
  /** At least what the shard keeps for writes that are answered. */
  private keptBytes = 0;
  private wasUsed = false;
  private isWatched = false;
  /** Pops that the shard has recorded, and that are neither written to their clients nor put back. */
  private openPops = 0;
  /** The sequences of those that were written: for the next `settle`, and in the one in flight. */
  private written: number[] = [];
  private settling: number[] | null = null;
  private settledAtMs: MonoMs = 0;

  constructor(
    private readonly sessions: NodeSessions,
    readonly shard: GroupId,
    grant: SessionGrant,
    /** How far the shard's time is ahead of this node's wall clock. */
    readonly aheadMs: number,
    readonly renewAtMs: MonoMs,
  ) {
    this.fields.session = grant.session;
    this.fields.grantedMs = grant.grantedMs;
    this.fields.lifetimeMs = grant.lifetimeMs;
  }

  get number(): number {
    return this.fields.session;
  }

  get isFull(): boolean {
    return this.window.isFull;
  }

  /** Whether the shard had no room for the session a moment ago. */
  get isRefused(): boolean {
    return this.refusedUntilMs !== 0 && this.nowMs < this.refusedUntilMs;
  }

  get hasPopsToSettle(): boolean {
    return this.written.length + (this.settling?.length ?? 0) > 0;
  }

  onRefused(): void {
    this.refusedUntilMs = this.nowMs + WITHOUT_MS;
  }

  /** Returns the sequence of a new write. The session must not be full. */
  begin(): number {
    if (this.isIdle) this.keptBytes = 0;
    this.wasUsed = true;
    this.window.add(++this.lastSequence);
    return this.lastSequence;
  }

  /** Appends the command with its place in this session. */
  append(w: ByteWriter, sequence: number, bytes: Uint8Array, start: number, end: number): void {
    const { fields } = this;
    fields.sequence = sequence;
    fields.lowestUnanswered = this.window.lowest(sequence);
    appendWithSession(w, bytes, start, end, fields, HeaderFlag.nodeSession);
  }

  /** No answer to that write is expected any more. */
  end(sequence: number): void {
    this.window.complete(sequence);
  }

  /** The shard keeps a reply of this length. */
  onReply(bytes: number): void {
    if (this.keptBytes >= SESSION_SHARE_BYTES) return;
    this.keptBytes += REPLY_OVERHEAD_BYTES + bytes;
    if (this.keptBytes >= SESSION_SHARE_BYTES) this.watch();
  }

  /** The shard has recorded a pop as unsettled. */
  onPopBegun(): void {
    if (this.openPops++ === 0) this.settledAtMs = this.nowMs;
    this.watch();
  }

  /** `sequence`: that of the pop if its reply was written; 0 if it was put back. */
  onPopEnded(sequence: number): void {
    this.openPops--;
    if (sequence !== 0) this.written.push(sequence);
  }

  settlePops(): void {
    if (this.written.length > 0 && this.settling === null) this.settle();
  }

  /** Sends `settle` if it is due. Returns false when it won't be until something else happens. */
  tick(): boolean {
    const keepsMuch = this.keptBytes >= SESSION_SHARE_BYTES;
    const isDue =
      this.written.length > 0 ||
      (this.openPops > 0 && this.nowMs - this.settledAtMs >= ALIVE_MS) ||
      (keepsMuch && !this.wasUsed && this.isIdle);
    this.wasUsed = false;
    if (isDue && this.settling === null) this.settle();
    return (this.isWatched = keepsMuch || this.openPops > 0 || this.settling !== null);
  }

  /** The result of `settle`. After a failure the next tick sends it again. */
  onResult(_token: number, bytes: Uint8Array, start: number): void {
    const sequences = this.settling ?? [];
    this.settling = null;
    if (bytes[start] !== Tag.failed) return;
    this.written = sequences.concat(this.written);
    this.keptBytes = SESSION_SHARE_BYTES;
    this.settledAtMs = -Infinity;
  }

  private settle(): void {
    const w = new ByteWriter(32 + 8 * this.written.length);
    encodeSettle(w, this.number, this.window.lowest(this.lastSequence + 1), this.written);
    this.settling = this.written;
    this.written = [];
    this.settledAtMs = this.nowMs;
    if (this.isIdle) this.keptBytes = 0;
    this.sessions.deps.submit(this.shard, w, this);
  }

  private watch(): void {
    if (!this.isWatched) this.sessions.watch(this);
    this.isWatched = true;
  }

  /** Whether no write is unanswered. */
  private get isIdle(): boolean {
    return this.window.lowest(0) === 0;
  }

  private get nowMs(): MonoMs {
    return this.sessions.deps.clock.monoMs();
  }
}

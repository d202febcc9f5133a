/**
 * Sessions make a write safe to resend (docs/decisions/0012-sessions.md). This file grants them, and forwards writes
 * under the node's own session when the client has none.
 */
import {
  ByteWriter,
  SequenceWindow,
  type Counter,
  type GroupId,
  type MonoMs,
  type NodeId,
  type WallMs,
} from '../../base/index.js';
import {
  appendWithoutSession,
  appendWithSession,
  hasSession,
  SESSION_WINDOW,
  SessionFieldsSlot,
  type SessionGrant,
} from '../../kv/index.js';
import type { Clock, Entropy } from '../../ports/index.js';
import { PendingState, type PendingTable } from '../pending-commands.js';
import type { ShardForwarder } from './shard-forwarder.js';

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

/** How long writes are forwarded without a session after a refusal. */
const WITHOUT_MS = 1_000;
const WRAPPED_BYTES_KEPT_MAX = 64 * 1024;

/**
 * The node's own session, for forwarded writes that have no session of a client. The gateway may send such a write again when a
 * link or a leader is lost. Sequences ascend over all shards and all sessions of the process; each shard has its own window.
 *
 * A shard may take the session for ended, because its clock is far off. Then writes are forwarded without a session for a while.
 * If a shard has no room for it, only the writes of that shard are. The session stays, since each new one takes room on all shards.
 */
export class NodeSession {
  /** The write with its session, valid until the next call of `wrap`. */
  wrapped = new ByteWriter(256);
  private readonly fields = new SessionFieldsSlot();
  private windows = new Map<GroupId, SequenceWindow>();
  private readonly fullUntilMs = new Map<GroupId, MonoMs>();
  private renewAtMs: MonoMs = -Infinity;
  private withoutUntilMs: MonoMs = -Infinity;

  constructor(
    private readonly grants: SessionGrants,
    private readonly clock: Pick<Clock, 'skippedMs'>,
  ) {}

  /** Writes the command with its place in the session to `wrapped`. Returns false when it is to be sent without a session. */
  wrap(shard: GroupId, nowMs: MonoMs, bytes: Uint8Array, start: number, end: number): boolean {
    if (nowMs < this.withoutUntilMs || nowMs < (this.fullUntilMs.get(shard) ?? -Infinity)) return false;
    const agedMs = nowMs + (this.clock.skippedMs ?? 0);
    if (agedMs >= this.renewAtMs) this.renew(agedMs);
    let window = this.windows.get(shard);
    if (window === undefined) this.windows.set(shard, (window = new SequenceWindow(SESSION_WINDOW)));
    if (window.isFull) return false;
    const { fields } = this;
    fields.sequence++;
    fields.lowestUnanswered = window.lowest(fields.sequence);
    window.add(fields.sequence);
    if (this.wrapped.buffer.length > WRAPPED_BYTES_KEPT_MAX) this.wrapped = new ByteWriter(256);
    this.wrapped.reset();
    appendWithSession(this.wrapped, bytes, start, end, fields);
    return true;
  }

  /** Sequence of the last write in `wrapped`. */
  get sequence(): number {
    return this.fields.sequence;
  }

  /** No answer to that write is expected any more. */
  settle(shard: GroupId, sequence: number): void {
    this.windows.get(shard)?.complete(sequence);
  }

  /** The shard has no room for the session, or for more of its replies. */
  onShardFull(shard: GroupId, nowMs: MonoMs): void {
    this.fullUntilMs.set(shard, nowMs + WITHOUT_MS);
  }

  /** A shard takes the session for ended. */
  onExpired(nowMs: MonoMs): void {
    this.withoutUntilMs = nowMs + WITHOUT_MS;
    this.renewAtMs = -Infinity;
  }

  /** Begins a new session; writes that were sent keep the old one. */
  private renew(nowMs: MonoMs): void {
    const { session, grantedMs, lifetimeMs } = this.grants.grant();
    this.fields.session = session;
    this.fields.grantedMs = grantedMs;
    this.fields.lifetimeMs = lifetimeMs;
    this.windows = new Map();
    this.renewAtMs = nowMs + lifetimeMs / 2;
  }
}

/** Shorter commands are malformed, and sent as they are. */
const COMMAND_BYTES_MIN = 4;

export interface SessionForwardsDeps {
  readonly table: PendingTable;
  readonly forwarder: ShardForwarder;
  readonly session: NodeSession;
  readonly repeated: Counter;
  readonly now: () => MonoMs;
  readonly isStopped: () => boolean;
  /** Sends the command again, when its route allows it. `suggested`: a node to send it to, or 0. */
  readonly sendAgain: (
    row: number,
    suggested: NodeId,
    command: Uint8Array,
    start: number,
    end: number,
  ) => void;
  readonly onMayHaveRun: (row: number) => void;
  /** Answers that the write's outcome is unknown. */
  readonly failUnknown: (handle: number) => void;
}

/**
 * Forwards writes under the node's own session, so that a write whose answer was lost may be sent again.
 *
 *   forwarded --answered--> done
 *      |\--lost, or of unknown outcome--> in doubt --a leader is known--> forwarded again, with the same sequence
 *       \--its session refused--> forwarded without a session; if it was in doubt, its outcome is unknown
 *
 * A write is sent again only while it is the only write of its connection on its shard: so it never comes after a later one.
 * It may have run already, so a read that was sent before it is not sent again.
 */
export class SessionForwards {
  constructor(private readonly deps: SessionForwardsDeps) {}

  /** Sends a command to a node: a write without a session under the node's own one, if there is one. */
  forward(
    row: number,
    target: NodeId,
    via: NodeId,
    hops: number,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void {
    const { table, session, forwarder } = this.deps;
    const handle = table.handleOf(row);
    const shard = table.shardOf(row);
    const deadline = table.deadlineOf(row);
    const mayBeWrapped = table.isWrite(row) && end - start >= COMMAND_BYTES_MIN && !hasSession(bytes, start);
    if (mayBeWrapped && session.wrap(shard, this.deps.now(), bytes, start, end)) {
      table.setSessionSequence(row, session.sequence);
      const { wrapped } = session;
      forwarder.send(target, via, handle, shard, hops, deadline, wrapped.buffer, 0, wrapped.length);
    } else forwarder.send(target, via, handle, shard, hops, deadline, bytes, start, end);
  }

  /** Sends a write again that may have run. Returns false when it must not be sent again. */
  repeat(handle: number, command: Uint8Array, start: number, end: number): boolean {
    const { table } = this.deps;
    const row = table.rowOf(handle);
    if (row < 0 || this.deps.isStopped() || table.stateOf(row) !== PendingState.sent) return false;
    if (table.sessionSequenceOf(row) === 0 || this.deps.now() >= table.deadlineOf(row)) return false;
    if (table.sinkOf(row).unanswered.orderedOf(table.shardOf(row)) > 1) return false;
    table.setInDoubt(row);
    this.deps.onMayHaveRun(row);
    this.deps.repeated.inc();
    this.deps.sendAgain(row, 0, command, start, end);
    return true;
  }

  /** The shard has no room for the node's session (`isFull`), or takes it for ended: this attempt was not applied. */
  onSessionRefused(
    isFull: boolean,
    handle: number,
    command: Uint8Array,
    start: number,
    end: number,
  ): boolean {
    const { table, session } = this.deps;
    const row = table.rowOf(handle);
    if (row < 0 || table.sessionSequenceOf(row) === 0) return false;
    if (isFull) session.onShardFull(table.shardOf(row), this.deps.now());
    else session.onExpired(this.deps.now());
    if (table.isInDoubt(row)) {
      this.deps.failUnknown(handle);
      return true;
    }
    const plain = this.withoutSession(row, command, start, end);
    this.deps.sendAgain(row, table.targetOf(row), plain, 0, plain.length);
    return true;
  }

  /** Whether a write that has a place in the session needs none when this node leads: it surely never ran. */
  isSessionNeedless(row: number): boolean {
    const { table } = this.deps;
    return table.sessionSequenceOf(row) !== 0 && !table.isInDoubt(row);
  }

  /** The write's bytes without the session that `forward` put in. */
  withoutSession(row: number, command: Uint8Array, start: number, end: number): Uint8Array {
    this.settle(row);
    const plain = new ByteWriter(end - start);
    appendWithoutSession(plain, command, start, end);
    return plain.take();
  }

  /** The write needs its place in the session no more. */
  settle(row: number): void {
    const { table, session } = this.deps;
    const sequence = table.sessionSequenceOf(row);
    if (sequence === 0) return;
    session.settle(table.shardOf(row), sequence);
    table.setSessionSequence(row, 0);
  }
}

/**
 * The node's own session, for forwarded writes that have no session of a client. The gateway may send such a write again when a
 * link or a leader is lost. Sequences ascend over all shards and all sessions of the process; each shard has its own window.
 *
 * A shard may take the session for ended, because its clock is far off. Then writes are forwarded without a session for a while.
 * If a shard has no room for it, only the writes of that shard are. The session stays, since each new one takes room on all shards.
 */
import { ByteWriter, SequenceWindow, type GroupId, type MonoMs } from '../../base/index.js';
import { appendWithSession, SESSION_WINDOW, SessionFieldsSlot } from '../../kv/index.js';
import type { Clock } from '../../ports/index.js';
import type { SessionGrants } from '../session-grants.js';

/** How long writes are forwarded without a session after a refusal. */
const WITHOUT_MS = 1_000;
const WRAPPED_BYTES_KEPT_MAX = 64 * 1024;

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

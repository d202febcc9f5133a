/**
 * A node's part of resumable connections (docs/design/sessions.md#resumable-connections). It grants their sessions, fences
 * a session in all shards before it is resumed, answers resent commands from their stored replies, and releases those.
 */
import {
  ByteWriter,
  copyBytes,
  encodeUtf8,
  gather,
  reasonFromNumber,
  type ErrorReason,
  type GroupId,
  type MapVersion,
  type MonoMs,
} from '../../../foundation/base/index.js';
import {
  allowSlices,
  ATTEMPT_MAX,
  beginCommand,
  ConnectionTag,
  KvError,
  Op,
  ownerOf,
  readFenceResult,
  ROUND_MAX,
  SESSION_LIFETIME_MS,
  SessionKind,
  SHAPE_AFTER_FAILURE,
  SHAPE_UNDO,
  Tag,
  type SessionGrant,
  type StoredReplyInfo,
} from '../../../shard/protocol/index.js';
import type { SessionClock } from '../../../replication/host/index.js';
import type { Clock, Entropy, Timers } from '../../../foundation/ports/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';
import type { QueueSession } from '../client-queue.js';
import { parse, slotsOf } from '../fan-out/division.js';
import { internalClient, Request, type GatewayClient, type ShardDispatcher } from '../request.js';
import { ConnectionShard } from './connection-shard.js';
import { SessionCloser } from './session-closer.js';

/** How long an acknowledgment waits for a write that can carry it to a shard. */
const RELEASE_MS = 100;
/** An idle session leaves less than this in a shard. */
const RELEASE_BYTES = 512;
/** The same for a session whose connection is blocked. */
const BLOCKED_BYTES_MAX = 4096;
/** The small stored replies of further sessions stay until those sessions expire. */
const RELEASABLE_MAX = 16_384;
/** An older session that its client has left is ended in every shard. */
const LEFT_MAX = 1024;
const MAP_POLL_MS = 10;
/** Random digits, the grant time, and a hash of those with the user and the cluster. */
const TOKEN = /^([0-9a-f]{16})-(\d{1,14})-([0-9a-f]{16})$/;
const FENCED = Uint8Array.of(Tag.error, KvError.fenced);

/** The failures that another node may not have. */
const TRANSIENT: ReadonlySet<ErrorReason> = new Set([
  'OUTCOME_UNKNOWN',
  'NOT_LEADER',
  'SHARD_NOT_LOCAL',
  'SHARD_LEADER_UNKNOWN',
  'DEADLINE_EXCEEDED',
  'TOO_MANY_HOPS',
  'NOT_INITIALIZED',
  'REPLICA_REMOVED',
  'NODE_REMOVED',
  'UNAVAILABLE',
  'LOADING',
  'NOT_APPLIED',
]);

/** Whether the result may be due to this node's own trouble, such as a shutdown or a partition. */
export function isTransientFailure(bytes: Uint8Array, start: number): boolean {
  const code = bytes[start + 1] as number;
  if (bytes[start] === Tag.error) return code === KvError.locked;
  return bytes[start] === Tag.failed && TRANSIENT.has(reasonFromNumber(code));
}

export interface ConnectionSessionsDeps {
  readonly dispatcher: ShardDispatcher;
  readonly map: () => ShardMap;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly entropy: Pick<Entropy, 'u32'>;
  readonly limits: { readonly requestTimeoutMs: number };
  readonly clusterId: () => string;
  /** Returns hexadecimal digits. */
  readonly sha256: (bytes: Uint8Array) => string;
  readonly sessionClock: Pick<SessionClock, 'nowMs' | 'atMs' | 'allows'>;
}

/** `ended`: the session can never be resumed with this attempt and position. */
export type FenceOutcome = 'done' | 'ended' | 'unavailable';

export interface StoredReply extends StoredReplyInfo {
  readonly shard: GroupId;
}

export class ConnectionSessions {
  /** It closes the sessions of SDK clients too. */
  readonly closer: SessionCloser;
  /** The sessions that may have left small stored replies in shards, roughly oldest first. Their connections may be closed. */
  private readonly releasable = new Set<ConnectionSession>();
  /** The shards that were used by the sessions whose first connection has closed here, by token and oldest first. */
  private readonly left = new Map<string, readonly GroupId[]>();

  constructor(private readonly deps: ConnectionSessionsDeps) {
    const { dispatcher, clock, timers } = deps;
    this.closer = new SessionCloser({
      clock,
      timers,
      submit: (client, request) => dispatcher.submit(client, request),
      maySend: (shard) => dispatcher.isStopped !== true && deps.map().shard(shard) !== null,
    });
  }

  /** Makes the shards drop all stored replies that their clients have acknowledged, for one session per millisecond. */
  releaseReplies(): void {
    [...this.releasable].forEach((session, i) => this.deps.timers.after(i, () => session.releaseAll()));
    this.releasable.clear();
  }

  private readonly onReleasable = (session: ConnectionSession): void => {
    const { releasable } = this;
    if (session.isExpired) return void releasable.delete(session);
    if (releasable.has(session)) return;
    for (const oldest of releasable) {
      if (!oldest.isExpired) break;
      releasable.delete(oldest);
    }
    if (releasable.size < RELEASABLE_MAX) releasable.add(session);
  };

  /** Grants a session, without contacting other nodes. */
  create(user: string): ConnectionSession {
    const { entropy, sessionClock } = this.deps;
    const random = [entropy.u32(), entropy.u32()].map((half) => half.toString(16).padStart(8, '0')).join('');
    return this.sessionOf(user, random, sessionClock.nowMs(), 1);
  }

  /** Returns null if the token isn't one of this user's. Call `resume` or `end` before anything else. */
  find(user: string, token: string, attempt = ATTEMPT_MAX): ConnectionSession | null {
    const [, random, grantedMs] = TOKEN.exec(token) ?? [];
    if (random === undefined || !this.deps.sessionClock.allows(Number(grantedMs))) return null;
    const session = this.sessionOf(user, random, Number(grantedMs), attempt);
    return session.token === token ? session : null;
  }

  /** Notes that the session's connection has closed, and will send nothing more to any shard. */
  onLeft(session: ConnectionSession): void {
    const { left } = this;
    if (session.attempt > 1) return;
    if (left.size >= LEFT_MAX) left.delete(left.keys().next().value as string);
    left.set(session.token, [...session.shards.keys()]);
  }

  /** The shards that the session's first attempt has used, or null if this node doesn't know them all. */
  shardsLeftBy({ token }: ConnectionSession): readonly GroupId[] | null {
    return this.left.get(token) ?? null;
  }

  private sessionOf(user: string, random: string, grantedMs: number, attempt: number): ConnectionSession {
    const { deps } = this;
    const hash = deps.sha256(encodeUtf8(JSON.stringify([deps.clusterId(), user, random, grantedMs])));
    const grant = { session: 1 + parseInt(hash.slice(16, 29), 16), owner: ownerOf(user), grantedMs };
    const token = `${random}-${grantedMs}-${hash.slice(0, 16)}`;
    return new ConnectionSession(deps, user, token, { ...grant, attempt }, this.closer, this.onReleasable);
  }
}

/** One attempt of a session. */
export class ConnectionSession implements QueueSession {
  /** On the session clock. */
  private renewAtMs: number;
  /** The number of the last command that ran in an earlier attempt, or 0. */
  lastStored = 0;
  /** No command after this one has failed in this attempt. */
  lastFailure = 0;
  acknowledged = 0;
  /** Called repeatedly while a command waits for the client to acknowledge more. */
  onWaiting = (): void => undefined;
  readonly shards = new Map<GroupId, ConnectionShard>();
  /** Whether a request of the current round may still be on its way, although the node no longer waits for it. */
  private isRoundOver = false;
  /** Whether every write that was ever sent in this session has its result, or is still awaited. */
  isSettled: boolean;
  private isClosed = false;
  private readonly endMs: MonoMs;
  private readonly tag = new ConnectionTag();
  /** The stored replies of earlier attempts that haven't been replayed yet. */
  private readonly storedReplies = new Map<number, StoredReply>();
  private isReleaseScheduled = false;

  constructor(
    private readonly deps: ConnectionSessionsDeps,
    readonly user: string,
    readonly token: string,
    grant: SessionGrant & { readonly attempt: number },
    private readonly closer: SessionCloser,
    private readonly onReleasable: (session: ConnectionSession) => void,
  ) {
    Object.assign(this.tag, grant);
    this.isSettled = grant.attempt === 1;
    this.renewAtMs = Math.min(grant.grantedMs, deps.sessionClock.nowMs()) + SESSION_LIFETIME_MS / 2;
    this.endMs = deps.clock.monoMs() + SESSION_LIFETIME_MS;
  }

  get attempt(): number {
    return this.tag.attempt;
  }

  /** How long it is until new commands need a new session. A step of the session clock shortens that. */
  leftMs(nowMs: MonoMs): number {
    return Math.max(0, this.renewAtMs - this.deps.sessionClock.atMs(nowMs));
  }

  /** Whether the session is closed, or so old that the shards are about to drop it. */
  get isExpired(): boolean {
    return this.deps.clock.monoMs() > this.endMs || (this.isClosed && this.shards.size === 0);
  }

  /** Frees what the shards store. The client must have all replies, and no request may be pending. */
  close(): void {
    this.isClosed = true;
    for (const [shard, { unknownPops }] of this.shards) {
      // Such pops have to be undone first, which needs their replies.
      if (unknownPops.length > 0) continue;
      this.closer.close(shard, SessionKind.connection, this.tag, this.isSettled);
      this.shards.delete(shard);
    }
    this.releaseSoon();
    this.onReleasable(this);
  }

  tagOf(sequence: number, shape: number): ConnectionTag {
    const { tag } = this;
    if (this.isRoundOver && ++tag.round > ROUND_MAX / 2) this.expire();
    this.isRoundOver = false;
    tag.sequence = sequence;
    tag.lowestPending = Math.min(sequence, this.acknowledged + 1);
    tag.previous = 0;
    tag.shape = this.lastFailure > this.acknowledged ? shape | SHAPE_AFTER_FAILURE : shape;
    return tag;
  }

  // Resuming.

  /** Ends the earlier attempts, and finds their stored replies. `done` is never called from inside this call. */
  resume(received: number, done: (outcome: FenceOutcome) => void): void {
    this.fence(Op.fence, received, null, done);
  }

  /**
   * Like `resume`, but ends all attempts, and requeues what the pops after `received` took. `used` has every shard that
   * an attempt has sent anything to, or is null if those aren't known.
   */
  end(received: number, used: readonly GroupId[] | null, done: (outcome: FenceOutcome) => void): void {
    this.fence(Op.endSession, received, used, done);
  }

  /** A shard's ownership epoch shows whether it is moving keys to a shard that this node doesn't know yet. */
  private fence(
    op: Op,
    received: number,
    only: readonly GroupId[] | null,
    done: (outcome: FenceOutcome) => void,
  ): void {
    const { clock, timers, limits } = this.deps;
    const deadline = clock.monoMs() + limits.requestTimeoutMs;
    const fenced = new Set<GroupId>();
    let versionNeeded: MapVersion = 1;
    const fenceShard = (shard: GroupId, reply: (outcome: FenceOutcome) => void): void =>
      this.ask(op, shard, this.tagOf(received + 1, 0), (result) => {
        if (result[0] !== Tag.bytes)
          return reply(
            result[0] === Tag.error && result[1] === KvError.connectionEnded ? 'ended' : 'unavailable',
          );
        const { epoch, replies } = readFenceResult(result);
        fenced.add(shard);
        this.in(shard);
        versionNeeded = Math.max(versionNeeded, epoch);
        for (const reply of replies) this.addStoredReply({ ...reply, shard });
        reply('done');
      });
    const next = (outcomes: readonly FenceOutcome[] = []): void => {
      if (outcomes.includes('ended')) return done('ended');
      const map = this.deps.map();
      const needed = only?.filter((id) => map.shard(id) !== null) ?? map.allShards.map(({ id }) => id);
      const shards = needed.filter((id) => !fenced.has(id));
      if (outcomes.includes('unavailable')) done('unavailable');
      else if (shards.length > 0) gather(shards, fenceShard, next);
      else if (only !== null) timers.soon(() => done('done'));
      else if (map.version >= versionNeeded && fenced.size > 0) done('done');
      else if (clock.monoMs() < deadline) timers.after(MAP_POLL_MS, () => next());
      else done('unavailable');
    };
    this.acknowledged = received;
    next();
  }

  private addStoredReply(reply: StoredReply): void {
    this.storedReplies.set(reply.sequence, reply);
    this.lastStored = Math.max(this.lastStored, reply.sequence);
    this.in(reply.shard).onStored(reply.sequence, Infinity);
  }

  /** Returns the stored reply of a command that ran in an earlier attempt. */
  storedReplyOf(sequence: number): StoredReply | undefined {
    return sequence > this.lastStored ? undefined : this.storedReplies.get(sequence);
  }

  /** Gives the client the stored reply. The command has run, so any failure interrupts the connection. */
  replay({ shard, sequence }: StoredReply, client: GatewayClient, token: number): void {
    const reader: GatewayClient = {
      queue: client.queue,
      window: { hasRoomFor: () => client.window?.hasRoomFor(token) ?? true },
      onResult: (_token, bytes, start, end) =>
        bytes[start] === Tag.failed
          ? client.onResult(token, FENCED, 0, FENCED.length)
          : client.onResult(token, bytes, start, end),
    };
    this.storedReplies.delete(sequence);
    this.submit(Op.readReply, shard, this.tagOf(sequence, 0), reader);
  }

  /** Whether this resent request may have failed, and a later command then ran in a shard that had one of its keys. */
  isOvertaken(sequence: number, request: Request): boolean {
    if (sequence >= this.lastStored) return false;
    const { keys, nested = [] } = parse(request.view());
    const slots = new Set(slotsOf([...keys, ...nested.flatMap((each) => each.keys)], this.deps.map()));
    if (request.target === 'slot') slots.add(request.slot);
    for (const { sequence: later, firstSlot, lastSlot } of this.storedReplies.values()) {
      if (later < sequence) continue;
      for (const slot of slots) if (slot >= firstSlot && slot <= lastSlot) return true;
    }
    return slots.size === 0;
  }

  // Commands in flight.

  in(shard: GroupId): ConnectionShard {
    let used = this.shards.get(shard);
    if (used === undefined) this.shards.set(shard, (used = new ConnectionShard(this, this.deps.clock)));
    return used;
  }

  onLost(): void {
    this.isRoundOver = true;
    this.isSettled = false;
  }

  onUnstored(sequence: number): void {
    this.lastFailure = Math.max(this.lastFailure, sequence);
  }

  expire(): void {
    this.renewAtMs = 0;
  }

  get hasUnknownPops(): boolean {
    for (const { unknownPops } of this.shards.values()) if (unknownPops.length > 0) return true;
    return false;
  }

  // Releasing stored replies.

  /** Whether a shard may redeliver a pop, or holds much memory, until the client acknowledges more. */
  get needsAcknowledgment(): boolean {
    for (const { bytes, lastNumber } of this.shards.values())
      if (bytes >= BLOCKED_BYTES_MAX && lastNumber > this.acknowledged) return true;
    return false;
  }

  /** The client has the replies up to this number. It is sent to the shards even if the connection closes. */
  acknowledge(sequence: number): void {
    if (sequence <= this.acknowledged) return;
    this.acknowledged = sequence;
    this.releaseSoon();
  }

  /** Releases even the stored replies that are too small to be worth a write. */
  releaseAll(): void {
    for (const stored of this.shards.values()) {
      if (stored.acknowledged >= Math.max(stored.lastSent, stored.lastNumber)) continue;
      stored.bytes = Math.max(stored.bytes, RELEASE_BYTES);
      this.releaseSoon();
    }
  }

  private releaseSoon(): void {
    if (this.isReleaseScheduled || this.shards.size === 0) return;
    this.isReleaseScheduled = true;
    this.deps.timers.after(RELEASE_MS, this.release);
  }

  private readonly release = (): void => {
    const { acknowledged, deps } = this;
    this.isReleaseScheduled = false;
    if (this.isExpired || deps.dispatcher.isStopped === true) return;
    if (this.isClosed) this.close();
    this.onReleasable(this);
    for (const [shard, stored] of this.shards) {
      const { unknownPops } = stored;
      if (deps.map().shard(shard) === null) unknownPops.length = 0;
      if (deps.map().shard(shard) === null || stored.isReleasing) continue;
      // The last pop is undone first, which restores a list's order.
      const pop = unknownPops.at(-1);
      if (
        pop === undefined
          ? stored.bytes < RELEASE_BYTES || stored.acknowledged >= acknowledged
          : pop > acknowledged
      )
        continue;
      stored.isReleasing = true;
      const tag = stored.tagOf(pop ?? acknowledged + 1, pop === undefined ? 0 : SHAPE_UNDO);
      this.ask(Op.releaseReplies, shard, tag, ([result]) => {
        stored.isReleasing = false;
        if (result === Tag.ok && pop === undefined) stored.confirm(acknowledged);
        else if (result === Tag.ok) unknownPops.splice(unknownPops.indexOf(pop as number), 1);
        if (stored.bytes > 0 || unknownPops.length > 0) this.releaseSoon();
      });
    }
  };

  private ask(op: Op, shard: GroupId, tag: ConnectionTag, done: (result: Uint8Array) => void): void {
    const client = internalClient((_token, bytes, start, end) => done(copyBytes(bytes, start, end)));
    this.submit(op, shard, tag, client);
  }

  private submit(op: Op, shard: GroupId, tag: ConnectionTag, client: GatewayClient): void {
    const { dispatcher, clock, limits } = this.deps;
    const w = new ByteWriter(64);
    beginCommand(w, op);
    allowSlices(w.buffer, 0);
    tag.write(w);
    const request = Request.of(w.view(), clock.monoMs() + limits.requestTimeoutMs);
    dispatcher.submit(client, request.until(Infinity).toShard(shard));
  }
}

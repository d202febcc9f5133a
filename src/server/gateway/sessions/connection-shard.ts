/**
 * A resumable connection's commands in one shard (docs/design/sessions.md#resumable-connections): their order, their wait
 * for room, and what the shard still stores for them.
 *
 * Invariant: the commands in flight have ascending numbers, and each names the one before it. So those that run are a
 * prefix, and the rest can be resent without changing the order.
 */
import type { ByteWriter, MonoMs } from '../../../foundation/base/index.js';
import { LONG_REPLY_STORED_MS } from '../../../shard/kv/index.js';
import type { ConnectionTag } from '../../../shard/protocol/index.js';

/** A command that found no room is resent less often the longer it has waited, because each attempt is written to the log. */
const ROOM_RETRY_MS_MIN = 50;
const ROOM_RETRY_MS_MAX = 500;
const ROOM_RETRY_RATIO = 1 / 8;
/** By then, the shard has dropped the replies that the user's other connections haven't acknowledged. */
const ROOM_WAIT_MS_MAX = LONG_REPLY_STORED_MS + 10_000;
const STORED_OVERHEAD_BYTES = 64;

/** The part of `ConnectionSession` that its shards share. */
interface Session {
  /** The client has the replies up to this number. */
  readonly acknowledged: number;
  /** The tag is valid until the next call. */
  tagOf(commandNumber: number, shape: number): ConnectionTag;
  /** A request may still be on its way to a shard. */
  onLost(): void;
  /** A command waits for an acknowledgment. */
  onWaiting(): void;
}

/** Why a command can't be sent yet. With `client`, it waits for its user to acknowledge replies, and doesn't time out. */
export type ConnectionWait = 'nothing' | 'shard' | 'client';

export class ConnectionShard {
  /** An upper bound on what the shard stores. It is infinite if the shard would redeliver a pop. */
  bytes = 0;
  /** The highest number that may have a stored reply. */
  lastNumber = 0;
  /** The latest acknowledgment that the shard is known to have. */
  acknowledged = 0;
  /** The last command that was sent. */
  lastSent = 0;
  /** The pops that got OUTCOME_UNKNOWN, in ascending order. The shard must keep their replies until they are undone. */
  readonly unknownPops: number[] = [];
  isReleasing = false;
  lacksRoom = false;
  /** The acknowledgment that was sent with `lastSent`. */
  private carried = 0;
  private inFlight = 0;
  private lacksRoomSinceMs: MonoMs = 0;
  private retryAtMs: MonoMs = 0;
  /** Until when the user's other connections may be the reason that there is no room. */
  private roomDueMs: MonoMs = 0;

  constructor(
    private readonly session: Session,
    private readonly clock: { monoMs(): MonoMs },
  ) {}

  /** A request without a tag has the number 0. Nothing would keep it from overtaking a rejected command. */
  waitOf(number: number): ConnectionWait {
    const { inFlight, unknownPops } = this;
    if (inFlight > 0 && (number <= this.lastSent || this.lacksRoom)) return 'shard';
    if (unknownPops.length > 0) return this.waitFor(unknownPops.at(-1) as number);
    if (!this.lacksRoom || number === 0 || this.clock.monoMs() >= this.retryAtMs) return 'nothing';
    return this.waitFor(number - 1) === 'client' || this.retryAtMs < this.roomDueMs ? 'client' : 'shard';
  }

  private waitFor(acknowledgment: number): ConnectionWait {
    if (this.session.acknowledged >= acknowledgment) return 'shard';
    this.session.onWaiting();
    return 'client';
  }

  /** Appends a command with its tag. It is in flight until `end`. */
  send(w: ByteWriter, number: number, shape: number, bytes: Uint8Array, start: number, end: number): void {
    const tag = this.tagOf(number, shape);
    if (this.inFlight++ > 0 && this.lastSent >= tag.lowestPending) tag.previous = this.lastSent;
    this.lastSent = number;
    this.carried = tag.lowestPending - 1;
    tag.appendRequest(w, bytes, start, end);
  }

  /** Appends the `resolve` for a command in doubt. */
  append(w: ByteWriter, number: number, bytes: Uint8Array, start: number, end: number): void {
    this.tagOf(number, 0).appendRequest(w, bytes, start, end);
  }

  tagOf(number: number, shape: number): ConnectionTag {
    const tag = this.session.tagOf(number, shape);
    if (this.unknownPops.length > 0) tag.lowestPending = Math.min(tag.lowestPending, ...this.unknownPops);
    return tag;
  }

  end(): void {
    this.inFlight--;
  }

  /** The client's acknowledgments keep a pop from being redelivered. */
  keepAlive(): void {}

  /** The shard has run the command, and may have stored a reply of this size. */
  onStored(number: number, bytes: number): void {
    if (number === this.lastSent) this.confirm(this.carried);
    this.lacksRoom = false;
    this.bytes += STORED_OVERHEAD_BYTES + bytes;
    this.lastNumber = Math.max(this.lastNumber, number);
  }

  /** Room for replies is freed by acknowledgments, unlike room for sessions. */
  onNoRoom(isForReply = true): void {
    const nowMs = this.clock.monoMs();
    const isNewWait = !this.lacksRoom || nowMs > this.retryAtMs + LONG_REPLY_STORED_MS;
    if (isNewWait) this.roomDueMs = isForReply ? nowMs + ROOM_WAIT_MS_MAX : 0;
    if (isNewWait) this.lacksRoomSinceMs = nowMs;
    this.lacksRoom = true;
    const pauseMs = ROOM_RETRY_RATIO * (nowMs - this.lacksRoomSinceMs);
    this.retryAtMs = nowMs + Math.min(ROOM_RETRY_MS_MAX, Math.max(ROOM_RETRY_MS_MIN, pauseMs));
  }

  onLost(): void {
    this.session.onLost();
  }

  /** The node has stopped waiting for a command that may have run. */
  onUnknown(number: number, isPop: boolean): void {
    this.onLost();
    this.bytes = Infinity;
    this.lastNumber = Math.max(this.lastNumber, number);
    if (isPop)
      this.unknownPops.splice(this.unknownPops.findLastIndex((each) => each < number) + 1, 0, number);
  }

  /** The shard has applied an acknowledgment. */
  confirm(acknowledged: number): void {
    this.acknowledged = Math.max(this.acknowledged, acknowledged);
    if (acknowledged >= this.lastNumber) this.bytes = 0;
  }
}

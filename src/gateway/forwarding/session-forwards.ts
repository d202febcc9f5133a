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
import { ByteWriter, type Counter, type MonoMs, type NodeId } from '../../base/index.js';
import { appendWithoutSession, hasSession } from '../../kv/index.js';
import type { ShardForwarder } from './shard-forwarder.js';
import type { NodeSession } from './node-session.js';
import { PendingState, type PendingTable } from '../pending-table.js';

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

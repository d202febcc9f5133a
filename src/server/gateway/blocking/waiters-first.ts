/**
 * Lets a shard's blocked clients go before later writes (docs/design/sessions.md#blocking-commands). The leader holds
 * back a write that may remove elements from a key while a blocked client may be about to get them. It exists only
 * while the shard has waiters (wait-queues.ts). It changes nothing but the moment at which a write enters the log.
 *
 * An *add* is a write that may make a key ready (key-effects.ts). A removal from a key waits for:
 * - The clients that have been woken for the key, until their tries are ahead of it, and the checks that may wake more.
 * - While the key has waiters, the adds that were in flight when the removal arrived, and its own connection's adds.
 *
 * A held removal thus takes about one commit and one round trip longer.
 *
 * Nearly every script of a job queue declares the key that its workers wait for. So that they still share log entries, a
 * script waits for another script only if that was in flight from the same connection when it arrived.
 *
 * A *new pop* is the try of a client that hasn't been woken. It waits until the clients that were in line when it arrived
 * have sent their tries, and no other write waits for it. If the elements aren't enough for those clients, it gets
 * `othersWaiting` without entering the log, and its client joins the line.
 *
 * Invariants:
 * - A connection's commands leave in order.
 * - Later writes to a key wait behind a held removal, so that new adds can't starve it. Blocking commands don't.
 * - No write is held for longer than `HOLD_MS_MAX`. A new pop waits only for a check of its keys, and for claims.
 */
import {
  assert,
  copyBytes,
  type ErrorReason,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import { CommandFlag, hasFlag, NO_QUEUE, type CommandSink } from '../../../replication/group/index.js';
import type { ShardReplica, WriteGate } from '../../../replication/shard-replica/index.js';
import { commandOfCall } from '../../../shard/kv/index.js';
import { KvError, Op, PartFlag, partFlagsOf, Tag } from '../../../shard/protocol/index.js';
import type { CancelTimer, Clock, Timers } from '../../../foundation/ports/index.js';
import { QUEUE_ID_COUNT } from '../client-queue.js';
import { commandEffectsOf, Effect, EffectReader, type EffectVisitor } from './key-effects.js';

/** Enough time to get past an unresponsive client (`CLAIM_MS`), and then serve the next one. */
export const HOLD_MS_MAX = 250;
/** If the held commands would exceed this size, all of them are released. */
const HELD_BYTES_MAX = 8 * 1024 * 1024;
const HELD_OVERHEAD_BYTES = 256;
const OTHERS_WAITING = Uint8Array.of(Tag.error, KvError.othersWaiting);

/** The state of a shard's lines when a new pop arrived. */
export interface Arrival {
  /** The consumer group that the pop reads, or ''. It doesn't compete with the readers of other groups. */
  readonly group: string;
  /** The waiters up to this rank were there first. */
  readonly lastRank: number;
  /** The checks up to this number had begun. */
  readonly lastCheck: number;
}

/** When a new pop may enter the log. With `inLine`, its client has to wait until it is woken. */
export type Turn = 'now' | 'soon' | 'inLine';

/** The keys that clients wait for in one shard. Keys are identified by `hashOfKey`. */
export interface AwaitedKeys {
  /** The keys that have waiters, or clients that were woken recently. */
  keys(): Iterable<number>;
  has(hash: number): boolean;
  hasWaiters(hash: number): boolean;
  /** Whether a client has been woken for the key and hasn't sent its try, or may be about to be woken. */
  isServing(hash: number): boolean;
  /** If this is false, no key `isServing`. */
  readonly mayBeServing: boolean;
  /** A blocking command from this node is entering the log. */
  onTry(hash: number, node: NodeId): void;
  /** Checks the key soon, if it has waiters. */
  check(hash: number): void;
  arrive(group: string): Arrival;
  turnOf(hash: number, arrival: Arrival, hasAddInFlight: boolean): Turn;
}

export interface WaitersFirstDeps {
  readonly nodeId: NodeId;
  readonly clock: Clock;
  readonly timers: Timers;
}

interface KeyUse {
  readonly hash: number;
  readonly effects: number;
}

/** A write that uses an awaited key, or is behind one that does. It is the sink of its own result. */
class Write implements CommandSink {
  readonly reroutes?: true;
  /** The adds that were in flight when this write arrived, and that it has to wait for. */
  readonly earlierAdds: Write[] = [];
  isDone = false;

  constructor(
    private readonly gate: WaitersFirst,
    readonly inner: CommandSink,
    readonly queueId: number,
    readonly uses: readonly KeyUse[],
    readonly isScript: boolean,
    private readonly deadlineMs: MonoMs | undefined,
  ) {
    if (inner.reroutes === true) this.reroutes = true;
  }

  deadlineOf(): MonoMs | undefined {
    return this.deadlineMs;
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    this.gate.onDone(this);
    this.inner.onResult(token, bytes, start, end);
  }

  keep(token: number, command: Uint8Array, start: number, end: number): void {
    this.inner.keep?.(token, command, start, end);
  }

  onRejected(
    token: number,
    reason: ErrorReason,
    leader: NodeId,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void {
    this.gate.onDone(this);
    this.inner.onRejected(token, reason, leader, bytes, start, end);
  }
}

interface Held {
  readonly write: Write;
  readonly command: Uint8Array;
  readonly token: number;
  readonly flags: number;
  readonly sinceMs: MonoMs;
}

interface NewPop extends Omit<Held, 'sinceMs'> {
  readonly arrival: Arrival;
}

/** The latest adds to one key. Writes finish in order, so waiting for these also waits for the earlier ones. */
interface Adds {
  inFlight: number;
  last: Write;
  lastWithoutScript: Write | null;
  readonly lastByQueue: Map<number, Write>;
}

export class WaitersFirst implements WriteGate, EffectVisitor {
  private held: Held[] = [];
  private heldBytes = 0;
  private newPops: NewPop[] = [];
  /** The connections that have held commands, and the keys that a removal is held for. */
  private readonly heldQueues = new Set<number>();
  private readonly heldKeys = new Set<number>();
  private readonly adds = new Map<number, Adds>();
  private readonly effects = new EffectReader(this);
  /** The awaited keys of the write that was last passed to `isNeededFor`. */
  private uses: KeyUse[] | null = null;
  private isScheduled = false;
  private cancelTimeout: CancelTimer | null = null;

  constructor(
    private readonly replica: Pick<ShardReplica, 'submitPastGate'>,
    private readonly keys: AwaitedKeys,
    private readonly deps: WaitersFirstDeps,
  ) {}

  isNeededFor(bytes: Uint8Array, start: number, end: number, queueId: number): boolean {
    if (this.held.length > 0 && this.heldBytes + end - start > HELD_BYTES_MAX) this.release(Infinity);
    this.uses = null;
    // While nothing is happening, only adds matter. Most commands, such as SET, are then let through unread.
    if (bytes[start] === Op.call && this.adds.size + this.held.length === 0 && !this.keys.mayBeServing) {
      const command = commandOfCall(bytes, start, end);
      if (command === undefined || !commandEffectsOf(command).mayAdd) return false;
    }
    this.effects.read(bytes, start, end);
    return this.uses !== null || this.heldQueues.has(queueId);
  }

  take(command: Uint8Array, sink: CommandSink, token: number, flags: number, queueId: number): void {
    const op = command[0] as number;
    // A step of a cross-shard transaction must not wait behind a connection that happens to have the same queue id.
    const isStep = op >= Op.prepare && op <= Op.forget;
    const write = new Write(
      this,
      sink,
      isStep ? NO_QUEUE : queueId,
      this.uses ?? [],
      this.effects.hasScript,
      sink.deadlineOf?.(token),
    );
    if (hasFlag(flags, CommandFlag.newPop)) return this.takeNewPop(write, command, token, flags);
    this.noteEarlierAdds(write);
    // A transaction that has locked the key already keeps others from it, including the woken clients.
    const holdsLocks = isStep && (partFlagsOf(command, 0, command.length) & PartFlag.holdsLocks) !== 0;
    if (holdsLocks || command.length > HELD_BYTES_MAX || !this.mustWait(write))
      this.send(write, command, token, flags);
    else this.hold({ write, command: copyBytes(command), token, flags, sinceMs: this.deps.clock.monoMs() });
  }

  // What a write does.

  onKey(hash: number, effects: number): void {
    if (this.keys.has(hash)) (this.uses ??= []).push({ hash, effects });
  }

  onAllKeys(): void {
    for (const hash of this.keys.keys())
      if (this.adds.has(hash) || this.keys.isServing(hash) || this.heldKeys.has(hash))
        this.onKey(hash, Effect.removes);
  }

  // When it has to wait.

  private noteEarlierAdds({ uses, isScript, queueId, earlierAdds }: Write): void {
    for (const { hash, effects } of uses) {
      const adds = this.adds.get(hash);
      if (adds === undefined || (effects & Effect.removes) === 0) continue;
      for (const add of isScript ? [adds.lastWithoutScript, adds.lastByQueue.get(queueId)] : [adds.last])
        if (add) earlierAdds.push(add);
    }
  }

  /** If the write has to wait for a key, this makes later writes to that key wait too. */
  private mustWait(write: Write): boolean {
    const { keys, heldKeys } = this;
    const { uses, queueId, isScript } = write;
    if (this.heldQueues.has(queueId)) return true;
    if (uses.some(({ effects }) => effects === Effect.tries)) return false;
    const hasEarlierAdd = write.earlierAdds.some(({ isDone }) => !isDone);
    let mustWait = false;
    for (const { hash, effects } of uses) {
      if ((effects & Effect.removes) !== 0) {
        const own = this.adds.get(hash)?.lastByQueue.get(queueId);
        const followsAdd = hasEarlierAdd || (own !== undefined && !(own.isScript && isScript));
        if (keys.isServing(hash) || (followsAdd && keys.hasWaiters(hash))) heldKeys.add(hash);
      }
      mustWait ||= heldKeys.has(hash);
    }
    return mustWait;
  }

  private hold(held: Held): void {
    const { clock, timers } = this.deps;
    const { queueId } = held.write;
    this.held.push(held);
    this.heldBytes += HELD_OVERHEAD_BYTES + held.command.length;
    if (queueId !== NO_QUEUE) this.heldQueues.add(queueId);
    this.cancelTimeout ??= timers.after(
      Math.max(0, Math.ceil(held.sinceMs + HOLD_MS_MAX - clock.monoMs())),
      () => this.release(Math.max(held.sinceMs, clock.monoMs() - HOLD_MS_MAX)),
    );
  }

  // New pops.

  private takeNewPop(write: Write, command: Uint8Array, token: number, flags: number): void {
    const arrival = this.keys.arrive(this.effects.group);
    if (this.turnOf(write, arrival) === 'now') return this.send(write, command, token, flags);
    this.newPops.push({ write, command: copyBytes(command), token, flags, arrival });
    for (const { hash } of write.uses) this.keys.check(hash);
  }

  private turnOf({ uses }: Write, arrival: Arrival): Turn {
    let turn: Turn = 'now';
    for (const { hash, effects } of uses) {
      if (effects !== Effect.tries) continue;
      const ofKey = this.keys.turnOf(hash, arrival, this.adds.has(hash));
      if (ofKey === 'inLine') return ofKey;
      if (ofKey === 'soon') turn = ofKey;
    }
    return turn;
  }

  private releaseNewPops(isForced: boolean): void {
    const { newPops } = this;
    this.newPops = [];
    for (const pop of newPops) {
      const { write, command, token, flags, arrival } = pop;
      const turn = isForced ? 'now' : this.turnOf(write, arrival);
      if (turn === 'now') this.send(write, command, token, flags);
      else if (turn === 'soon') this.newPops.push(pop);
      else write.inner.onResult(token, OTHERS_WAITING, 0, OTHERS_WAITING.length);
    }
  }

  // Sending.

  private send(write: Write, command: Uint8Array, token: number, flags: number): void {
    const { queueId } = write;
    for (const { hash, effects } of write.uses) {
      if (effects === Effect.tries && !hasFlag(flags, CommandFlag.newPop))
        this.keys.onTry(hash, Math.floor(queueId / QUEUE_ID_COUNT) || this.deps.nodeId);
      if ((effects & Effect.adds) === 0) continue;
      let adds = this.adds.get(hash);
      if (adds === undefined)
        this.adds.set(
          hash,
          (adds = { inFlight: 0, last: write, lastWithoutScript: null, lastByQueue: new Map() }),
        );
      adds.inFlight++;
      adds.last = write;
      if (!write.isScript) adds.lastWithoutScript = write;
      if (queueId !== NO_QUEUE) adds.lastByQueue.set(queueId, write);
    }
    // Each script would otherwise keep the whole chain of its predecessors in memory.
    write.earlierAdds.length = 0;
    this.replica.submitPastGate(command, 0, command.length, write, token, flags, queueId);
  }

  /** A write has been applied or rejected. */
  onDone(write: Write): void {
    assert(!write.isDone, 'a write got two results');
    write.isDone = true;
    for (const { hash, effects } of write.uses) {
      if ((effects & Effect.adds) === 0) continue;
      const adds = this.adds.get(hash) as Adds;
      if (adds.lastByQueue.get(write.queueId) === write) adds.lastByQueue.delete(write.queueId);
      if (--adds.inFlight === 0) this.adds.delete(hash);
      this.keys.check(hash);
    }
    this.releaseSoon();
  }

  /** Call this whenever a key may have stopped serving, or has lost its waiters. */
  releaseSoon(): void {
    if (this.isScheduled || this.held.length + this.newPops.length === 0) return;
    this.isScheduled = true;
    this.deps.timers.soon(() => {
      this.isScheduled = false;
      this.releaseNewPops(false);
      this.release(-Infinity);
    });
  }

  releaseAll(): void {
    this.releaseNewPops(true);
    this.release(Infinity);
  }

  /** Sends the commands that no longer have to wait, and those that have been held since `overdueMs` or earlier. */
  private release(overdueMs: MonoMs): void {
    const { held } = this;
    this.held = [];
    this.heldBytes = 0;
    this.heldQueues.clear();
    this.heldKeys.clear();
    this.cancelTimeout?.();
    this.cancelTimeout = null;
    for (const each of held) {
      const { write, command, token, flags } = each;
      if (each.sinceMs > overdueMs && this.mustWait(write)) this.hold(each);
      else this.send(write, command, token, flags);
    }
  }
}

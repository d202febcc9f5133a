/**
 * Decides when one shard's commands may be sent. This is a pure state machine without timers, links or replicas.
 * Callers pass in events and the time, and it returns what to do.
 *
 *   steady    --a command is rejected, or the leader changes--> rerouting
 *   rerouting --all responses are in, and a leader is known---> steady
 *
 * Ordering rules (docs/design/requests.md#order):
 * - Commands are sent in arrival order, to one target at a time. A connection's commands in flight take one path.
 * - No new command is sent while the route changes. Once every command in flight has a response, the rejected commands
 *   are resent in their original order, followed by the commands that arrived in the meantime.
 * - Commands that are still in flight after `DRAIN_MS` may be waiting for a lock or for memory. Only their own clients
 *   then keep waiting for them (`draining`), and the others continue with the known leader.
 * - A node that doesn't lead any more, and doesn't respond, is abandoned after `REROUTE_GRACE_MS`.
 * - A write whose response was lost is "in doubt". Before anything is resent, each such write is resolved by looking up
 *   its outcome (sessions/session-writes.ts). The write then either has its result or counts as rejected.
 * - A write that returns data is *delayed* while its client has no room for the reply. Its connection's later commands
 *   queue behind it, and other connections' commands pass it. A large command is delayed likewise while it is copied.
 * - A rejected command is superseded, and isn't resent, if a later command from its connection ran or may have run.
 */
import {
  assert,
  keepCommand,
  type GroupId,
  type MonoMs,
  type NodeId,
  type PreparedBuffer,
} from '../../../foundation/base/index.js';
import type { ClientQueue } from '../client-queue.js';

/** How long to wait for responses from a previous target. */
export const REROUTE_GRACE_MS = 1000;
/** How long all clients wait for the commands in flight. Most reroutes end sooner, without tracking single clients. */
export const DRAIN_MS = 10;
/** How long to avoid a target that rejected a command. Commands can still go to another leader during that time. */
const AVOID_MS = 25;
/**
 * Each attempt copies its commands several times, even if the target can't be reached. So a target that rejects commands
 * again is avoided in proportion to their size. Otherwise, one value of 2 MiB would create hundreds of MiB of garbage a
 * second while its shard has no leader.
 */
const RESENT_BYTES_PER_MS = 8 * 1024;
const AVOID_MS_MAX = 250;
/**
 * How long to wait before resending the commands that a busy shard has rejected. The route is rerouting meanwhile, so
 * all of the node's clients wait for that shard.
 */
const BUSY_RETRY_MS = 250;
/**
 * Rejected commands are normally resent as soon as all responses have arrived. After this many reroutes in a row, they
 * wait for the gateway's timer, because two nodes may each believe that the other is the leader.
 */
const QUICK_REROUTES_MAX = 3;

/** A waiting command. */
export interface HeldCommand {
  readonly handle: number;
  readonly sequence: number;
  readonly bytes: Uint8Array;
  /** A large command's copy for the next attempt, which has room for headers before it. */
  copy?: PreparedBuffer;
}

/** `give_up` means to stop waiting for an unresponsive target. `resume` means that the waiting commands may be sent. */
export type RouteStep = 'wait' | 'give_up' | 'resume';

export class ShardRoute {
  /** Where commands are sent; 0 while unknown. */
  target: NodeId = 0;
  /** The node that relays commands to the target (relays.ts), or 0 if they are sent directly. */
  via: NodeId = 0;
  readonly isToFollower = false;
  isRerouting = false;
  /** The number of commands in flight. */
  pending = 0;
  /** Each connection's delayed commands, in arrival order. */
  readonly delayed = new Map<ClientQueue, HeldCommand[]>();
  /** The clients that had commands in flight when a reroute ended. Their other commands are delayed until those finish. */
  readonly draining = new Set<ClientQueue>();
  /** The earlier targets that may still have commands in flight, and when each one's `REROUTE_GRACE_MS` began. */
  readonly formerTargets = new Map<NodeId, MonoMs>();
  /** True if the outcomes of writes in doubt were requested from the target during the current reroute. */
  private isResolving = false;
  private reroutingSinceMs: MonoMs = 0;
  /** Unlike `reroutingSinceMs`, this doesn't restart while the target is known to be alive. */
  private drainingSinceMs: MonoMs = 0;
  /** The number of reroutes since a command last ran. */
  private reroutesInRow = 0;
  /** The target that most recently rejected a command. */
  private avoided: NodeId = 0;
  private avoidedSinceMs: MonoMs = -Infinity;
  /** The size of the commands in `rejected`. */
  private rejectedBytes = 0;
  /** The leader that `avoided` suggested, or 0 if it suggested none. */
  private suggestedLeader: NodeId = 0;
  private resendAtMs: MonoMs = -Infinity;
  private rejected: HeldCommand[] = [];
  private held: HeldCommand[] = [];
  /** Handles of the writes that wait to be resolved. */
  private inDoubt: number[] = [];
  /**
   * For each connection, the sequence number of its latest command that ran or may have run. It is recorded only if the
   * connection has other pending commands. The map is weak because connections close.
   */
  private lastRun = new WeakMap<ClientQueue, number>();
  /** Whether `lastRun` has any elements. */
  private hasLastRun = false;

  constructor(readonly shard: GroupId) {}

  /** The number of waiting commands. */
  get waiting(): number {
    return this.rejected.length + this.held.length + this.inDoubt.length;
  }

  get hasWritesInDoubt(): boolean {
    return this.inDoubt.length > 0;
  }

  /** Whether `leader` may still be avoided. If not, the caller can skip `targetFor` and needn't read the clock. */
  mayAvoid(leader: NodeId): boolean {
    return leader === this.avoided;
  }

  /**
   * Returns the node to send to, given the known leader. While that leader is avoided, returns the node that it
   * suggested, or 0.
   */
  targetFor(leader: NodeId, nowMs: MonoMs): NodeId {
    if (leader !== this.avoided || !this.isAvoiding(nowMs)) return leader;
    return this.suggestedLeader === this.avoided ? 0 : this.suggestedLeader;
  }

  private isAvoiding(nowMs: MonoMs): boolean {
    const resendMs = this.reroutesInRow > 1 ? this.rejectedBytes / RESENT_BYTES_PER_MS : 0;
    return nowMs < this.avoidedSinceMs + Math.min(AVOID_MS_MAX, Math.max(AVOID_MS, resendMs));
  }

  /** Switches to this target. Returns false if commands must not be sent there yet. */
  turnTo(target: NodeId, via: NodeId): boolean {
    if (this.isRerouting || target === 0) return false;
    if (target === this.target && via === this.via) return true;
    if (this.pending > 0) return false;
    this.switchTo(target, via);
    return true;
  }

  onSent(): void {
    assert(!this.isRerouting || this.isResolving, 'a command was sent while its route was changing');
    this.pending++;
  }

  /** A command in flight got its response, or the response is no longer needed. */
  onFinished(): void {
    if (this.pending > 0) this.pending--;
    if (this.pending === 0 && !this.isRerouting) this.forgetLastRun();
  }

  /**
   * The node `from` didn't run a command. `suggested` is the leader that it suggested, or 0 for none. `suggested` is null if
   * that node is itself the leader and may be tried again.
   */
  onRejected(suggested: NodeId | null, nowMs: MonoMs, from = this.target): void {
    this.beginReroute(nowMs); // must come first, or `onFinished` would forget which commands ran
    this.onFinished();
    if (suggested === null) return this.onRan();
    this.avoided = from;
    this.avoidedSinceMs = nowMs;
    this.suggestedLeader = suggested;
  }

  /** The shard was busy with a long request when it rejected a command. */
  onBusy(nowMs: MonoMs): void {
    this.resendAtMs = nowMs + BUSY_RETRY_MS;
  }

  /** A command ran. */
  onRan(): void {
    this.reroutesInRow = 0;
  }

  /** A command ran or may have run, so it supersedes its connection's earlier commands. */
  onMayHaveRun(queue: ClientQueue, sequence: number): void {
    // The connection has no other command on this shard, so this one can't supersede any.
    if (!this.isRerouting && queue.readsOf(this.shard) + queue.orderedOf(this.shard) < 2) return;
    if (sequence <= (this.lastRun.get(queue) ?? 0)) return;
    this.lastRun.set(queue, sequence);
    this.hasLastRun = true;
  }

  /** Whether a later command of the same connection ran, or may have run. */
  isSuperseded(queue: ClientQueue, sequence: number): boolean {
    return sequence < (this.lastRun.get(queue) ?? 0);
  }

  private forgetLastRun(): void {
    if (!this.hasLastRun || this.draining.size > 0) return;
    this.lastRun = new WeakMap();
    this.hasLastRun = false;
  }

  /** Keeps a command that can't be sent yet. */
  hold(handle: number, sequence: number, bytes: Uint8Array, start: number, end: number): void {
    this.held.push({ handle, sequence, bytes: keepCommand(bytes, start, end) });
  }

  /** Keeps a command that was sent but didn't run. */
  holdRejected(handle: number, sequence: number, bytes: Uint8Array, start: number, end: number): void {
    this.rejected.push({ handle, sequence, bytes: keepCommand(bytes, start, end) });
    this.rejectedBytes += end - start;
  }

  /** Adds a delayed command. One that was sent and rejected is older than the commands that are already delayed. */
  delay(connection: ClientQueue, command: HeldCommand): void {
    const commands = this.delayed.get(connection) ?? [];
    const at = commands.findLastIndex(({ sequence }) => sequence <= command.sequence) + 1;
    commands.splice(at, 0, command);
    this.delayed.set(connection, commands);
  }

  holdInDoubt(handle: number): void {
    this.inDoubt.push(handle);
  }

  /**
   * Switches to this target without ending the reroute, and returns the writes whose outcomes must be requested from
   * the target.
   */
  takeInDoubt(target: NodeId, via: NodeId, nowMs: MonoMs): readonly number[] {
    this.switchTo(target, via);
    this.isResolving = true;
    this.reroutesInRow++;
    this.reroutingSinceMs = this.drainingSinceMs = nowMs;
    return this.inDoubt.splice(0);
  }

  /** Gives the target another `REROUTE_GRACE_MS` to respond. */
  restartGrace(nowMs: MonoMs): void {
    this.reroutingSinceMs = nowMs;
  }

  beginReroute(nowMs: MonoMs): void {
    if (this.isRerouting) return;
    this.isRerouting = true;
    this.reroutesInRow++;
    this.reroutingSinceMs = this.drainingSinceMs = nowMs;
  }

  /** Whether to call `step` immediately instead of at the gateway's next timer tick. */
  get isStepDue(): boolean {
    const isReady = this.isRerouting && this.pending === 0 && this.waiting > 0;
    return isReady && this.reroutesInRow <= QUICK_REROUTES_MAX;
  }

  /** Returns what to do during a reroute. `target` is where commands would be sent now, or 0 if no leader is known. */
  step(target: NodeId, nowMs: MonoMs): RouteStep {
    if (this.pending === 0)
      return this.waiting > 0 && (target === 0 || nowMs < this.resendAtMs) ? 'wait' : 'resume';
    // A target that still leads will respond, even if its commands wait for a lock or their path has changed. Giving up
    // would only make their outcomes unknown, because the other commands go to the same node.
    const isOnlyAvoided = target === 0 && this.avoided === this.target && this.isAvoiding(nowMs);
    if (target === this.target || isOnlyAvoided) return 'wait';
    return nowMs - this.reroutingSinceMs < REROUTE_GRACE_MS ? 'wait' : 'give_up';
  }

  /** Whether the reroute may end although commands are in flight. Their clients must then be added to `draining`. */
  mayResumeEarly(target: NodeId, nowMs: MonoMs): boolean {
    const isDue = nowMs >= Math.max(this.drainingSinceMs + DRAIN_MS, this.resendAtMs);
    return isDue && this.pending > 0 && target !== 0;
  }

  /** Switches to this target during a reroute, even if commands are in flight to the present one. */
  switchTo(target: NodeId, via: NodeId): void {
    if (this.pending > 0) this.formerTargets.set(this.target, this.reroutingSinceMs);
    this.formerTargets.delete(target);
    this.target = target;
    this.via = via;
  }

  /** Whether `leader` now leads the shard while commands are still in flight to another node. */
  hasLostLeadershipTo(leader: NodeId): boolean {
    return this.pending > 0 && !this.isRerouting && leader !== 0 && leader !== this.target;
  }

  /** The caller has stopped waiting for a node's responses. `pending` commands are in flight to other nodes. */
  onGivenUp(pending = 0): void {
    this.pending = pending;
  }

  /** Ends the reroute. Returns the waiting commands in the order in which they must be sent. */
  resume(isStillWanted: (command: HeldCommand) => boolean): readonly HeldCommand[] {
    const waiting = this.rejected.sort((a, b) => a.sequence - b.sequence).concat(this.held);
    this.rejected = [];
    this.rejectedBytes = 0;
    this.held = [];
    const wanted = waiting.filter(isStillWanted);
    // `isStillWanted` fails the commands that won't be resent. In response, their connections may have submitted more
    // commands, which were added to `held`.
    const all = wanted.concat(this.held);
    this.held = [];
    this.isRerouting = this.isResolving = false;
    this.forgetLastRun();
    return all;
  }

  /** Requeues commands that couldn't be sent after all, ahead of the commands that arrived in the meantime. */
  requeue(commands: readonly HeldCommand[]): void {
    this.held = [...commands, ...this.held];
  }
}

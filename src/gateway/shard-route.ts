/**
 * Decides when the commands of one shard may leave this node. A pure state machine: calls tell it what happened, and when, and
 * return what is to be done. It knows no timer, no link and no replica.
 *
 *   steady --a command is refused, or another node leads--> rerouting --all answers are there, and a leader is known--> steady
 *
 * Order (docs/decisions/0001-order-and-batching.md):
 * - Commands are sent in the order in which they came, to one target at a time, on one way there.
 * - While the route changes, no new command is sent. When everything that was sent is answered, the refused commands are sent
 *   first, in their old order, and then the commands that came meanwhile. A target that stays silent is given up after
 *   `REROUTE_GRACE_MS`.
 * - A refused command is superseded when a later command of its connection ran, or may have run: it is not sent again.
 */
import { copyBytes, type GroupId, type MonoMs, type NodeId } from '../base/index.js';
import type { ResultSink } from './gateway-port.js';

/** How long to wait for the answers of an old target. */
const REROUTE_GRACE_MS = 1000;
/** A target that refused is not asked again for this long, unless another node is known to lead. */
const AVOID_MS = 25;
/**
 * How many times in a row refused commands are sent again at once, when all answers have arrived. After that they wait for the
 * gateway's timer: two nodes may each take the other one for the leader.
 */
const QUICK_REROUTES_MAX = 3;

/** A command that waits, with a copy of its bytes. */
export interface HeldCommand {
  readonly handle: number;
  readonly sequence: number;
  readonly bytes: Uint8Array;
}

/** `give_up`: the target is silent, so don't wait for its answers any more. `resume`: the waiting commands may be sent. */
export type RouteStep = 'wait' | 'give_up' | 'resume';

export class ShardRoute {
  /** Where commands are sent; 0 while unknown. */
  target: NodeId = 0;
  /** The node that passes them on to the target (relays.ts); 0: they are sent directly. */
  via: NodeId = 0;
  isRerouting = false;
  /** Commands sent and not answered. */
  unanswered = 0;
  private lastSequence = 0;
  private reroutingSinceMs: MonoMs = 0;
  /** Reroutes since a command ran. */
  private reroutesInRow = 0;
  /** The target that refused a command last. */
  private avoided: NodeId = 0;
  private avoidedUntilMs: MonoMs = 0;
  /** The leader that `avoided` named; 0: it named none. */
  private suggestedLeader: NodeId = 0;
  private refused: HeldCommand[] = [];
  private held: HeldCommand[] = [];
  /**
   * The last command that ran, or may have run, of each connection that has other commands pending. Weak, because connections
   * end.
   */
  private lastRun = new WeakMap<ResultSink, number>();
  /** Whether `lastRun` has any elements. */
  private hasLastRun = false;

  constructor(readonly shard: GroupId) {}

  /** Commands that wait here. */
  get waiting(): number {
    return this.refused.length + this.held.length;
  }

  /** The number of a new command. */
  nextSequence(): number {
    return ++this.lastSequence;
  }

  /** The node to send to when `leader` is known to lead. While `leader` is avoided: the node that it named instead, or 0. */
  targetFor(leader: NodeId, nowMs: MonoMs): NodeId {
    if (leader !== this.avoided || nowMs >= this.avoidedUntilMs) return leader;
    return this.suggestedLeader === this.avoided ? 0 : this.suggestedLeader;
  }

  /** Sends commands to this target from now on. Returns false when they must not be sent there yet. */
  turnTo(target: NodeId, via: NodeId): boolean {
    if (this.isRerouting || target === 0) return false;
    if (target === this.target && via === this.via) return true;
    if (this.unanswered > 0) return false;
    this.target = target;
    this.via = via;
    return true;
  }

  onSent(): void {
    this.unanswered++;
  }

  /** A command that was sent is answered, or its answer is not needed any more. */
  onSettled(): void {
    if (this.unanswered > 0) this.unanswered--;
    if (this.unanswered === 0 && !this.isRerouting) this.forgetLastRun();
  }

  /** The target did not run a command. `suggested`: the leader that it named; 0: none. */
  onRefused(suggested: NodeId, nowMs: MonoMs): void {
    this.beginReroute(nowMs); // first: `onSettled` would forget which commands ran
    this.onSettled();
    this.avoided = this.target;
    this.avoidedUntilMs = nowMs + AVOID_MS;
    this.suggestedLeader = suggested;
  }

  /** A command ran. */
  onRan(sink: ResultSink, sequence: number): void {
    this.reroutesInRow = 0;
    this.onMayHaveRun(sink, sequence);
  }

  onMayHaveRun(sink: ResultSink, sequence: number): void {
    // The connection has no other command, so this one can't supersede any.
    if (!this.isRerouting && sink.unanswered.total < 2) return;
    if (sequence <= (this.lastRun.get(sink) ?? 0)) return;
    this.lastRun.set(sink, sequence);
    this.hasLastRun = true;
  }

  /** Whether a later command of the same connection ran, or may have run. */
  isSuperseded(sink: ResultSink, sequence: number): boolean {
    return sequence < (this.lastRun.get(sink) ?? 0);
  }

  private forgetLastRun(): void {
    if (!this.hasLastRun) return;
    this.lastRun = new WeakMap();
    this.hasLastRun = false;
  }

  /** Keeps a command that can't be sent yet. */
  hold(handle: number, sequence: number, bytes: Uint8Array, start: number, end: number): void {
    this.held.push({ handle, sequence, bytes: copyBytes(bytes, start, end) });
  }

  /** Keeps a command that was sent and did not run. */
  holdRefused(handle: number, sequence: number, bytes: Uint8Array, start: number, end: number): void {
    this.refused.push({ handle, sequence, bytes: copyBytes(bytes, start, end) });
  }

  beginReroute(nowMs: MonoMs): void {
    if (this.isRerouting) return;
    this.isRerouting = true;
    this.reroutesInRow++;
    this.reroutingSinceMs = nowMs;
  }

  /** Whether to call `step` at once, and not at the next tick of the gateway's timer. */
  get isStepDue(): boolean {
    const isReady = this.isRerouting && this.unanswered === 0 && this.waiting > 0;
    return isReady && this.reroutesInRow <= QUICK_REROUTES_MAX;
  }

  /** What to do while the route changes. `target` and `via`: where commands would be sent now; 0: no leader is known. */
  step(target: NodeId, via: NodeId, nowMs: MonoMs): RouteStep {
    if (this.unanswered === 0) return this.waiting > 0 && target === 0 ? 'wait' : 'resume';
    // The target is the same node, reached on another way. It will answer the commands that went the old way, and no command
    // may overtake them on the new way.
    const isOnlyWayNew = target === this.target && via !== this.via;
    return isOnlyWayNew || nowMs - this.reroutingSinceMs < REROUTE_GRACE_MS ? 'wait' : 'give_up';
  }

  /** Whether `leader` leads the shard now, while another node still has commands to answer. */
  hasLostLeadershipTo(leader: NodeId): boolean {
    return this.unanswered > 0 && !this.isRerouting && leader !== 0 && leader !== this.target;
  }

  /** The caller no longer waits for answers of the target. */
  onGivenUp(): void {
    this.unanswered = 0;
  }

  /** Ends the reroute. Returns the commands that waited, in the order in which they are to be sent. */
  resume(isStillWanted: (command: HeldCommand) => boolean): readonly HeldCommand[] {
    const waiting = this.refused.sort((a, b) => a.sequence - b.sequence).concat(this.held);
    this.refused = [];
    this.held = [];
    const wanted = waiting.filter(isStillWanted);
    // `isStillWanted` answers the commands that are not sent again. Their connections may then have sent the next command,
    // which was added to `held`.
    const all = wanted.concat(this.held);
    this.held = [];
    this.isRerouting = false;
    this.forgetLastRun();
    return all;
  }

  /** Puts back commands that could not be sent after all, in front of the commands that came meanwhile. */
  putBack(commands: readonly HeldCommand[]): void {
    this.held = [...commands, ...this.held];
  }
}

/**
 * Sends commands to the leaders of their shards, to the replica here or through the forwarder, and holds them back while a
 * shard's leader changes. When a command may leave is decided by `ShardRoute`.
 */
import { Consistency, copyBytes, type GroupId, type MonoMs, type NodeId } from '../base/index.js';
import { CommandFlag, hasFlag, isInLog, type CommandSink, type Replica } from '../group/index.js';
import type { Host } from '../host/index.js';
import type { Clock, Timers } from '../ports/index.js';
import type { LeaderHints } from '../topology/index.js';
import {
  LANE_COUNT,
  Mark,
  PendingState,
  type CommandAnswers,
  type CommandSpans,
  type PendingCounts,
  type PendingTable,
  type ResultSink,
} from './pending-commands.js';
import type { Relays } from './forwarding/relays.js';
import { encodeHops, type ShardForwarder } from './forwarding/shard-forwarder.js';
import type { GatewayMetrics } from './gateway-metrics.js';
import type { SessionWrites } from './session-writes.js';

export interface CommandRouterDeps {
  readonly nodeId: NodeId;
  readonly host: Host;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly relays: Relays;
  readonly hints: LeaderHints;
  readonly metrics: GatewayMetrics;
  readonly table: PendingTable;
  readonly answers: CommandAnswers;
  readonly spans: CommandSpans | null;
  readonly forwarder: ShardForwarder;
  readonly sessionWrites: SessionWrites;
  /** Gets the results of the replicas here. */
  readonly sink: CommandSink;
  /** Whether the shard has been retired. */
  readonly isGone: (shard: GroupId) => boolean;
}

export class CommandRouter {
  private readonly routes = new Map<GroupId, ShardRoute>();
  private readonly rerouting = new Set<ShardRoute>();
  /** A command asks for its route several times in a row. */
  private lastRoute: ShardRoute | null = null;
  private lastLane = 0;
  private isStepScheduled = false;
  private isStopped = false;

  constructor(private readonly deps: CommandRouterDeps) {}

  routeOf(shard: GroupId): ShardRoute {
    if (this.lastRoute?.shard === shard) return this.lastRoute;
    let route = this.routes.get(shard);
    if (route === undefined) {
      route = new ShardRoute(shard);
      this.routes.set(shard, route);
    }
    return (this.lastRoute = route);
  }

  // ---- sending -------------------------------------------------------------------------------------------------

  /** Sends a new command to its shard's leader, as soon as that may be. */
  submit(handle: number, bytes: Uint8Array, start: number, end: number, flags: number): void {
    const { table } = this.deps;
    const row = table.rowOf(handle);
    const route = this.routeOf(table.shardOf(row));
    if (this.trySend(route, handle, bytes, start, end, flags)) return;
    route.hold(handle, table.sequenceOf(row), bytes, start, end);
    this.reroute(route);
  }

  /**
   * Hands a read that any replica may answer to the replica on this node. Returns false when there is no such replica, or it
   * can't answer, or it leads the shard: a leader's reads keep their place among its other commands.
   */
  readHere(handle: number, bytes: Uint8Array, start: number, end: number, flags: number): boolean {
    const { table, host, nodeId, sink } = this.deps;
    const row = table.rowOf(handle);
    const replica = host.replica(table.shardOf(row));
    if (replica === null || replica.accepts || !replica.servesAnyReads) return false;
    table.setLocal(row, nodeId);
    this.deps.spans?.onSubmitted(handle, replica, flags);
    replica.submitRead(bytes, start, end, sink, handle, flags);
    return true;
  }

  /** The replica here could not answer a read of `readHere`: it goes to the leader as any other read. */
  sendToLeader(row: number, command: Uint8Array, start: number, end: number): void {
    const { table } = this.deps;
    const handle = table.handleOf(row);
    const route = this.routeOf(table.shardOf(row));
    table.setHeld(row);
    table.setLinearizable(row);
    const flags = table.sinkOf(row).unanswered.withOrder(Consistency.linearizable, route.shard);
    if (this.trySend(route, handle, command, start, end, flags)) return;
    route.holdRefused(handle, table.sequenceOf(row), command, start, end);
    this.reroute(route);
  }

  /** A command that was sent did not run: it is sent again. `suggested`: see `ShardRoute.onRefused`. */
  sendAgain(row: number, suggested: NodeId | null, command: Uint8Array, start: number, end: number): void {
    const { table } = this.deps;
    const route = this.takeBack(row, suggested);
    route.holdRefused(table.handleOf(row), table.sequenceOf(row), command, start, end);
    this.stepSoon(route);
  }

  /** A write that was sent is in doubt: the next leader is asked for its outcome. */
  resolveLater(row: number, suggested: NodeId): void {
    const route = this.takeBack(row, suggested);
    route.holdInDoubt(this.deps.table.handleOf(row));
    this.stepSoon(route);
  }

  private takeBack(row: number, suggested: NodeId | null): ShardRoute {
    const { table, clock } = this.deps;
    const route = this.routeOf(table.shardOf(row));
    route.onRefused(suggested, clock.monoMs());
    this.rerouting.add(route);
    table.setHeld(row);
    return route;
  }

  /** Sends the command to the leader of the shard. Returns false when the command has to wait. */
  private trySend(
    route: ShardRoute,
    handle: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    flags: number,
  ): boolean {
    const { nodeId, table, sessionWrites } = this.deps;
    const target = this.leaderOf(route);
    const row = table.rowOf(handle);
    if (!route.turnTo(target, this.viaOf(target)) || sessionWrites.mustWait(row)) return false;
    if (hasFlag(flags, CommandFlag.readInLog)) table.setReadInLog(row);
    if (sessionWrites.wrap(row, target === nodeId, bytes, start, end)) {
      const { wrapped } = sessionWrites;
      this.send(route, row, wrapped.buffer, 0, wrapped.length, flags);
    } else this.send(route, row, bytes, start, end, flags);
    return true;
  }

  /** Sends bytes for the command in this row to the route's target. */
  private send(
    route: ShardRoute,
    row: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    flags: number,
  ): void {
    const { nodeId, table, host, metrics, forwarder, sink } = this.deps;
    const { shard, target, via } = route;
    const handle = table.handleOf(row);
    const lane = (table.sinkOf(row).unanswered.lane ||= this.nextLane());
    table.setSent(row, target);
    route.onSent();
    if (target !== nodeId) {
      metrics.forwards.inc();
      forwarder.send(
        target,
        via,
        handle,
        shard,
        encodeHops(flags),
        table.deadlineOf(row),
        bytes,
        start,
        end,
        lane,
      );
      return;
    }
    const replica = host.replica(shard) as Replica;
    this.deps.spans?.onSubmitted(handle, replica, flags);
    if (isInLog(flags)) replica.submitWrite(bytes, start, end, sink, handle, flags, lane);
    else replica.submitRead(bytes, start, end, sink, handle, flags, false, lane);
  }

  private nextLane(): number {
    return (this.lastLane = (this.lastLane % (LANE_COUNT - 1)) + 1);
  }

  /** The node that leads the shard, as far as this one knows; 0: unknown. */
  private leaderOf(route: ShardRoute): NodeId {
    const { nodeId, host, hints, clock } = this.deps;
    const replica = host.replica(route.shard);
    if (replica?.accepts === true) return nodeId;
    const leader = replica?.leaderNode || hints.nodeOf(route.shard);
    const target = route.mayAvoid(leader) ? route.targetFor(leader, clock.monoMs()) : leader;
    return target === nodeId ? 0 : target;
  }

  private viaOf(target: NodeId): NodeId {
    return target === 0 || target === this.deps.nodeId ? 0 : this.deps.relays.viaOf(target);
  }

  // ---- answers -------------------------------------------------------------------------------------------------

  onRan(row: number): void {
    const { table } = this.deps;
    this.routeOf(table.shardOf(row)).onRan();
    if (!table.isOldestOfSink(row)) this.onMayHaveRun(row);
  }

  /** It is unknown whether the command ran, so earlier commands of its connection must not run any more. */
  onMayHaveRun(row: number): void {
    const { table } = this.deps;
    this.routeOf(table.shardOf(row)).onMayHaveRun(table.sinkOf(row), table.sequenceOf(row));
  }

  /** A command that was sent leaves the table. */
  onSettled(row: number): void {
    const route = this.routeOf(this.deps.table.shardOf(row));
    route.onSettled();
    this.stepSoon(route);
  }

  // ---- changes of leaders --------------------------------------------------------------------------------------

  reroute(route: ShardRoute): void {
    route.beginReroute(this.deps.clock.monoMs());
    this.rerouting.add(route);
  }

  /** Sends the commands that waited for a leader or for old answers, once they needn't wait any more. */
  poll(): void {
    for (const route of this.rerouting) this.step(route);
  }

  /** Begins a reroute for each shard that has another leader now, while the old one still has commands to answer. */
  followLeaders(): void {
    for (const route of this.routes.values()) {
      if (route.unanswered === 0 || route.target === this.deps.nodeId) continue;
      if (route.hasLostLeadershipTo(this.leaderOf(route))) this.reroute(route);
    }
  }

  /** Begins to empty the routes of retired shards. */
  followMap(): void {
    for (const route of this.routes.values()) if (this.deps.isGone(route.shard)) this.reroute(route);
  }

  stop(): void {
    this.isStopped = true;
  }

  private stepSoon(route: ShardRoute): void {
    if (this.isStepScheduled || !route.isStepDue) return;
    this.isStepScheduled = true;
    this.deps.timers.soon(() => {
      this.isStepScheduled = false;
      if (!this.isStopped) this.poll();
    });
  }

  private step(route: ShardRoute): void {
    const nowMs = this.deps.clock.monoMs();
    let next = this.nextStep(route, nowMs);
    if (next === 'give_up') {
      this.giveUp(route);
      next = this.nextStep(route, nowMs);
    }
    if (route.unanswered === 0 && this.deps.isGone(route.shard)) return this.close(route, nowMs);
    if (next === 'wait' || this.sendResolves(route, nowMs)) return;
    const waiting = route.resume((command) => this.isStillWanted(route, command, nowMs));
    this.rerouting.delete(route);
    for (let i = 0; i < waiting.length; i++) {
      if (this.sendHeld(route, waiting[i] as HeldCommand)) continue;
      route.putBack(waiting.slice(i));
      this.reroute(route);
      return;
    }
  }

  /** The shard has been retired, with its sessions. So nobody can resolve a write in doubt. */
  private close(route: ShardRoute, nowMs: MonoMs): void {
    const { answers, sink } = this.deps;
    for (const handle of route.takeInDoubt(0, 0, nowMs))
      answers.fail(handle, 'OUTCOME_UNKNOWN', 'its answer was lost, and its shard has been merged');
    const waiting = route.resume((command) => this.isStillWanted(route, command, nowMs));
    this.rerouting.delete(route);
    this.routes.delete(route.shard);
    this.lastRoute = null;
    for (const { handle, bytes } of waiting) sink.onRefused(handle, 'STALE_MAP', 0, bytes, 0, bytes.length);
  }

  private nextStep(route: ShardRoute, nowMs: MonoMs): RouteStep {
    const target = this.leaderOf(route);
    // The replica here learns what became of its entries as soon as it hears from a leader.
    const { nodeId } = this.deps;
    if (route.target === nodeId && (target === 0 || target === nodeId)) route.restartGrace(nowMs);
    return route.step(target, this.viaOf(target), nowMs);
  }

  /** Asks the leader for the outcomes of the writes in doubt. Returns whether other commands have to wait for the answers. */
  private sendResolves(route: ShardRoute, nowMs: MonoMs): boolean {
    if (!route.hasWritesInDoubt) return false;
    const { table, sessionWrites } = this.deps;
    const target = this.leaderOf(route);
    let mustWait = false;
    for (const handle of route.takeInDoubt(target, this.viaOf(target), nowMs)) {
      const row = table.rowOf(handle);
      if (row < 0) continue;
      mustWait ||= !table.has(row, Mark.late);
      sessionWrites.wrapResolve(row);
      const { buffer, length } = sessionWrites.wrapped;
      this.send(route, row, buffer, 0, length, CommandFlag.write + CommandFlag.alone);
    }
    return mustWait;
  }

  /** Whether the command may still be sent. If not, this call has answered it. */
  private isStillWanted(route: ShardRoute, { handle, sequence }: HeldCommand, nowMs: MonoMs): boolean {
    const { table, answers } = this.deps;
    const row = table.rowOf(handle);
    if (row < 0) return false;
    const isSuperseded = route.isSuperseded(table.sinkOf(row), sequence);
    if (!isSuperseded && nowMs < table.deadlineOf(row)) return true;
    if (!isSuperseded || table.has(row, Mark.waitsForRoom)) answers.failUnsent(row);
    else answers.fail(handle, 'UNAVAILABLE', 'the shard changed its leader, the command was not run');
    return false;
  }

  private sendHeld(route: ShardRoute, { handle, bytes }: HeldCommand): boolean {
    const { table } = this.deps;
    const row = table.rowOf(handle);
    if (row < 0) return true;
    const flags = table.sinkOf(row).unanswered.withOrder(table.flagsOf(row), route.shard);
    return this.trySend(route, handle, bytes, 0, bytes.length, flags);
  }

  /**
   * The target is silent. Its unanswered writes are resolved if they are in the node's session; the outcome of others is unknown.
   */
  private giveUp(route: ShardRoute): void {
    const { table, answers, forwarder, sessionWrites } = this.deps;
    forwarder.recall(route.target, (handle, command, start, end) => {
      const row = table.rowOf(handle);
      if (row < 0 || table.shardOf(row) !== route.shard) return false;
      sessionWrites.keep(row, command, start, end);
      return true;
    });
    for (let row = 0; row < table.rows; row++) {
      if (table.stateOf(row) !== PendingState.sent || table.shardOf(row) !== route.shard) continue;
      if (sessionWrites.onLost(row)) continue;
      this.countTimeout(row);
      const isWrite = table.isWrite(row);
      if (isWrite) this.onMayHaveRun(row);
      answers.fail(
        table.handleOf(row),
        isWrite ? 'OUTCOME_UNKNOWN' : 'UNAVAILABLE',
        'the leader went silent',
      );
    }
    route.onGivenUp();
  }

  /** Counts a command that another node did not answer in time. */
  countTimeout(row: number): void {
    const { table, nodeId, metrics } = this.deps;
    if (table.targetOf(row) !== nodeId) metrics.forwardTimeouts.inc();
  }
}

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
 * - Before that, the writes in doubt are resolved (session-writes.ts): each is then answered, or is one of the refused commands.
 * - A refused command is superseded when a later command of its connection ran, or may have run: it is not sent again.
 */
export class ShardRoute {
  /** Where commands are sent; 0 while unknown. */
  target: NodeId = 0;
  /** The node that passes them on to the target (relays.ts); 0: they are sent directly. */
  via: NodeId = 0;
  isRerouting = false;
  /** Commands sent and not answered. */
  unanswered = 0;
  /** The target was asked for the outcomes of writes in doubt, during the present reroute. */
  private isResolving = false;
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
  /** Handles of the writes that wait to be resolved. */
  private inDoubt: number[] = [];
  /**
   * The last command that ran, or may have run, of each connection that has other commands pending. Weak, because connections
   * end.
   */
  private lastRun = new WeakMap<PendingCounts, number>();
  /** Whether `lastRun` has any elements. */
  private hasLastRun = false;

  constructor(readonly shard: GroupId) {}

  /** Commands that wait here. */
  get waiting(): number {
    return this.refused.length + this.held.length + this.inDoubt.length;
  }

  get hasWritesInDoubt(): boolean {
    return this.inDoubt.length > 0;
  }

  /** Whether `targetFor` depends on the time. */
  mayAvoid(leader: NodeId): boolean {
    return leader === this.avoided;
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

  /** The target did not run a command. `suggested`: the leader that it named; 0: none; null: it leads, and may be asked again. */
  onRefused(suggested: NodeId | null, nowMs: MonoMs): void {
    this.beginReroute(nowMs); // first: `onSettled` would forget which commands ran
    this.onSettled();
    if (suggested === null) return this.onRan();
    this.avoided = this.target;
    this.avoidedUntilMs = nowMs + AVOID_MS;
    this.suggestedLeader = suggested;
  }

  /** A command ran. */
  onRan(): void {
    this.reroutesInRow = 0;
  }

  /** A command ran or may have run, and so supersedes the earlier ones of its connection. */
  onMayHaveRun(sink: ResultSink, sequence: number): void {
    // The connection has no other command on this shard, so this one can't supersede any.
    const { unanswered } = sink;
    if (!this.isRerouting && unanswered.readsOf(this.shard) + unanswered.orderedOf(this.shard) < 2) return;
    if (sequence <= (this.lastRun.get(unanswered) ?? 0)) return;
    this.lastRun.set(unanswered, sequence);
    this.hasLastRun = true;
  }

  /** Whether a later command of the same connection ran, or may have run. */
  isSuperseded(sink: ResultSink, sequence: number): boolean {
    return sequence < (this.lastRun.get(sink.unanswered) ?? 0);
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

  holdInDoubt(handle: number): void {
    this.inDoubt.push(handle);
  }

  /** Turns to this target, without ending the reroute, and returns the writes that it is to resolve. */
  takeInDoubt(target: NodeId, via: NodeId, nowMs: MonoMs): readonly number[] {
    this.target = target;
    this.via = via;
    this.isResolving = true;
    this.reroutesInRow++;
    this.restartGrace(nowMs);
    return this.inDoubt.splice(0);
  }

  /** The target gets another `REROUTE_GRACE_MS` for its answers. */
  restartGrace(nowMs: MonoMs): void {
    this.reroutingSinceMs = nowMs;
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
    // A slow leader would be no faster if it were asked again.
    if (this.isResolving && target === this.target) return 'wait';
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
    this.isRerouting = this.isResolving = false;
    this.forgetLastRun();
    return all;
  }

  /** Puts back commands that could not be sent after all, in front of the commands that came meanwhile. */
  putBack(commands: readonly HeldCommand[]): void {
    this.held = [...commands, ...this.held];
  }
}

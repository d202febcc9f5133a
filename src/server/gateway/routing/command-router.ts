/**
 * Sends commands to their shards' leaders, either to the local replica or through the forwarder, and holds commands
 * back during a leader change, or while their client has too many unread replies. `ShardRoute` decides when a command
 * may be sent.
 */
import {
  Consistency,
  isLarge,
  keepCommand,
  type GroupId,
  type LargeBuffers,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import {
  CommandFlag,
  consistencyOf,
  hasFlag,
  isInLog,
  type CommandSink,
} from '../../../replication/group/index.js';
import type { ShardReplica } from '../../../replication/shard-replica/index.js';
import type { Host } from '../../../replication/host/index.js';
import { COMMAND_HEADER_BYTES } from '../../../shard/protocol/index.js';
import type { Timers } from '../../../foundation/ports/index.js';
import type { BusyShards } from '../busy-shards.js';
import type { ClientQueue } from '../client-queue.js';
import type { CommandReplies } from '../pending/command-replies.js';
import type { CommandSpans } from '../pending/command-spans.js';
import { Mark, PendingState, type PendingTable } from '../pending/pending-table.js';
import type { ShardForwarder } from '../forwarding/shard-forwarder.js';
import type { GatewayMetrics } from '../gateway-metrics.js';
import type { Deadlines } from '../replies/deadline.js';
import type { ConnectionWait } from '../sessions/connection-shard.js';
import type { SessionWrites } from '../sessions/session-writes.js';
import { LocalReads } from './local-reads.js';
import type { NeighborsDeps } from './neighbors.js';
import { REROUTE_GRACE_MS, ShardRoute, type HeldCommand, type RouteStep } from './shard-route.js';

/** The room before a large command's copy, for its session fields and the header of its frame. */
const HEADROOM_BYTES = 1024;

export interface CommandRouterDeps extends NeighborsDeps {
  readonly host: Host;
  readonly timers: Timers;
  readonly metrics: GatewayMetrics;
  readonly table: PendingTable;
  readonly deadlines: Deadlines;
  readonly replies: CommandReplies;
  readonly spans: CommandSpans | null;
  readonly forwarder: ShardForwarder;
  readonly sessionWrites: SessionWrites;
  /** Receives the results from local replicas. */
  readonly sink: CommandSink;
  readonly busy: BusyShards;
  readonly largeBuffers: LargeBuffers;
  /** Whether the shard has been retired. */
  readonly isGone: (shard: GroupId) => boolean;
}

export class CommandRouter {
  private readonly routes = new Map<GroupId, ShardRoute>();
  private readonly rerouting = new Set<ShardRoute>();
  /** The routes that have delayed commands. */
  private readonly delaying = new Set<ShardRoute>();
  /** A cache, because each command looks up its route several times in a row. */
  private lastRoute: ShardRoute | null = null;
  private isStepScheduled = false;
  private isStopped = false;

  readonly localReads: LocalReads;

  constructor(private readonly deps: CommandRouterDeps) {
    this.localReads = new LocalReads(deps, (pendingIndex, bytes, mayFollowLog) =>
      this.sendToLeader(pendingIndex, bytes, 0, bytes.length, mayFollowLog),
    );
  }

  routeOf(shard: GroupId): ShardRoute {
    if (this.lastRoute?.shard === shard) return this.lastRoute;
    let route = this.routes.get(shard);
    if (route === undefined) {
      route = new ShardRoute(shard);
      this.routes.set(shard, route);
    }
    return (this.lastRoute = route);
  }

  // Sending.

  /** Gives a new command to a follower nearby, or sends it to its shard's leader as soon as the route allows it. */
  submit(handle: number, bytes: Uint8Array, start: number, end: number, flags: number): void {
    const { table } = this.deps;
    const pendingIndex = table.indexOf(handle);
    if (this.localReads.take(pendingIndex, bytes, start, end)) return;
    this.localReads.recall(table.queueOf(pendingIndex), table.shardOf(pendingIndex));
    const route = this.routeOf(table.shardOf(pendingIndex));
    if (!route.isRerouting && this.mustDelay(route, pendingIndex, end - start))
      return this.delay(route, {
        handle,
        sequence: table.sequenceOf(pendingIndex),
        bytes: keepCommand(bytes, start, end),
      });
    if (this.trySend(route, handle, bytes, start, end, flags)) return;
    route.hold(handle, table.sequenceOf(pendingIndex), bytes, start, end);
    this.reroute(route);
  }

  /**
   * Sends a read that a follower didn't serve. `mayFollowLog` means that earlier commands of its client may be
   * in the log. That can't be the case for a linearizable read that the follower had accepted.
   */
  sendToLeader(
    pendingIndex: number,
    command: Uint8Array,
    start: number,
    end: number,
    mayFollowLog = false,
  ): void {
    const { table } = this.deps;
    const handle = table.handleOf(pendingIndex);
    const route = this.routeOf(table.shardOf(pendingIndex));
    const wasStale = consistencyOf(table.flagsOf(pendingIndex)) === Consistency.stale;
    table.setHeld(pendingIndex);
    table.setLinearizable(pendingIndex);
    let flags = table.flagsOf(pendingIndex);
    if (mayFollowLog || wasStale) flags = table.queueOf(pendingIndex).withOrder(flags, route.shard);
    const sequence = table.sequenceOf(pendingIndex);
    if (!route.isRerouting && this.mustDelay(route, pendingIndex, end - start))
      return this.delay(route, { handle, sequence, bytes: keepCommand(command, start, end) });
    if (this.trySend(route, handle, command, start, end, flags)) return;
    route.hold(handle, sequence, command, start, end);
    this.reroute(route);
  }

  /** Resends a command that was sent but didn't run. For `suggested`, see `ShardRoute.onRejected`. */
  sendAgain(
    pendingIndex: number,
    suggested: NodeId | null,
    command: Uint8Array,
    start: number,
    end: number,
  ): void {
    const { table } = this.deps;
    const route = this.takeBack(pendingIndex, suggested);
    route.holdRejected(table.handleOf(pendingIndex), table.sequenceOf(pendingIndex), command, start, end);
    this.stepSoon(route);
  }

  /** Resends a resumable connection's command that its shard has rejected. Other connections don't wait for it. */
  sendInOrder(pendingIndex: number, bytes: Uint8Array): void {
    const { table } = this.deps;
    const route = this.routeOf(table.shardOf(pendingIndex));
    route.onRan();
    table.setHeld(pendingIndex);
    this.delay(route, {
      handle: table.handleOf(pendingIndex),
      sequence: table.sequenceOf(pendingIndex),
      bytes,
    });
    this.onFinished(pendingIndex);
  }

  /**
   * Queues a write that is in doubt, which means that its response was lost. Its outcome is requested from the next
   * leader.
   */
  resolveLater(pendingIndex: number, suggested: NodeId): void {
    const route = this.takeBack(pendingIndex, suggested);
    route.holdInDoubt(this.deps.table.handleOf(pendingIndex));
    this.stepSoon(route);
  }

  private takeBack(pendingIndex: number, suggested: NodeId | null): ShardRoute {
    const { table, clock, busy } = this.deps;
    const route = this.routeOf(table.shardOf(pendingIndex));
    route.onRejected(suggested, clock.monoMs(), table.targetOf(pendingIndex));
    if (busy.has(route.shard)) route.onBusy(clock.monoMs());
    this.rerouting.add(route);
    table.setHeld(pendingIndex);
    return route;
  }

  /** Sends the command to its shard's leader. Returns false if the command has to wait. */
  private trySend(
    route: ShardRoute,
    handle: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    flags: number,
  ): boolean {
    const { nodeId, table, sessionWrites } = this.deps;
    const pendingIndex = table.indexOf(handle);
    if (!this.turnToLeader(route, pendingIndex, flags)) return false;
    if (sessionWrites.wrap(pendingIndex, route.target === nodeId, bytes, start, end))
      this.sendWrapped(route, pendingIndex, flags);
    else this.send(route, pendingIndex, bytes, start, end, flags);
    return true;
  }

  private sendWrapped(route: ShardRoute, pendingIndex: number, flags: number): void {
    const { wrapped } = this.deps.sessionWrites;
    this.send(route, pendingIndex, wrapped.writer.buffer, 0, wrapped.writer.length, flags);
    wrapped.release();
  }

  /** Like `trySend`, for the bytes of `HeldCommand.copy`. The headers are added in place. */
  private trySendCopy(route: ShardRoute, pendingIndex: number, copy: Uint8Array, flags: number): boolean {
    const { nodeId, sessionWrites, metrics, forwarder } = this.deps;
    if (!this.turnToLeader(route, pendingIndex, flags)) return false;
    const isLocal = route.target === nodeId;
    const operandsAt = HEADROOM_BYTES + COMMAND_HEADER_BYTES;
    let start = HEADROOM_BYTES;
    if (sessionWrites.wrap(pendingIndex, isLocal, copy, start, operandsAt)) {
      const { wrapped } = sessionWrites;
      start = operandsAt - wrapped.writer.length;
      copy.set(wrapped.writer.view(), start);
      wrapped.release();
    }
    if (isLocal) this.send(route, pendingIndex, copy, start, copy.length, flags);
    else {
      this.beginSending(route, pendingIndex);
      metrics.forwards.inc();
      forwarder.sendInPlace(route, pendingIndex, flags, copy, start);
    }
    return true;
  }

  /** Makes the shard's leader the route's target. Returns false if the command has to wait. */
  private turnToLeader(route: ShardRoute, pendingIndex: number, flags: number): boolean {
    const { table } = this.deps;
    const target = this.leaderOf(route);
    if (!route.turnTo(target, this.viaOf(target))) return false;
    if (hasFlag(flags, CommandFlag.readInLog)) table.setReadInLog(pendingIndex);
    return true;
  }

  /** Records that the command is in flight, and returns its queue's id. */
  private beginSending(route: ShardRoute, pendingIndex: number): number {
    const { table } = this.deps;
    table.setSent(pendingIndex, route.target);
    route.onSent();
    return table.queueOf(pendingIndex).id;
  }

  /** Sends `bytes` to the route's target. */
  private send(
    route: ShardRoute,
    pendingIndex: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    flags: number,
  ): void {
    const { nodeId, table, host, metrics, forwarder, sink } = this.deps;
    const { shard, target } = route;
    const handle = table.handleOf(pendingIndex);
    const queueId = this.beginSending(route, pendingIndex);
    if (target !== nodeId) {
      metrics.forwards.inc();
      forwarder.send(route, pendingIndex, flags, bytes, start, end);
      return;
    }
    const replica = host.shard(shard) as ShardReplica;
    this.deps.spans?.onSubmitted(handle, replica, flags);
    if (isInLog(flags)) replica.submitWrite(bytes, start, end, sink, handle, flags, queueId);
    else replica.submitRead(bytes, start, end, sink, handle, flags, queueId);
  }

  /** Returns the node that this node believes to be the shard's leader, or 0 if unknown. */
  private leaderOf(route: ShardRoute): NodeId {
    const { nodeId, host, hints, clock } = this.deps;
    const replica = host.shard(route.shard);
    if (replica?.accepts === true) return nodeId;
    const leader = replica?.leaderNode || hints.nodeOf(route.shard);
    const target = route.mayAvoid(leader) ? route.targetFor(leader, clock.monoMs()) : leader;
    return target === nodeId ? 0 : target;
  }

  private viaOf(target: NodeId): NodeId {
    return target === 0 || target === this.deps.nodeId ? 0 : this.deps.relays.viaOf(target);
  }

  // Delayed commands.

  /** Whether the command must wait for its client to read, for room in a session or for its copy, or is behind a command that does. */
  private mustDelay(route: ShardRoute, pendingIndex: number, commandBytes: number): boolean {
    const { table } = this.deps;
    const { delayed } = route;
    return (
      (delayed.size > 0 && delayed.has(table.queueOf(pendingIndex))) ||
      this.waitsForClient(pendingIndex) ||
      this.deps.sessionWrites.mustWait(pendingIndex) ||
      this.connectionWaitOf(pendingIndex) !== 'nothing' ||
      (isLarge(commandBytes) && this.getsHeaders(route, pendingIndex))
    );
  }

  /** Whether the command will be put in a session or a frame. */
  private getsHeaders(route: ShardRoute, pendingIndex: number): boolean {
    const { table, nodeId } = this.deps;
    const leader = this.leaderOf(route);
    return leader !== 0 && (leader !== nodeId || table.has(pendingIndex, Mark.needsSession | Mark.tagged));
  }

  /** Whether a large command's copy isn't ready yet. Starts the copy if necessary. */
  private waitsForCopy(route: ShardRoute, pendingIndex: number, command: HeldCommand): boolean {
    const { table, largeBuffers } = this.deps;
    const { handle, bytes } = command;
    if (isLarge(bytes.length) && this.getsHeaders(route, pendingIndex)) {
      const user = {
        isWanted: () => !this.isStopped && table.indexOf(handle) >= 0,
        onReady: () => this.poll(),
      };
      command.copy ??= largeBuffers.prepare(HEADROOM_BYTES + bytes.length, user, bytes, HEADROOM_BYTES);
    }
    return command.copy?.isReady === false;
  }

  /**
   * A command whose keys may have moved is sent regardless, and its shard rejects it. The connection's earlier commands
   * can't be rerouted until then, and there may be no room before they have their replies.
   */
  private waitsForClient(pendingIndex: number): boolean {
    const { table } = this.deps;
    return table.lacksRoomForReply(pendingIndex) && table.viewOf(pendingIndex)?.isCurrent !== false;
  }

  private connectionWaitOf(pendingIndex: number): ConnectionWait {
    const { table } = this.deps;
    const { session } = table.queueOf(pendingIndex);
    const connection = session?.shards.get(table.shardOf(pendingIndex));
    return connection?.waitOf(table.commandNumberOf(pendingIndex)) ?? 'nothing';
  }

  private delay(route: ShardRoute, command: HeldCommand): void {
    const { table } = this.deps;
    const queue = table.queueOf(table.indexOf(command.handle));
    route.delay(queue, command);
    this.delaying.add(route);
    if (!route.draining.has(queue)) this.beginWaiting(route, command);
  }

  private beginWaiting(route: ShardRoute, command: HeldCommand): void {
    const { table, deadlines, sessionWrites } = this.deps;
    const pendingIndex = table.indexOf(command.handle);
    table.mark(pendingIndex, sessionWrites.mustWait(pendingIndex) ? Mark.waitsForRoom : Mark.waitsForClient);
    deadlines.reserveTimeToRun(pendingIndex);
    this.waitsForCopy(route, pendingIndex, command);
  }

  /** Lets the clients that have commands in flight wait for them, so that the others don't have to, even on a new path. */
  private beginDraining(route: ShardRoute): void {
    const { table } = this.deps;
    const target = this.leaderOf(route);
    route.switchTo(target, this.viaOf(target));
    for (let pendingIndex = 0; pendingIndex < table.indexEnd; pendingIndex++) {
      if (!this.isInFlight(route, pendingIndex)) continue;
      const queue = table.queueOf(pendingIndex);
      route.draining.add(queue);
      if (!route.delayed.has(queue)) route.delayed.set(queue, []);
      this.delaying.add(route);
    }
  }

  /** Returns false if the client's delayed commands still have to wait for its commands in flight. */
  private endDraining(route: ShardRoute, queue: ClientQueue, commands: readonly HeldCommand[]): boolean {
    const { table, clock } = this.deps;
    if (route.isRerouting) return false;
    for (let pendingIndex = queue.newestIndex; pendingIndex >= 0; pendingIndex = table.olderOf(pendingIndex))
      if (this.isInFlight(route, pendingIndex)) return false;
    // A failure may make the client submit more commands, which are appended.
    for (const command of commands)
      if (this.isStillWanted(route, command, clock.monoMs())) this.beginWaiting(route, command);
    route.draining.delete(queue);
    return true;
  }

  private isInFlight({ shard }: ShardRoute, pendingIndex: number): boolean {
    const { table } = this.deps;
    return table.stateOf(pendingIndex) === PendingState.sent && table.shardOf(pendingIndex) === shard;
  }

  /** Sends each connection's delayed commands in order, up to the first one that still has to wait. */
  private sendDelayed(route: ShardRoute): void {
    for (const [connection, commands] of route.delayed) {
      if (route.draining.has(connection) && !this.endDraining(route, connection, commands)) continue;
      const waitingAt = commands.findIndex((command) => !this.trySendDelayed(route, command));
      if (waitingAt < 0) route.delayed.delete(connection);
      else commands.splice(0, waitingAt);
    }
    if (route.delayed.size === 0) this.delaying.delete(route);
  }

  /** Returns false if the command still has to wait. */
  private trySendDelayed(route: ShardRoute, command: HeldCommand): boolean {
    const { table, deadlines, clock } = this.deps;
    const pendingIndex = table.indexOf(command.handle);
    if (pendingIndex < 0) return true;
    const mustWait = this.waitsForClient(pendingIndex) || this.waitsForCopy(route, pendingIndex, command);
    const wait = this.connectionWaitOf(pendingIndex);
    if (mustWait || wait === 'client') deadlines.onWaitingForClient(pendingIndex);
    // An overdue command is left for the gateway to fail.
    if (mustWait || wait !== 'nothing' || deadlines.of(pendingIndex) <= clock.monoMs()) return false;
    if (this.deps.sessionWrites.mustWait(pendingIndex)) return false;
    const isSent = this.sendHeld(route, command);
    if (isSent) table.unmark(pendingIndex, Mark.waitsForClient);
    else this.reroute(route);
    return isSent;
  }

  // Responses.

  onRan(pendingIndex: number): void {
    const { table } = this.deps;
    this.routeOf(table.shardOf(pendingIndex)).onRan();
    if (table.mayFollowOnShard(pendingIndex)) this.onMayHaveRun(pendingIndex);
  }

  /**
   * Records that the command ran or may have run. Earlier commands from the same connection won't be resent, because
   * they would run out of order.
   */
  onMayHaveRun(pendingIndex: number): void {
    const { table } = this.deps;
    this.routeOf(table.shardOf(pendingIndex)).onMayHaveRun(
      table.queueOf(pendingIndex),
      table.sequenceOf(pendingIndex),
    );
  }

  /** Called when a command that was sent is removed from the table. */
  onFinished(pendingIndex: number): void {
    const route = this.routeOf(this.deps.table.shardOf(pendingIndex));
    route.onFinished();
    this.stepSoon(route);
    if (route.delayed.size === 0) return;
    const queue = this.deps.table.queueOf(pendingIndex);
    if ((queue.session !== null && route.delayed.has(queue)) || route.draining.has(queue)) this.pollSoon();
  }

  // Leader changes.

  reroute(route: ShardRoute): void {
    route.beginReroute(this.deps.clock.monoMs());
    this.rerouting.add(route);
  }

  /** Sends the commands that were waiting for a leader or for earlier responses, if they can now be sent. */
  poll(): void {
    this.localReads.poll();
    for (const route of this.rerouting) this.step(route);
    for (const route of this.delaying) this.sendDelayed(route);
  }

  /** Starts a reroute for each shard whose leader has changed while commands are still in flight to the old leader. */
  followLeaders(): void {
    for (const route of this.routes.values()) {
      if (route.formerTargets.size > 0) this.giveUpFormerTargets(route);
      if (route.pending === 0 || route.target === this.deps.nodeId) continue;
      if (route.hasLostLeadershipTo(this.leaderOf(route))) this.reroute(route);
    }
  }

  private giveUpFormerTargets(route: ShardRoute): void {
    const nowMs = this.deps.clock.monoMs();
    const leader = this.leaderOf(route);
    for (const [node, sinceMs] of route.formerTargets) {
      if (node === leader || this.isWorthWaitingFor(route, node, leader))
        route.formerTargets.set(node, nowMs);
      else if (nowMs - sinceMs >= REROUTE_GRACE_MS) {
        route.formerTargets.delete(node);
        this.giveUp(route, node);
      }
    }
  }

  /** Starts draining the routes of retired shards. */
  followMap(): void {
    for (const route of this.routes.values()) if (this.deps.isGone(route.shard)) this.reroute(route);
  }

  stop(): void {
    this.isStopped = true;
  }

  private stepSoon(route: ShardRoute): void {
    if (route.isStepDue) this.pollSoon();
  }

  private pollSoon(): void {
    if (this.isStepScheduled) return;
    this.isStepScheduled = true;
    this.deps.timers.soon(this.runStep);
  }

  /** As a closure in `stepSoon`, this would allocate a context in every call. */
  private readonly runStep = (): void => {
    this.isStepScheduled = false;
    if (!this.isStopped) this.poll();
  };

  private step(route: ShardRoute): void {
    const nowMs = this.deps.clock.monoMs();
    let next = this.nextStep(route, nowMs);
    if (next === 'give_up') {
      this.giveUp(route, route.target);
      next = route.pending > 0 ? 'wait' : this.nextStep(route, nowMs);
    }
    if (route.pending === 0 && this.deps.isGone(route.shard)) return this.close(route, nowMs);
    if (
      next === 'wait' &&
      (this.deps.busy.has(route.shard) || !route.mayResumeEarly(this.leaderOf(route), nowMs))
    )
      return;
    if (this.sendResolves(route, nowMs)) return;
    if (next === 'wait') this.beginDraining(route);
    const waiting = route.resume((command) => this.isStillWanted(route, command, nowMs));
    this.rerouting.delete(route);
    for (let i = 0; i < waiting.length; i++) {
      const command = waiting[i] as HeldCommand;
      const pendingIndex = this.deps.table.indexOf(command.handle);
      if (pendingIndex >= 0 && this.mustDelay(route, pendingIndex, command.bytes.length))
        this.delay(route, command);
      else if (!this.sendHeld(route, command)) {
        route.requeue(waiting.slice(i));
        return this.reroute(route);
      }
    }
  }

  /** Closes a retired shard's route. The shard's sessions are gone too, so writes in doubt can't be resolved. */
  private close(route: ShardRoute, nowMs: MonoMs): void {
    const { replies, sink } = this.deps;
    for (const handle of route.takeInDoubt(0, 0, nowMs))
      replies.fail(handle, 'OUTCOME_UNKNOWN', 'the reply was lost, and the shard has since been merged');
    const waiting = route.resume((command) => this.isStillWanted(route, command, nowMs));
    this.rerouting.delete(route);
    this.delaying.delete(route);
    this.routes.delete(route.shard);
    this.lastRoute = null;
    for (const { handle, bytes } of [...waiting, ...[...route.delayed.values()].flat()])
      sink.onRejected(handle, 'STALE_MAP', 0, bytes, 0, bytes.length);
  }

  private nextStep(route: ShardRoute, nowMs: MonoMs): RouteStep {
    const target = this.leaderOf(route);
    if (this.isWorthWaitingFor(route, route.target, target)) route.restartGrace(nowMs);
    return route.step(target, nowMs);
  }

  /**
   * Keep waiting for the local replica while no other leader is known. It learns whether its entries were committed as
   * soon as a leader contacts it. Do the same for a leader that is known to be busy.
   */
  private isWorthWaitingFor({ shard }: ShardRoute, node: NodeId, leader: NodeId): boolean {
    const isAlive = node === this.deps.nodeId || this.deps.busy.has(shard);
    return isAlive && (leader === 0 || leader === node);
  }

  /**
   * Requests the outcomes of the writes in doubt from the leader. Returns whether other commands must wait for the
   * responses.
   */
  private sendResolves(route: ShardRoute, nowMs: MonoMs): boolean {
    if (!route.hasWritesInDoubt) return false;
    const { table, sessionWrites } = this.deps;
    const target = this.leaderOf(route);
    let mustWait = false;
    for (const handle of route.takeInDoubt(target, this.viaOf(target), nowMs)) {
      const pendingIndex = table.indexOf(handle);
      if (pendingIndex < 0) continue;
      mustWait ||= !table.has(pendingIndex, Mark.late);
      sessionWrites.wrapResolve(pendingIndex);
      this.sendWrapped(route, pendingIndex, CommandFlag.write);
    }
    return mustWait;
  }

  /** Returns whether the command may still be sent. If not, the command is failed here. */
  private isStillWanted(route: ShardRoute, { handle, sequence }: HeldCommand, nowMs: MonoMs): boolean {
    const { table, replies, busy } = this.deps;
    const pendingIndex = table.indexOf(handle);
    if (pendingIndex < 0) return false;
    // The shard itself keeps later commands from overtaking one with a tag.
    const isSuperseded =
      !table.has(pendingIndex, Mark.tagged) && route.isSuperseded(table.queueOf(pendingIndex), sequence);
    if (!isSuperseded && nowMs < this.deps.deadlines.of(pendingIndex)) return true;
    if (!isSuperseded || table.has(pendingIndex, Mark.waitsForRoom) || busy.has(route.shard))
      replies.failUnsent(pendingIndex);
    else replies.fail(handle, 'UNAVAILABLE', "the shard's leader changed, and the command was not run");
    return false;
  }

  private sendHeld(route: ShardRoute, { handle, bytes, copy }: HeldCommand): boolean {
    const { table } = this.deps;
    const pendingIndex = table.indexOf(handle);
    if (pendingIndex < 0) return true;
    const flags = table.queueOf(pendingIndex).withOrder(table.flagsOf(pendingIndex), route.shard);
    if (copy?.isReady !== true) return this.trySend(route, handle, bytes, 0, bytes.length, flags);
    return this.trySendCopy(route, pendingIndex, copy.bytes, flags);
  }

  /**
   * Stops waiting for an unresponsive target. If a write was sent in one of this node's sessions, the shard remembers
   * its reply, so the outcome is looked up later (session-writes.ts). Any other write fails with OUTCOME_UNKNOWN. A read
   * is resent, unless its long result is still arriving. It has run then, so it continues outside the route.
   */
  private giveUp(route: ShardRoute, node: NodeId): void {
    const { table, replies, forwarder, sessionWrites } = this.deps;
    const isSending = forwarder.hasSentSliceWithin(node, REROUTE_GRACE_MS);
    forwarder.recall(node, (handle, command, start, end) => {
      const pendingIndex = table.indexOf(handle);
      if (pendingIndex < 0 || table.shardOf(pendingIndex) !== route.shard) return false;
      const isPlainRead = !table.isWrite(pendingIndex) && table.sessionOf(pendingIndex) === null;
      if (isSending && isPlainRead && table.has(pendingIndex, Mark.fetching)) {
        this.onMayHaveRun(pendingIndex);
        table.setDetached(pendingIndex);
      }
      if (table.stateOf(pendingIndex) === PendingState.detached) return false;
      if (!isPlainRead) sessionWrites.keep(pendingIndex, command, start, end);
      else if (sessionWrites.mayRepeat(pendingIndex)) {
        this.countTimeout(pendingIndex);
        this.sendAgain(pendingIndex, 0, command, start, end);
      }
      return true;
    });
    for (let pendingIndex = 0; pendingIndex < table.indexEnd; pendingIndex++) {
      if (!this.isInFlight(route, pendingIndex) || table.targetOf(pendingIndex) !== node) continue;
      if (sessionWrites.onLost(pendingIndex)) continue;
      this.countTimeout(pendingIndex);
      const isWrite = table.isWrite(pendingIndex);
      if (isWrite) this.onMayHaveRun(pendingIndex);
      replies.fail(
        table.handleOf(pendingIndex),
        isWrite ? 'OUTCOME_UNKNOWN' : 'UNAVAILABLE',
        "the shard's leader stopped responding",
      );
    }
    let pending = 0;
    for (let pendingIndex = 0; pendingIndex < table.indexEnd; pendingIndex++)
      if (this.isInFlight(route, pendingIndex)) pending++;
    route.onGivenUp(pending);
  }

  /** Counts a timeout if the command was forwarded to another node. */
  countTimeout(pendingIndex: number): void {
    const { table, nodeId, metrics } = this.deps;
    if (table.targetOf(pendingIndex) !== nodeId) metrics.forwardTimeouts.inc();
  }
}

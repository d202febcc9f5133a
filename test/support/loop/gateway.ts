/**
 * A gateway on a fake host. Each fake replica queues the commands that it receives, and replies when the test decides.
 */
import {
  ClientMemory,
  InputBudget,
  ByteWriter,
  MetricsRegistry,
  type ErrorReason,
  type GroupId,
  type NodeId,
} from '../../../src/foundation/base/index.js';
import { ResultSources } from '../../../src/server/gateway/streams/result-sources.js';
import { ResultStreams } from '../../../src/server/gateway/streams/result-streams.js';
import { ForwardServer } from '../../../src/server/gateway/forwarding/forward-server.js';
import { Relays } from '../../../src/server/gateway/forwarding/relays.js';
import { createGatewayMetrics } from '../../../src/server/gateway/gateway-metrics.js';
import { Request } from '../../../src/server/gateway/request.js';
import { Dispatcher } from '../../../src/server/gateway/routing/dispatcher.js';
import { SessionClock } from '../../../src/replication/host/session-clock.js';
import { SessionGrants } from '../../../src/server/gateway/sessions/sessions.js';
import {
  CommandFlag,
  consistencyOf,
  hasFlag,
  maxStalenessMsOf,
  readFlags,
  type CommandSink,
} from '../../../src/replication/group/index.js';
import type { Host } from '../../../src/replication/host/index.js';
import { KvError, putFailed, Tag } from '../../../src/shard/protocol/index.js';
import { LeaderHints, ShardMap, type ShardEntry } from '../../../src/foundation/topology/index.js';
import type { MetaState } from '../../../src/cluster/meta/index.js';
import { ForwardFrames, type ForwardFramesDeps } from '../../../src/server/node/listeners/peer-events.js';
import { describeCommand, type RecordingSink } from './commands.js';
import { makeState } from './meta.js';
import { MemoryPeers } from './peers.js';
import { LoopWorld, quietLogger } from './world.js';

export interface Handed {
  readonly text: string;
  readonly bytes: Uint8Array;
  readonly kind: 'write' | 'read';
  readonly afterReads: boolean;
  readonly isRead: boolean;
  readonly sink: CommandSink;
  readonly token: number;
  /** The queue ID of a linearizable read at a follower, or 0 for any other command. */
  readonly followerQueueId: number;
  /** The flags of a read that bypasses the log, or 0 for any other command. */
  readonly readFlags: number;
}

/** A fake replica for the gateway and the forward server. Each command stays pending until the test completes it. */
export class FakeReplica {
  serves = true;
  servesAnyReads = true;
  get accepts(): boolean {
    return this.serves;
  }
  leaderNode: NodeId = 0;
  /** Whether the replica takes linearizable reads while it doesn't lead. */
  hasFollowerReads = false;
  get servesFollowerReads(): boolean {
    return this.hasFollowerReads && !this.serves && this.servesAnyReads && this.leaderNode !== 0;
  }
  readonly readWaitMsMax = 20;
  readonly handed: Handed[] = [];
  onHanded: (command: Handed) => void = () => undefined;

  submitWrite(
    bytes: Uint8Array,
    start: number,
    end: number,
    sink: CommandSink,
    token: number,
    flags: number,
  ): void {
    this.take('write', bytes, start, end, sink, token, flags);
  }

  submitRead(
    bytes: Uint8Array,
    start: number,
    end: number,
    sink: CommandSink,
    token: number,
    flags: number,
    queueId = 0,
  ): void {
    this.take('read', bytes, start, end, sink, token, flags, this.serves ? 0 : queueId);
  }

  withdrawReads(queueId: number): void {
    const { handed } = this;
    const withdrawn = handed.filter(({ followerQueueId }) => followerQueueId === queueId);
    for (const command of withdrawn) handed.splice(handed.indexOf(command), 1);
    for (const { sink, token, bytes } of withdrawn)
      sink.onRejected(token, 'NOT_LEADER', this.leaderNode, bytes, 0, bytes.length);
  }

  private take(
    kind: 'write' | 'read',
    bytes: Uint8Array,
    start: number,
    end: number,
    sink: CommandSink,
    token: number,
    flags: number,
    followerQueueId = 0,
  ): void {
    const copy = bytes.slice(start, end);
    const command: Handed = {
      text: describeCommand(copy),
      bytes: copy,
      kind,
      afterReads: hasFlag(flags, CommandFlag.afterReads),
      isRead: !hasFlag(flags, CommandFlag.write),
      sink,
      token,
      followerQueueId,
      readFlags: kind === 'read' ? readFlags(consistencyOf(flags), maxStalenessMsOf(flags)) : 0,
    };
    this.handed.push(command);
    this.onHanded(command);
  }

  /** The oldest pending command. */
  private next(): Handed {
    const command = this.handed.shift();
    if (command === undefined) throw new Error('nothing was handed over');
    return command;
  }

  texts(): string[] {
    return this.handed.map((command) => command.text);
  }

  /** Completes the oldest command successfully. */
  ok(): void {
    const { sink, token } = this.next();
    sink.onResult(token, new Uint8Array([0xee, Tag.ok, 0xee]), 1, 2);
  }

  /** Completes the oldest command with this result. */
  reply(...result: readonly number[]): void {
    const { sink, token } = this.next();
    sink.onResult(token, Uint8Array.from([0xee, ...result, 0xee]), 1, 1 + result.length);
  }

  /** Completes the oldest command, a `resolve`, by reporting that the write never ran. */
  notApplied(): void {
    this.reply(Tag.error, KvError.notApplied);
  }

  /** Fails the oldest command with an error that isn't a rejection. */
  fail(reason: ErrorReason): void {
    const { sink, token } = this.next();
    const w = new ByteWriter();
    putFailed(w, reason, 'as the test wants', 0);
    sink.onResult(token, w.buffer, 0, w.length);
  }

  /** Rejects the oldest command without running it. */
  reject(reason: ErrorReason = 'NOT_LEADER', leader: NodeId = 0): void {
    const { sink, token, bytes } = this.next();
    const padded = new Uint8Array(bytes.length + 2);
    padded.set(bytes, 1);
    sink.onRejected(token, reason, leader, padded, 1, 1 + bytes.length);
    padded.fill(0xee);
  }
}

export class GatewayNode {
  readonly replicas = new Map<GroupId, FakeReplica>();
  readonly hints = new LeaderHints();
  readonly metrics = new MetricsRegistry();
  readonly dispatcher: Dispatcher;
  readonly server: ForwardServer;
  readonly relays: Relays;
  map: ShardMap;
  rejection: ErrorReason | null = null;
  isRestoring = false;

  constructor(
    readonly world: LoopWorld,
    peers: MemoryPeers,
    readonly id: NodeId,
    state: MetaState,
    inflightBytesMax: number,
  ) {
    this.map = shardMapOf(state);
    const host = {
      nodeId: id,
      shard: (group: GroupId) => this.replicas.get(group) ?? null,
      atTurnEnd: (run: () => void) => world.timers.soon(run),
    } as unknown as Host;
    const metrics = createGatewayMetrics(this.metrics);
    const clock = world.nodeClock();
    const timers = world.timersOf(clock);
    const network = peers.networkOf(id);
    this.relays = new Relays({
      nodeId: id,
      peers: network,
      now: () => clock.monoMs(),
      canReach: () => true,
      metrics,
      logger: quietLogger,
    });
    const { relays } = this;
    for (const node of state.nodes) if (node.id !== id) relays.onLinkUp(node.id);
    const now = (): number => clock.monoMs();
    const after = (ms: number, run: () => void): void => void timers.after(ms, run);
    const memory = new ClientMemory(Infinity, new InputBudget(Infinity, after), after);
    const sources = new ResultSources({
      nodeId: id,
      bootNumber: 1,
      memory,
      outputBytesMax: Infinity,
      now,
      timers,
    });
    const send = (node: NodeId, frame: Uint8Array): void =>
      void relays.send(node, relays.viaOf(node), 0, frame);
    const streams = new ResultStreams({
      nodeId: id,
      sources,
      timers,
      now,
      send,
      limits: { requestTimeoutMs: 5000 },
    });
    this.dispatcher = new Dispatcher({
      placer: { isOn: () => false, request: () => undefined },
      streams,
      memory,
      slicedReplyBytesMax: Infinity,
      limits: { requestTimeoutMs: 1000 },
      nodeId: id,
      host,
      clock,
      timers,
      relays,
      hints: this.hints,
      zoneOf: () => '',
      map: () => this.map,
      ownershipOf: (shard) => {
        const { epoch = 0, firstSlot, lastSlot } = this.map.shard(shard) as ShardEntry;
        return { epoch, firstSlot, lastSlot, placements: this.map.placements, next: null };
      },
      metrics,
      firstBatch: 0,
      coordinatorId: id,
      inflightBytesMax,
      writeRejection: () => this.rejection,
      readOnlyReason: () => null,
      whyLoading: () => null,
      isAnyShardLoading: () => false,
      isRestoring: () => this.isRestoring,
      sessions: new SessionGrants(id, world.entropy, new SessionClock(clock)),
    });
    this.server = new ForwardServer({
      sources,
      host,
      relays,
      metrics,
      isRestoring: () => this.isRestoring,
      isShuttingDown: () => false,
      mapVersion: () => this.map.version,
      leaderOf: (group) => this.replicas.get(group)?.leaderNode ?? this.hints.nodeOf(group),
      writeRejection: () => this.rejection,
    });
    this.nowMs = () => clock.monoMs();
    const gossip = { onMapVersion: () => undefined } as unknown as ForwardFramesDeps['gossip'];
    const { dispatcher, server: forwardServer } = this;
    const frames = new ForwardFrames({
      nodeId: id,
      relays,
      gossip,
      dispatcher,
      forwardServer,
      streams,
      logger: quietLogger,
      bus: {} as ForwardFramesDeps['bus'],
      memory: {} as ForwardFramesDeps['memory'],
      uses: {} as ForwardFramesDeps['uses'],
      shutdown: {} as ForwardFramesDeps['shutdown'],
    });
    peers.attach(id, {
      onFrame: (from, channel, frame) => {
        if (channel === 'forward') frames.onFrame(from, frame);
      },
      onLinkDown: (node, channel) => {
        if (channel !== 'forward') return;
        const wasUp = relays.onLinkDown(node);
        dispatcher.onLinkDown(node);
        if (wasUp) forwardServer.onLinkDown(node);
      },
      onDrain: (_node, channel) => {
        if (channel === 'forward') this.server.onDrain();
      },
      onLinkUp: (node, channel) => {
        if (channel === 'forward') relays.onLinkUp(node);
        dispatcher.poll();
      },
    });
  }

  readonly nowMs: () => number;

  /** The number of frames that this node relayed. */
  get passedOn(): number {
    const family = this.metrics.list().find(({ name }) => name === 'forward_passed_on_total');
    const cell = family?.cells[0]?.cell;
    return cell !== undefined && 'value' in cell ? cell.value : Number.NaN;
  }

  replica(group: GroupId): FakeReplica {
    let replica = this.replicas.get(group);
    if (replica === undefined) {
      replica = new FakeReplica();
      this.replicas.set(group, replica);
    }
    return replica;
  }

  /** Submits a command for a connection. Fails the test if a reply arrives synchronously. */
  submit(
    sink: RecordingSink,
    token: number,
    command: Uint8Array,
    withinMs = 5000,
    slot = 0,
    flags = 0,
  ): void {
    const padded = new Uint8Array(command.length + 4).fill(0xee);
    padded.set(command, 2);
    sink.quiet = true;
    const request = new Request().reset(padded, 2, 2 + command.length, token, this.nowMs() + withinMs);
    if (sink.ownDeadline !== null) request.until(sink.ownDeadline.atMs, sink.ownDeadline.renewalMs);
    this.dispatcher.submit(sink, request.toSlot(slot).with(flags));
    sink.quiet = false;
    padded.fill(0xee);
  }
}

/** Slot 0 belongs to shard 1. */
export class GatewayWorld {
  readonly world: LoopWorld;
  readonly peers: MemoryPeers;
  readonly nodes: GatewayNode[] = [];

  constructor(nodes = 2, options: { inflightBytesMax?: number; seed?: number; shards?: number } = {}) {
    this.world = new LoopWorld(options.seed);
    this.peers = new MemoryPeers(this.world.loop, true);
    const state = makeState(nodes, options.shards ?? 2, nodes);
    for (let id = 1; id <= nodes; id++) {
      this.nodes.push(
        new GatewayNode(this.world, this.peers, id, state, options.inflightBytesMax ?? 1 << 20),
      );
    }
  }

  node(id: NodeId): GatewayNode {
    const node = this.nodes[id - 1];
    if (node === undefined) throw new Error(`no node ${id}`);
    return node;
  }

  /** Notifies every node of the shard's leader in this term. */
  lead(group: GroupId, leader: NodeId, term: number): void {
    for (const node of this.nodes) {
      const replica = node.replica(group);
      replica.serves = node.id === leader;
      replica.leaderNode = leader;
      node.hints.update(group, term, 1, leader);
    }
  }

  run(ms: number): void {
    this.world.run(ms);
  }
}

export function shardMapOf(state: MetaState): ShardMap {
  const shards = state.shards.map(({ id, firstSlot, lastSlot, replicas }) => ({
    id,
    firstSlot,
    lastSlot,
    replicas: replicas.map(({ replica, node }) => ({ id: replica, node })),
  }));
  return new ShardMap(state.mapVersion, state.nodes, shards);
}

/** A node's RESP front end. It accepts streams, and holds the state that their connections share. */
import type { AccessControl } from '../../access/index.js';
import {
  assert,
  encodeUtf8,
  LargeBuffers,
  ScratchWriter,
  type InputBudget,
  type MetricsRegistry,
  type MonoMs,
} from '../../../foundation/base/index.js';
import {
  NO_TRACE,
  type ByteStream,
  type Clock,
  type Entropy,
  type Logger,
  type StreamHandler,
  type Timers,
  type TraceLog,
  type Tracer,
} from '../../../foundation/ports/index.js';
import { RESP_ROUTINGS, type RespListener, type RespRouting } from '../../../foundation/settings/index.js';
import { Request, type CommandGateway } from '../../gateway/port.js';
import type {
  Interests,
  KeyChanges,
  MessageBus,
  Publications,
  ShardMessages,
  SubscriberChecks,
} from '../../../cluster/bus/index.js';
import { type ClusterDirectory } from '../../../foundation/topology/index.js';
import type { LimitHits } from '../limit-hits.js';
import { OUTPUT_SOFT_MS, StreamTurns } from '../stream-flow-control.js';
import { clientTypeOf } from './commands/client-list.js';
import { COMMAND_TABLE, LISTENER_COMMANDS } from './commands/command-table.js';
import { Connection, type ConnectionDeps } from './connection/connection.js';
import { ClientPause, ClusterClients } from './cluster-clients.js';
import type { ClientConnection } from './client-state.js';
import { NodeHealth, type HealthSources } from './discovery/node-health.js';
import { Sentinel } from './discovery/sentinel.js';
import { ListenerRouting } from './listener-routing.js';
import { RuntimeSettings, type NodeOperations } from './node-operations.js';
import { RespMetrics } from './stats/metrics.js';
import { RequestClock, type KeyObservers, type ScriptObserver } from '../../../shard/kv/index.js';
import { ResultEncoder } from '../../../shard/protocol/index.js';
import { createScriptObserver } from './connection/command-observer.js';
import { ShardScripts, type ScriptStore } from '../script-store.js';
import { MarkerKeeper } from './transactions/watched-keys.js';
import { TransactionBuilder } from './transactions/transaction-builder.js';
import { MonitorFeed } from './stats/monitor-feed.js';
import { ServerStatistics, type Totals, type TrafficTotals } from './stats/statistics.js';
import { ClusterMessages } from './pubsub/cluster-messages.js';
import { Redirects } from './pubsub/redirects.js';
import { Subscriptions } from './pubsub/subscriptions.js';
import { Tracking } from './pubsub/tracking.js';
import { CatchUps } from './pubsub/write-invalidations.js';
import { forwardScriptKeys } from './pubsub/script-keys.js';

export interface RespLimits {
  readonly valueBytesMax: number;
  readonly commandBytesMax: number;
  readonly connectionsMax: number;
  /** A connection is closed immediately if its unread replies exceed this size. */
  readonly outputBytesMax: number;
  /**
   * A connection is closed if its unread replies exceed this size for ten seconds in which the client reads nothing.
   */
  readonly outputSoftBytesMax: number;
  readonly requestTimeoutMs: number;
}

export interface RespServerDeps {
  readonly access: AccessControl;
  readonly gateway: CommandGateway;
  readonly directory: ClusterDirectory;
  readonly clock: Clock;
  readonly clusterWallMs: () => number;
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  readonly tracer?: Tracer;
  readonly input: InputBudget;
  readonly limits: RespLimits;
  readonly limitHits: LimitHits;
  readonly scripts: ScriptStore;
  readonly health: HealthSources;
  /** Carries messages between clients of different nodes. */
  readonly bus: MessageBus;
  readonly interests: Interests;
  /** Reports key changes from the whole cluster. */
  readonly changes: KeyChanges;
  /** The server sets its functions. */
  readonly observers: KeyObservers;
  readonly checks: SubscriberChecks;
  readonly publications: Publications;
  readonly shardMessages: ShardMessages;
  /** The `notify.keyspaceEvents` setting. */
  readonly keyspaceEvents: () => string;
  /** The `scripts.enabled` setting. */
  readonly scriptsEnabled: () => boolean;
  /** The cluster version in effect, according to this node. */
  readonly clusterVersion: () => number;
  readonly node: NodeOperations;
}

export interface RespServer {
  readonly pause: Pick<ClientPause, 'report'>;
  /** Serves a new client. `routing` and `auth` are its listener's options. */
  accept(stream: ByteStream, routing: RespRouting, auth?: RespListener['auth']): StreamHandler;
  /** Stops accepting connections, and closes each open connection as soon as it has no pending commands. */
  closeWhenIdle(): void;
  /**
   * Stops accepting connections and commands, sends the pending replies, and closes all connections. Then calls `done`.
   */
  close(done: () => void): void;
  /** Closes all connections at once. Unsent replies are lost. */
  disconnectAll(): void;
  readonly connectionCount: number;
  readonly sentinel: Pick<Sentinel, 'poll' | 'resign'>;
  readonly health: Pick<NodeHealth, 'isCutOff' | 'isWorseThanOthers'>;
  clients(): Iterable<ClientConnection>;
  /** Includes the node's slow log, which the other front ends also add to. */
  readonly statistics: ServerStatistics;
  /** Passed to the node's script runner, so that MONITOR shows the commands that scripts run. */
  readonly scriptObserver: ScriptObserver;
}

/** Redis' reply to a client that exceeds the connection limit. */
export const TOO_MANY_CLIENTS = encodeUtf8('-ERR max number of clients reached\r\n');
/** A pipeline's replies are sent in one write. This is the longest that finished replies wait for the others. */
const HOLD_MS_MAX = 10;
const RUN_ID_BYTES = 20;
/** How often to sample traffic and check for idle clients. */
const SAMPLE_MS = 1_000;
/** A client that hasn't logged in by this time is disconnected, so that it doesn't use up a connection slot. */
const LOGIN_MS_MAX = 30_000;
/** How often to check the unsent replies of clients above the soft output limit. */
const SLOW_CHECK_MS = 1_000;
/** A connection that has ended is closed after this time, even if the client hasn't read its last replies. */
const LINGER_MS = OUTPUT_SOFT_MS;
/**
 * After a client has read its last replies, it has this long to close its side, and anything that it sends is
 * discarded. If the socket were closed with unread bytes, TCP would reset the connection, and the client could lose the
 * last reply.
 */
const DISCARD_MS = 500;

export function createRespServer(deps: RespServerDeps): RespServer {
  return new Server(deps);
}

class Server implements RespServer, ConnectionDeps {
  readonly access: AccessControl;
  readonly gateway: CommandGateway;
  readonly directory: ClusterDirectory;
  readonly clock: Clock;
  readonly clusterWallMs: () => number;
  readonly timers: Timers;
  readonly requestClock = new RequestClock();
  readonly entropy: Entropy;
  readonly input: InputBudget;
  readonly markers: MarkerKeeper;
  readonly limits: RespLimits;
  readonly limitHits: LimitHits;
  readonly scripts: ScriptStore;
  readonly node: NodeOperations;
  readonly metrics: RespMetrics;
  readonly tracer: Tracer | null;
  readonly trace: TraceLog;
  readonly settings: RuntimeSettings;
  readonly statistics: ServerStatistics;
  readonly monitors: MonitorFeed;
  readonly scriptObserver: ScriptObserver;
  readonly pause: ClientPause;
  readonly clusterClients: ClusterClients;
  readonly redirects: Redirects;
  readonly health: NodeHealth;
  readonly sentinel: Sentinel;
  readonly sentinelEvents: Subscriptions;
  readonly turns: StreamTurns;
  readonly commands = COMMAND_TABLE;
  readonly shardScripts: ShardScripts;
  readonly encoder = new ResultEncoder();
  readonly request = new Request();
  readonly largeBuffers = new LargeBuffers((run) => this.timers.soon(run));
  transactions = new TransactionBuilder(this);
  readonly messages: ClusterMessages;
  readonly shardMessages: ShardMessages;
  readonly tracking: Tracking;
  private readonly scratchWriter = new ScratchWriter();
  readonly scratch = this.scratchWriter.writer;

  private readonly routings: readonly ListenerRouting[];
  /** The connections to listeners for data. */
  private readonly connections = new Map<number, Connection>();
  private readonly sentinelConnections = new Map<number, Connection>();
  /** Connections above the soft output limit. */
  private readonly slow = new Set<Connection>();
  private readonly runSlowCheck = (): void => this.checkSlow();
  /** Connections that have held replies back since the last `releaseReplies`. */
  private readonly holding = new Set<Connection>();
  /** When `closeOverdue` has to run next, and the limit for which that was computed. */
  private sweep = { dueMs: 0, idleMsMax: Infinity };
  private acceptsClients = true;
  private onAllClosed: (() => void) | null = null;
  private cachedRunId: string | null = null;
  private connectionsAccepted = 0;
  private connectionsRejected = 0;

  constructor(private readonly deps: RespServerDeps) {
    const { gateway, directory, timers, clock, bus, interests, changes } = deps;
    this.access = deps.access;
    this.gateway = gateway;
    this.directory = directory;
    this.clock = deps.clock;
    this.clusterWallMs = deps.clusterWallMs;
    this.timers = timers;
    this.entropy = deps.entropy;
    this.input = deps.input;
    this.markers = new MarkerKeeper(deps);
    this.limits = deps.limits;
    this.limitHits = deps.limitHits;
    this.scripts = deps.scripts;
    this.node = deps.node;
    this.tracer = deps.tracer ?? null;
    this.trace = deps.logger.trace ?? NO_TRACE;
    this.metrics = new RespMetrics(deps.metrics, this.commands, () => this.connectionCount);
    deps.metrics.gaugeValue(
      'blocked_clients',
      'Redis clients and SDK, gRPC and HTTP calls waiting in a blocking command',
      () => gateway.blockedCount,
    );
    this.settings = new RuntimeSettings(deps.limits);
    this.statistics = new ServerStatistics(this.commands, this.metrics, this.settings, clock, {
      traffic: () => this.traffic(),
      all: () => this.totals(),
    });
    this.monitors = new MonitorFeed(clock, timers, bus, interests);
    this.scriptObserver = createScriptObserver(this.monitors, directory);
    this.messages = new ClusterMessages(deps, this.connections);
    this.shardScripts = new ShardScripts({ gateway, directory, clock });
    this.encoder.onScriptMissing = () => this.shardScripts.forgetAll();
    this.shardMessages = deps.shardMessages;
    // A change to the directory may include a change to the `notify.keyspaceEvents` setting.
    directory.onChange(() => this.messages.notifications.update());
    this.tracking = new Tracking(
      changes,
      timers,
      deps.metrics,
      new CatchUps({ changes, gateway, clock, timers }),
      gateway,
    );
    this.turns = new StreamTurns({ gateway, clock, timers, afterTurn: () => this.shrinkScratch() });
    this.pause = new ClientPause({ clock, timers, onEnd: () => this.resumeClients() });
    const { pause, connections } = this;
    const { nodeId } = directory;
    this.clusterClients = new ClusterClients({
      bus,
      nodeId,
      clock,
      timers,
      pause,
      clients: () => this.clients(),
      client: (id) => connections.get(id),
    });
    this.redirects = new Redirects({ bus, timers, connections });
    deps.observers.onScriptKey = forwardScriptKeys(bus, nodeId, (id, use) => {
      const client = connections.get(id)?.client.tracking ?? null;
      if (client !== null) this.tracking.onScriptKey(client, use);
    });
    this.health = new NodeHealth(deps.health, directory, bus);
    this.sentinelEvents = new Subscriptions(timers);
    this.sentinel = new Sentinel({
      ...deps,
      health: this.health,
      publish: (channel, message) => this.sentinelEvents.deliver('channel', channel, message),
      disconnectClients: () => {
        // Commands in flight would time out, and workers such as Celery's exit on that error instead of reconnecting.
        for (const connection of this.allConnections()) connection.interrupt('partition');
      },
    });
    this.routings = RESP_ROUTINGS.map((mode) => new ListenerRouting(mode, gateway, directory, clock));
    this.sample();
  }

  accept(stream: ByteStream, mode: RespRouting, auth?: RespListener['auth']): StreamHandler {
    if (!this.acceptsClients) return this.reject(stream, 'stopping');
    const isSentinel = mode === 'sentinel';
    const connections = isSentinel ? this.sentinelConnections : this.connections;
    const { connectionsMax, sentinelConnectionsMax } = this.settings;
    if (connections.size >= (isSentinel ? sentinelConnectionsMax : connectionsMax))
      return this.reject(stream, 'limit');
    const routing = this.routings.find((known) => known.mode === mode);
    assert(routing, `a listener with routing ${mode}`);
    const listener = {
      routing,
      commandTable: LISTENER_COMMANDS[mode],
      isLoginOff: isSentinel && auth === 'off',
    };
    const connection = new Connection(stream, this, listener);
    connections.set(connection.id, connection);
    this.connectionsAccepted++;
    return connection;
  }

  closeWhenIdle(): void {
    this.acceptsClients = false;
    for (const connection of this.allConnections()) connection.closeWhenIdle();
  }

  close(done: () => void): void {
    assert(this.onAllClosed === null, 'the RESP server was closed twice');
    this.acceptsClients = false;
    this.scratchWriter.release();
    this.onAllClosed = done;
    for (const connection of this.allConnections()) connection.quit();
    if (this.connectionCount === 0) return this.deps.timers.soon(done);
    // Every command gets its reply by its deadline. A client then has `LINGER_MS` to read its replies before it is
    // disconnected.
    this.deps.timers.after(this.limits.requestTimeoutMs + LINGER_MS, () => this.disconnectAll());
  }

  disconnectAll(): void {
    for (const connection of [...this.allConnections()]) connection.destroy();
  }

  get connectionCount(): number {
    return this.connections.size + this.sentinelConnections.size;
  }

  private *allConnections(): Iterable<Connection> {
    yield* this.connections.values();
    yield* this.sentinelConnections.values();
  }

  // Called by commands.

  get clientCount(): number {
    return this.connections.size;
  }

  get sentinelClientCount(): number {
    return this.sentinelConnections.size;
  }

  get valueBytesMax(): number {
    return this.limits.valueBytesMax;
  }

  clusterVersion(): number {
    return this.deps.clusterVersion();
  }

  scriptsEnabled(): boolean {
    return this.deps.scriptsEnabled();
  }

  get runId(): string {
    this.cachedRunId ??= this.entropy.bytes(RUN_ID_BYTES).toHex();
    return this.cachedRunId;
  }

  clients(): Iterable<ClientConnection> {
    return this.connections.values();
  }

  client(id: number): ClientConnection | undefined {
    return this.connections.get(id) ?? this.sentinelConnections.get(id);
  }

  // Called by connections.

  onSlow(connection: Connection): void {
    if (this.slow.size === 0) this.deps.timers.after(SLOW_CHECK_MS, this.runSlowCheck);
    this.slow.add(connection);
  }

  onHolding(connection: Connection): void {
    if (this.holding.size === 0) this.deps.timers.after(HOLD_MS_MAX, this.releaseReplies);
    this.holding.add(connection);
  }

  private readonly releaseReplies = (): void => {
    const holding = [...this.holding];
    this.holding.clear();
    for (const connection of holding) connection.releaseReplies();
  };

  onEnded(connection: Connection): void {
    this.redirects.onClosed(connection.id);
    this.deps.timers.after(DISCARD_MS, () => connection.closeIfFlushed());
    this.deps.timers.after(LINGER_MS, () => connection.destroy());
  }

  onClosed(connection: Connection): void {
    this.connections.delete(connection.id);
    this.sentinelConnections.delete(connection.id);
    this.redirects.onClosed(connection.id);
    this.slow.delete(connection);
    if (this.onAllClosed !== null && this.connectionCount === 0) this.deps.timers.soon(this.onAllClosed);
  }

  private resumeClients(): void {
    for (const connection of this.connections.values()) this.turns.schedule(connection);
  }

  private sample(): void {
    this.statistics.sample();
    const idleMsMax = this.settings.idleSecondsMax * 1000 || Infinity;
    if (this.clock.monoMs() >= this.sweep.dueMs || idleMsMax !== this.sweep.idleMsMax)
      this.sweep = { dueMs: this.closeOverdue(idleMsMax), idleMsMax };
    if (this.onAllClosed === null) this.deps.timers.after(SAMPLE_MS, () => this.sample(), 'periodic');
  }

  /** Closes the clients that are idle or haven't logged in. Returns the earliest time at which another may be overdue. */
  private closeOverdue(idleMsMax: number): MonoMs {
    const nowMs = this.clock.monoMs();
    let nextMs = nowMs + Math.min(LOGIN_MS_MAX, idleMsMax);
    const isOverdue = (dueMs: MonoMs): boolean => {
      if (dueMs >= nowMs) nextMs = Math.min(nextMs, dueMs);
      return dueMs < nowMs;
    };
    for (const connection of idleMsMax === Infinity ? [] : [...this.connections.values()]) {
      // As in Redis, clients that are waiting for messages are allowed to be idle.
      const waitsForMessages = connection.client.isMonitor || clientTypeOf(connection.client) === 'pubsub';
      if (connection.pendingCount > 0 || waitsForMessages || connection.waitsForPause) continue;
      if (isOverdue(connection.activeMs + idleMsMax)) connection.kill();
    }
    for (const connection of this.allConnections()) {
      const { client, connectedMs, listener } = connection;
      const lacksLogin = (client.user ?? client.previousUser) === null && !listener.isLoginOff;
      if (lacksLogin && isOverdue(connectedMs + LOGIN_MS_MAX)) connection.quit();
    }
    return nextMs;
  }

  private traffic(): TrafficTotals {
    const { completedCount, bytesIn, bytesOut } = this.metrics;
    const commands = completedCount - this.statistics.commands.rejectedCount;
    return { commands, bytesIn: bytesIn.value, bytesOut: bytesOut.value };
  }

  private totals(): Totals {
    const { hits, misses, reads, writes, evictedClients, slowClients } = this.metrics;
    const denied = this.access.aclLog.counts;
    const { expiredKeys, evictedKeys } = this.node.facts();
    return {
      ...this.traffic(),
      hits: hits.value,
      misses: misses.value,
      reads,
      writes,
      evictedClients,
      slowClients,
      deniedLogins: denied.auth,
      deniedCommands: denied.command,
      deniedKeys: denied.key,
      deniedChannels: denied.channel,
      connections: this.connectionsAccepted,
      rejectedConnections: this.connectionsRejected,
      expiredKeys,
      evictedKeys,
      evictedScripts: this.scripts.figures.evicted,
    };
  }

  private checkSlow(): void {
    for (const connection of [...this.slow]) if (!connection.isStillSlow()) this.slow.delete(connection);
    if (this.slow.size > 0) this.deps.timers.after(SLOW_CHECK_MS, this.runSlowCheck);
  }

  private shrinkScratch(): void {
    this.transactions.shrink();
    this.scratchWriter.release();
  }

  private reject(stream: ByteStream, reason: 'limit' | 'stopping'): StreamHandler {
    this.metrics.rejected(reason);
    this.connectionsRejected++;
    this.deps.logger.debug('connection rejected', { reason, remoteAddress: stream.remoteAddress });
    if (reason === 'limit') stream.write(TOO_MANY_CLIENTS);
    stream.end();
    // A client that neither reads nor closes must not keep the socket open.
    const cancel = this.deps.timers.after(LINGER_MS, () => stream.destroy());
    return { onData: ignore, onDrain: ignore, onClose: cancel };
  }
}

function ignore(): void {
  // The client was rejected.
}

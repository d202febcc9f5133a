/**
 * Shuts a node down without causing client errors (docs/design/cluster.md#shutdown), and tracks which other
 * nodes are shutting down.
 *
 *   1. Notify all nodes, so that none of them transfers leadership to this node.
 *   2. Transfer leadership of all groups.
 *   3. Wait while any group would lose its quorum without this node, and until Sentinel clients have been sent elsewhere.
 *   4. Close each client connection once it has no command in flight.
 *   5. Send the replies to commands that other nodes forwarded.
 *   6. Write checkpoints to speed up the next start.
 *
 * Throughout, the node forwards new commands to the new leaders. Each step has its own time limit, and
 * `shutdown.timeoutMs` limits the total. Shortly before it, the remaining clients are disconnected. Then the caller closes
 * its listeners, and calls `finishPops`.
 */
import { ByteWriter, gather, type MonoMs, type NodeId, numbered } from '../../foundation/base/index.js';
import type { CacheServer, RespServer } from '../api/index.js';
import type { ForwardServer, Dispatcher } from '../gateway/index.js';
import { encodeLeaving } from '../../replication/codec/index.js';
import { ShutdownTransfers } from '../../cluster/coordinator/index.js';
import type { Host } from '../../replication/host/index.js';
import type { Clock, ControlClient, Logger, PeerNetwork, Timers } from '../../foundation/ports/index.js';
import { describeRisks, findStopRisks, type StopRisks } from '../admin/index.js';
import type { ClusterView } from '../../cluster/membership/index.js';
import type { Listeners } from './listeners/stream-listeners.js';

const POLL_MS = 5;
/** Leadership transfers that haven't finished by this time are abandoned. */
const TRANSFERS_MS_MAX = 5000;
/** A connection that always has a command in flight is closed after this time. */
const BUSY_MS_MAX = 1000;
/** Shutdown doesn't wait longer than this for checkpoints, because the log already has all the data. */
const CHECKPOINTS_MS_MAX = 1000;
/** The time limit when all other nodes are down or stopping too. Without a quorum, commands can't complete anyway. */
const ALONE_MS_MAX = 500;
/** Time between checks of whether the other nodes have a quorum without this node. */
const QUORUM_CHECK_MS = 250;
/**
 * The time reserved for the steps that follow the wait for a quorum. At most half of the shutdown timeout is reserved.
 */
const LATER_STEPS_MS = 5000;

/**
 * After a pop such as LPOP, this node tells the shard whether the reply was sent to the client. If it wasn't, the
 * elements are requeued. This is how long shutdown waits for the shards to record those outcomes, or the next piece
 * of a long pop.
 */
const POPS_MS_MAX = 2000;
/** How long before the timeout the remaining clients are disconnected. It is at most a quarter of the timeout. */
const DISCONNECT_MS = LATER_STEPS_MS / 2;
/** They are disconnected earlier by the time that it takes to requeue their pops at this rate, which is 10 MiB per second. */
const REQUEUE_BYTES_PER_MS = (10 * 1024 * 1024) / 1000;

export interface GracefulShutdownDeps {
  readonly nodeId: NodeId;
  readonly host: Host;
  readonly view: ClusterView;
  readonly listeners: Listeners;
  readonly resp: RespServer;
  readonly cache: CacheServer;
  readonly forwardServer: ForwardServer;
  readonly dispatcher: Pick<
    Dispatcher,
    'hasUnacknowledgedPops' | 'undeliveredPopBytes' | 'requeueAdvancedMs'
  >;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly peers: PeerNetwork;
  readonly logger: Logger;
  readonly controlClient: ControlClient;
  /** The members that this node hasn't received anything from recently. */
  readonly silentNodes: () => readonly NodeId[];
  readonly settings: {
    readonly shutdown: { readonly timeoutMs: number };
    readonly internal: { readonly waitForQuorum: boolean };
  };
}

type Step = 'leaderships' | 'quorum' | 'clients' | 'peers' | 'checkpoints' | 'nothing';

export class GracefulShutdown {
  isInProgress = false;
  /** Other nodes that have announced their shutdown and haven't restarted since. */
  private readonly stopping = new Set<NodeId>();
  private readonly transfers: ShutdownTransfers;
  private step: Step = 'leaderships';
  private begunMs: MonoMs = 0;
  private stepBegunMs: MonoMs = 0;
  /** The duration of each step, for the log. */
  private readonly tookMs: Partial<Record<Step, number>> = {};
  private aloneSinceMs: MonoMs | null = null;
  /** The number of checkpoints in progress. */
  private checkpointsLeft = 0;
  /** Callbacks to run once all clients are gone. Null until the node starts closing their connections. */
  private closing: (() => void)[] | null = null;
  private areClientsClosed = false;
  private areClientsDisconnected = false;
  private waitsForQuorum = true;
  /** The result of the latest quorum check, or null before the first result. */
  private risks: StopRisks | null = null;
  /** When the next quorum check is due. Infinity while a check is in progress. */
  private nextCheckMs: MonoMs = 0;
  private hasWarned = false;

  constructor(private readonly deps: GracefulShutdownDeps) {
    this.transfers = new ShutdownTransfers(deps.host);
  }

  /** Called when an in-memory cluster has permanently lost a group's quorum. There is then nothing left to protect. */
  skipQuorumWait(): void {
    this.waitsForQuorum = false;
  }

  /** Whether another node has announced its shutdown and hasn't restarted since. */
  isStopping(node: NodeId): boolean {
    return this.stopping.has(node);
  }

  onStopping(from: NodeId): void {
    this.stopping.add(from);
  }

  /**
   * Treats a new link on the `forward` channel as a sign that `node` has restarted. If `node` has only reconnected and
   * is still shutting down, it repeats its announcement.
   */
  onLinkUp(node: NodeId): void {
    this.stopping.delete(node);
    if (this.isInProgress) this.announceTo(node);
  }

  begin(done: () => void): void {
    const { clock, view, nodeId } = this.deps;
    this.isInProgress = true;
    this.begunMs = this.stepBegunMs = clock.monoMs();
    for (const { id } of view.state.nodes) if (id !== nodeId) this.announceTo(id);
    this.poll(done);
  }

  /**
   * Rejects new commands. `done` is called once all in-flight commands have been answered and all connections are
   * closed.
   */
  closeClients(done: () => void): void {
    if (this.areClientsClosed) return done();
    if (this.closing !== null) {
      this.closing.push(done);
      return;
    }
    this.closing = [done];
    this.deps.listeners.close();
    gather(
      [this.deps.cache, this.deps.resp],
      (server, closed) => server.close(closed),
      () => {
        this.areClientsClosed = true;
        for (const waiter of this.closing ?? []) waiter();
      },
    );
  }

  /** Waits until the shards know the outcome of each pop. Call this last, because closing a connection may requeue pops. */
  finishPops(done: () => void, sinceMs = this.deps.clock.monoMs()): void {
    const { clock, timers, dispatcher } = this.deps;
    const nowMs = clock.monoMs();
    const isStuck = nowMs - Math.max(sinceMs, dispatcher.requeueAdvancedMs) >= POPS_MS_MAX;
    if (!dispatcher.hasUnacknowledgedPops || isStuck || this.isAlone(nowMs)) done();
    else timers.after(POLL_MS, () => this.finishPops(done, sinceMs));
  }

  private announceTo(node: NodeId): void {
    this.deps.peers.send(node, 'forward', encodeLeaving(new ByteWriter(8), this.deps.nodeId));
  }

  private poll(done: () => void): void {
    const { clock, timers, logger, settings } = this.deps;
    const { timeoutMs } = settings.shutdown;
    const nowMs = clock.monoMs();
    // Transfers continue in every step, because a node that missed the announcement may transfer leadership back to
    // this node.
    this.advance(this.transfers.poll(), nowMs);
    const leftMs = this.begunMs + timeoutMs - nowMs;
    const requeueMs = this.deps.dispatcher.undeliveredPopBytes / REQUEUE_BYTES_PER_MS;
    if (leftMs - requeueMs <= Math.min(DISCONNECT_MS, timeoutMs / 4)) this.disconnectClients();
    const isLate = leftMs <= 0;
    if (this.step !== 'nothing' && !isLate && !this.isAlone(nowMs)) {
      timers.after(POLL_MS, () => this.poll(done));
      return;
    }
    const { step, tookMs } = this;
    const reasons = this.risks === null ? [] : describeRisks(this.risks);
    if (step !== 'nothing')
      logger.warn('shutting down with unfinished work', { waitedFor: step, isLate, tookMs });
    else if (reasons.length === 0) logger.info('graceful shutdown finished', { tookMs });
    else
      logger.warn('some groups will have no quorum until this node or other nodes are back', {
        reasons,
        tookMs,
      });
    done();
  }

  private disconnectClients(): void {
    if (this.areClientsDisconnected) return;
    this.areClientsDisconnected = true;
    this.closeClients(() => undefined);
    this.deps.resp.disconnectAll();
    this.deps.cache.disconnectAll();
  }

  private enter(step: Step, nowMs: MonoMs): void {
    this.tookMs[this.step] = Math.round(nowMs - this.stepBegunMs);
    this.step = step;
    this.stepBegunMs = nowMs;
  }

  private advance(leadsNothing: boolean, nowMs: MonoMs): void {
    const { listeners, resp, cache, forwardServer } = this.deps;
    const sinceMs = nowMs - this.stepBegunMs;
    if (this.step === 'leaderships') {
      if (!leadsNothing && sinceMs < TRANSFERS_MS_MAX) return;
      this.enter('quorum', nowMs);
    }
    if (this.step === 'quorum') {
      if (this.holdsLastQuorum(nowMs) || !resp.sentinel.resign(nowMs)) return;
      this.enter('clients', nowMs);
      listeners.close();
      resp.closeWhenIdle();
      cache.closeWhenIdle();
    } else if (this.step === 'clients') {
      if (resp.connectionCount + cache.streamCount === 0) this.enter('peers', nowMs);
      else if (sinceMs >= BUSY_MS_MAX && this.closing === null) this.closeClients(() => undefined);
    } else if (this.step === 'peers') {
      if (forwardServer.hasPending) return;
      this.enter('checkpoints', nowMs);
      this.writeCheckpoints();
    } else if (this.checkpointsLeft === 0 || sinceMs >= CHECKPOINTS_MS_MAX) this.enter('nothing', nowMs);
  }

  /**
   * Whether to keep waiting because some group needs this node for its quorum. Groups that have too few replicas to
   * ever spare one don't count, because waiting wouldn't help them.
   */
  private holdsLastQuorum(nowMs: MonoMs): boolean {
    const { nodeId, settings, clock, logger, silentNodes, view } = this.deps;
    const { timeoutMs } = settings.shutdown;
    const leftMs = this.begunMs + timeoutMs - Math.min(LATER_STEPS_MS, timeoutMs / 2) - nowMs;
    if (!settings.internal.waitForQuorum || !this.waitsForQuorum || leftMs <= 0) return false;
    if (view.state.nodes.every(({ id, state }) => id === nodeId || state === 'removed')) return false;
    if (this.risks?.lastQuorum.length === 0) return false;
    if (this.risks !== null && !this.hasWarned) {
      this.hasWarned = true;
      logger.warn('this node is needed for a quorum; waiting for other replicas before shutting down', {
        reasons: describeRisks(this.risks),
        waitMsMax: Math.round(leftMs),
        next: `start ${numbered('node', this.risks.waitingFor)}, or send a second signal to stop now`,
      });
    }
    if (nowMs < this.nextCheckMs) return true;
    this.nextCheckMs = Infinity;
    findStopRisks(this.deps, [nodeId], [nodeId, ...this.stopping, ...silentNodes()], (risks) => {
      this.risks = risks;
      this.nextCheckMs = clock.monoMs() + QUORUM_CHECK_MS;
    });
    return true;
  }

  private writeCheckpoints(): void {
    for (const { checkpoints } of this.deps.host.all()) {
      if (checkpoints.gain <= 1) continue;
      this.checkpointsLeft++;
      checkpoints.request(() => this.checkpointsLeft--);
    }
  }

  /** Whether all other nodes have been down or shutting down for a while. A single-node cluster is its own quorum. */
  private isAlone(nowMs: MonoMs): boolean {
    if (this.step === 'checkpoints') return false; // checkpoints don't need other nodes
    const { view, host, nodeId } = this.deps;
    const others = view.state.nodes.filter(({ id }) => id !== nodeId);
    const isAlone = others.length > 0 && others.every(({ id }) => this.isStopping(id) || host.isNodeDown(id));
    if (!isAlone) this.aloneSinceMs = null;
    else this.aloneSinceMs ??= nowMs;
    return this.aloneSinceMs !== null && nowMs - this.aloneSinceMs >= ALONE_MS_MAX;
  }
}

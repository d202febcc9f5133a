/**
 * Knows which nodes are loading their data, and which shards can't be served because of that
 * (docs/design/storage.md#restarts).
 *
 * A node that reads its checkpoints has no links yet, so it is asked for its status. A node that replays its log
 * announces its progress:
 *
 *   nodeLoading   u64 loaded bytes | u64 total bytes | u32 seconds left
 */
import {
  ByteReader,
  ByteWriter,
  describeLoading,
  loadedPercent,
  META_GROUP,
  type GroupId,
  type LoadProgress,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import { BusTopic, type BusListener, type MessageBus } from '../../cluster/bus/index.js';
import type { Host } from '../../replication/host/index.js';
import {
  askAllStatuses,
  servingGroups,
  type ClusterView,
  type MemberLiveness,
  type NodeStatus,
  type ServedGroups,
  type WaitingShards,
} from '../../cluster/membership/index.js';
import type { CancelTimer, Clock, ControlClient, Logger, Timers } from '../../foundation/ports/index.js';

/** The node's services aren't polled while it reads its checkpoints, so this class then has its own timer. */
const POLL_MS = 250;
/** The interval and timeout of status calls. */
const ASK_MS = 1000;
/** A report is valid until the next one should have come, and through the election that follows the end of a load. */
const REPORT_MS = 2500;
const LOG_MS = 5000;

export interface LoadingNodesDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'loading' | 'replica'>;
  readonly view: Pick<ClusterView, 'state' | 'replicasOf'>;
  readonly served: Pick<ServedGroups, 'leaderless'>;
  readonly liveness: Pick<MemberLiveness, 'isAlive'>;
  readonly bus: Pick<MessageBus, 'listen' | 'linked' | 'isUp' | 'send'>;
  readonly controlClient: ControlClient;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logger: Logger;
  /** Whether this node is still reading its checkpoints. */
  readonly isReading: () => boolean;
  /** Called once if this node is reading its checkpoints, and clients have no other node to go to. */
  readonly onAlone: () => void;
}

interface Report {
  readonly progress: LoadProgress;
  readonly untilMs: MonoMs;
}

export class LoadingNodes implements BusListener {
  /** Whether `waitingShards` had any at the last poll. */
  hasWaitingShards = false;
  private readonly reports = new Map<NodeId, Report>();
  private isAlone = false;
  private isStopped = false;
  private cancelPoll: CancelTimer = () => undefined;
  private askAtMs: MonoMs | null = null;
  /** When to log the progress next. Null if the current load hasn't been logged. */
  private logAtMs: MonoMs | null = null;

  constructor(private readonly deps: LoadingNodesDeps) {
    deps.bus.listen([BusTopic.nodeLoading], this);
  }

  /** Call this when the node begins to read its checkpoints. */
  start(): void {
    const { timers, clock, isReading } = this.deps;
    if (!isReading()) return;
    this.cancelPoll = timers.after(POLL_MS, () => {
      if (!isReading()) return;
      this.poll(clock.monoMs());
      this.start();
    });
  }

  stop(): void {
    this.isStopped = true;
    this.cancelPoll();
  }

  /** If the shard can't have a leader until some node has loaded its data, describes that node. Otherwise returns null. */
  whyWaiting(shard: GroupId): string | null {
    const { nodeId, host, liveness, isReading } = this.deps;
    if (this.isStopped) return null;
    if (isReading()) return describeLoading(`node ${nodeId}`, this.ownProgress());
    if (this.reports.size === 0 || (host.replica(shard)?.leaderNode ?? 0) !== 0) return null;
    const voters = this.votersOf(shard);
    const loading = voters.flatMap((node) => {
      const report = this.reports.get(node);
      return report === undefined ? [] : [{ node, progress: report.progress }];
    });
    const runningCount = voters.filter((node) => !this.reports.has(node) && liveness.isAlive(node)).length;
    const missingCount = (voters.length >> 1) + 1 - runningCount;
    loading.sort((a, b) => a.progress.leftSeconds - b.progress.leftSeconds);
    // There is no such node if a majority is running, or if too many nodes are down for loading to help.
    const last = loading[missingCount - 1];
    return last === undefined ? null : describeLoading(`node ${last.node}`, last.progress);
  }

  /** The shards that no node can serve because of loading, with `whyWaiting` for one of them. Null if there are none. */
  waitingShards(): WaitingShards | null {
    const { view, served, isReading } = this.deps;
    if (isReading() ? !this.isAlone : this.reports.size === 0) return null;
    const groups = isReading() ? servingGroups(view.state) : served.leaderless();
    const shards = groups.filter((group) => group !== META_GROUP && this.whyWaiting(group) !== null);
    return shards[0] === undefined ? null : { shards, why: this.whyWaiting(shards[0]) ?? '' };
  }

  /** Whether clients had better wait than send commands, which is what `loading:1` in INFO tells them. */
  get blocksClients(): boolean {
    const { view, isReading } = this.deps;
    const waitingCount = this.waitingShards()?.shards.length ?? 0;
    return isReading() || (waitingCount > 0 && 2 * waitingCount >= servingGroups(view.state).length - 1);
  }

  /** This node's progress, for use while it reads its checkpoints. */
  ownProgress(): LoadProgress {
    return this.deps.host.loading.progress() ?? { loadedBytes: 0, totalBytes: 0, leftSeconds: 0 };
  }

  poll(nowMs: MonoMs): void {
    const { nodeId, host, isReading } = this.deps;
    for (const [node, { untilMs }] of this.reports) if (untilMs <= nowMs) this.reports.delete(node);
    const progress = host.loading.progress();
    this.log(progress, nowMs);
    // A short load delays nobody, and its report would outlast it.
    if (progress !== null && nowMs - host.loading.sinceMs >= POLL_MS) {
      this.note(nodeId, progress);
      this.announce(progress);
    }
    // Right after the node has joined the cluster, its links aren't up yet.
    this.askAtMs ??= isReading() ? nowMs : nowMs + ASK_MS;
    if (nowMs >= this.askAtMs) this.ask(nowMs);
    this.hasWaitingShards = this.waitingShards() !== null;
  }

  onMessage(from: NodeId, _topic: number, bytes: Uint8Array, start: number, end: number): void {
    const r = new ByteReader(bytes, start, end);
    this.note(from, { loadedBytes: r.u64(), totalBytes: r.u64(), leftSeconds: r.u32() });
  }

  private note(node: NodeId, progress: LoadProgress): void {
    this.reports.set(node, { progress, untilMs: this.deps.clock.monoMs() + REPORT_MS });
  }

  private announce({ loadedBytes, totalBytes, leftSeconds }: LoadProgress): void {
    const { bus } = this.deps;
    const w = new ByteWriter(20);
    w.u64(loadedBytes);
    w.u64(totalBytes);
    w.u32(Math.min(leftSeconds, 2 ** 32 - 1));
    for (const node of bus.linked()) bus.send(node, BusTopic.nodeLoading, w.buffer, 0, w.length);
  }

  private ask(nowMs: MonoMs): void {
    const { view, controlClient, isReading, onAlone } = this.deps;
    this.askAtMs = nowMs + ASK_MS;
    if (isReading() && this.isAlone) return;
    const asked = isReading() ? this.unlinkedVotersOf(META_GROUP) : this.missingVoters();
    const nodes = view.state.nodes.filter(({ id }) => asked.includes(id));
    const onStatuses = (statuses: readonly NodeStatus[]): void => {
      if (this.isStopped) return;
      for (const status of statuses)
        if (status.loading !== undefined) this.note(status.nodeId, status.loading);
      if (!isReading() || this.isAlone || statuses.some(({ ready }) => ready)) return;
      this.isAlone = true;
      onAlone();
    };
    askAllStatuses(controlClient, nodes, onStatuses, ASK_MS);
  }

  /** The unlinked voters of the shards that have no majority without them. */
  private missingVoters(): NodeId[] {
    const { nodeId, view, bus } = this.deps;
    if (view.state.nodes.every(({ id, state }) => id === nodeId || state === 'removed' || bus.isUp(id)))
      return [];
    return view.state.shards.flatMap(({ id }) => {
      const unlinked = this.unlinkedVotersOf(id);
      return 2 * unlinked.length >= this.votersOf(id).length ? unlinked : [];
    });
  }

  private unlinkedVotersOf(group: GroupId): NodeId[] {
    const { nodeId, bus } = this.deps;
    return this.votersOf(group).filter((node) => node !== nodeId && !bus.isUp(node));
  }

  private votersOf(group: GroupId): NodeId[] {
    return this.deps.view.replicasOf(group).flatMap(({ node, isLearner }) => (isLearner ? [] : [node]));
  }

  private log(progress: LoadProgress | null, nowMs: MonoMs): void {
    const { host, logger } = this.deps;
    const tookMs = Math.round(nowMs - host.loading.sinceMs);
    if (progress === null) {
      if (this.logAtMs !== null) logger.info('data loaded', { tookMs });
      this.logAtMs = null;
    } else if (nowMs >= (this.logAtMs ?? host.loading.sinceMs + ASK_MS)) {
      this.logAtMs = nowMs + LOG_MS;
      logger.info('loading data', { percent: Math.floor(loadedPercent(progress)), ...progress });
    }
  }
}

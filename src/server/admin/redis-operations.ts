/** Node-level operations for Redis clients: INFO statistics, settings and checkpoints. */
import {
  OUTPUT_SOFT_MS,
  type ConfigRow,
  type DatabaseFacts,
  type NodeFacts,
  type NodeOperations,
  type OperationDone,
} from '../api/index.js';
import {
  areSameSlots,
  gather,
  hasSlots,
  NO_SLOTS,
  META_GROUP,
  QuorateError,
  VERSION,
  type MetricsRegistry,
  type MonoMs,
  type WallMs,
} from '../../foundation/base/index.js';
import type { MessageBus } from '../../cluster/bus/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Host } from '../../replication/host/index.js';
import type { Clock, ControlMethods, ReadProcess, Timers } from '../../foundation/ports/index.js';
import {
  clusterSettingsOf,
  readClusterSetting,
  REDIS_POLICY_NAMES,
  type NodeSettings,
} from '../../foundation/settings/index.js';
import { SHARED_ARENAS } from '../../shard/store/index.js';
import type {
  ClusterView,
  ElectionWaits,
  MetaClient,
  MetaResult,
  NodeService,
  Replied,
} from '../../cluster/membership/index.js';
import type { Memory } from '../../cluster/replicas/index.js';
import { DatabaseSurvey, sumOf, type ShardCount } from './database-survey.js';
import { hideKeys } from './access/call-permissions.js';
import type { UserAdministration } from './access/user-administration.js';

/** How often to sample memory use to find its peak. */
const PEAK_CHECK_MS = 5_000;

export interface RedisOperationsDeps {
  readonly host: Host;
  readonly view: ClusterView;
  readonly users: UserAdministration;
  readonly meta: MetaClient;
  readonly elections: ElectionWaits;
  readonly memory: Memory;
  readonly settings: NodeSettings;
  readonly clock: Clock;
  readonly metrics: MetricsRegistry;
  readonly readProcess: ReadProcess;
  readonly isLoading: () => boolean;
  readonly bus: MessageBus;
  readonly timers: Timers;
  readonly monitor: () => {
    slowCommands(request: ControlMethods['slowCommands']['request'], reply: Replied<'slowCommands'>): void;
    advice(reply: Replied<'advice'>): void;
  };
}

export class RedisOperations implements NodeOperations, NodeService {
  private readonly survey: DatabaseSurvey;
  private readonly startedAtMs: MonoMs;
  private tableBytesMax = 0;
  private peakAtMs: WallMs;
  private peakCheckAtMs: MonoMs = 0;
  /** The total number of checkpoints written as of the last poll. */
  private checkpointsWritten = 0;
  private lastSaveAtMs: WallMs;
  private runningSaves = 0;
  private hasSaveFailed = false;

  constructor(private readonly deps: RedisOperationsDeps) {
    this.survey = new DatabaseSurvey({
      ...deps,
      map: () => deps.view.map,
      countHere: () => this.countHere(),
    });
    this.startedAtMs = deps.clock.monoMs();
    this.lastSaveAtMs = this.peakAtMs = deps.clock.wallMs();
  }

  poll(nowMs: MonoMs): void {
    let written = 0;
    for (const { checkpoints } of this.deps.host.all()) written += checkpoints.written;
    // Programs wait for LASTSAVE to change after BGSAVE, so one shard's checkpoint must not change it then.
    if (written !== this.checkpointsWritten && this.runningSaves === 0 && !this.hasSaveFailed)
      this.lastSaveAtMs = this.deps.clock.wallMs();
    this.checkpointsWritten = written;
    if (nowMs < this.peakCheckAtMs) return;
    this.peakCheckAtMs = nowMs + PEAK_CHECK_MS;
    this.measureTables();
  }

  facts(): NodeFacts {
    const { host, view, clock, readProcess, metrics } = this.deps;
    const replicas = this.shards();
    const { state } = view;
    const progress = host.loading.progress();
    return {
      version: VERSION,
      nodeId: host.nodeId,
      clusterId: state.clusterId,
      uptimeSeconds: (clock.monoMs() - this.startedAtMs) / 1000,
      processStats: readProcess(),
      memory: this.memoryFacts(replicas),
      checkpoints: {
        isLoading: this.deps.isLoading(),
        load: progress && {
          ...progress,
          startedAtMs: clock.wallMs() - (clock.monoMs() - host.loading.sinceMs),
        },
        isWriting: replicas.some(({ checkpoints }) => checkpoints.isWriting),
        written: this.checkpointsWritten,
        hasFailed: this.hasSaveFailed,
        lastAtMs: this.lastSaveAtMs,
        newerEntries: replicas.reduce((sum, replica) => sum + entriesSinceCheckpoint(replica), 0),
      },
      isInMemory: this.deps.settings.storage === 'memory',
      expiredKeys: metrics.sum('cache_expired_total'),
      evictedKeys: metrics.sum('cache_evicted_total'),
      databases: databasesOf(replicas),
      sections: [
        {
          name: 'Quorate',
          rows: [
            ['cluster_id', state.clusterId],
            ['node_id', host.nodeId],
            ['storage', this.deps.settings.storage],
            ['map_version', state.mapVersion],
            ['nodes', view.map.nodes.length],
            ['shards', view.map.shards.length],
            ['replicas_here', replicas.length],
            ['leaders_here', replicas.filter(isLeader).length],
            ['suspect_replicas_here', replicas.filter((replica) => replica.suspect !== null).length],
          ],
        },
      ],
    };
  }

  config(): readonly ConfigRow[] {
    const { settings, memory, view } = this.deps;
    return [
      ['appendonly', settings.storage === 'disk' ? 'yes' : 'no'],
      ['appendfsync', settings.storage === 'disk' && settings.log.sync ? 'always' : 'no'],
      ['maxmemory', String(memory.ownLimits.bytesMax)],
      ['maxmemory-policy', REDIS_POLICY_NAMES[memory.clusterSettings.evictionPolicy]],
      ['client-output-buffer-limit', outputLimits(settings)],
      ['notify-keyspace-events', clusterSettingsOf(view.state).keyspaceEvents],
      ['proto-max-bulk-len', String(settings.limits.valueBytesMax)],
      ['dir', settings.data],
    ];
  }

  readonly countKeys: NodeOperations['countKeys'] = (done) => this.survey.ask(done);

  /** Leaves out the replicas that may have lost data, or that disagree with the shard map about which keys they own. */
  private countHere(): ShardCount[] {
    const { view } = this.deps;
    const { map } = view;
    const isCurrent = ({ group, kv, suspect }: ShardReplica): boolean => {
      const ownership = kv.ownership;
      const slots = map.shard(group) ?? NO_SLOTS;
      if (suspect !== null || !areSameSlots(ownership, slots)) return false;
      return !hasSlots(slots) || ownership.placements.hasSlotsOf(map.placements);
    };
    return this.shards()
      .filter(isCurrent)
      .map((replica) => ({
        shard: replica.group,
        appliedIndex: replica.appliedIndex,
        databases: databasesOf([replica]),
      }));
  }

  readonly changeUsers: NodeOperations['changeUsers'] = (change, done) =>
    this.deps.elections.run(
      META_GROUP,
      (attempted) => this.deps.users.change(change, attempted),
      // The error's details name the invalid rule.
      (failure) =>
        done(
          failure === null || QuorateError.is(failure)
            ? failure
            : new QuorateError(failure.code, failure.message),
        ),
    );

  readonly slowCommands: NodeOperations['slowCommands'] = (limit, done) =>
    this.deps.monitor().slowCommands({ limit, forwarded: false }, (_, reply) => done(reply?.commands ?? []));

  readonly advice: NodeOperations['advice'] = (user, done) =>
    this.deps
      .monitor()
      .advice((_, reply) => done(reply === null ? [] : hideKeys('advice', reply, user).advice));

  stop(): void {
    this.survey.stop();
  }

  get configuredMemoryBytesMax(): number {
    return this.deps.memory.configuredLimits.bytesMax;
  }

  changeClusterSetting(name: string, value: string, done: OperationDone): void {
    const { meta, view, elections } = this.deps;
    const read = value === '' ? ({ ok: true, value: '' } as const) : readClusterSetting(name, value);
    if (!read.ok) return done(read.problem);
    elections.run<MetaResult>(
      META_GROUP,
      (attempted) => meta.set(name, read.value, attempted),
      (failure, outcome) => {
        if (outcome === null) return done(failure?.message ?? 'there was no response', failure?.code);
        view.update(outcome.state);
        done('');
      },
    );
  }

  writeCheckpoints(done: OperationDone): void {
    const write = ({ group, checkpoints }: ShardReplica, reply: OperationDone): void =>
      checkpoints.request((outcome) =>
        reply(
          outcome.kind === 'rejected' ? `shard ${group} didn't write a checkpoint: ${outcome.reason}` : '',
        ),
      );
    this.runningSaves++;
    gather(this.shards(), write, (problems) => {
      this.runningSaves--;
      const problem = problems.findLast((text) => text !== '') ?? '';
      this.hasSaveFailed = problem !== '';
      if (problem === '') this.lastSaveAtMs = this.deps.clock.wallMs();
      done(problem);
    });
  }

  private shards(): ShardReplica[] {
    return [...this.deps.host.shards()];
  }

  private memoryFacts(replicas: readonly ShardReplica[]): NodeFacts['memory'] {
    const { memory } = this.deps;
    const tableBytes = this.measureTables();
    return {
      bytesMax: memory.ownLimits.bytesMax,
      tableBytes,
      tableBytesMax: this.tableBytesMax,
      peakAtMs: this.peakAtMs,
      dataBytes: replicas.reduce((sum, { kv }) => sum + kv.bytes, 0),
      savedBytes: replicas.reduce((sum, { kv }) => sum + kv.figures().savedBytes, 0),
      arenas: SHARED_ARENAS.figures,
      policy: REDIS_POLICY_NAMES[memory.clusterSettings.evictionPolicy],
    };
  }

  private measureTables(): number {
    let bytes = 0;
    for (const { kv } of this.deps.host.shards()) bytes += kv.memoryBytes;
    if (bytes > this.tableBytesMax) [this.tableBytesMax, this.peakAtMs] = [bytes, this.deps.clock.wallMs()];
    return bytes;
  }
}

function isLeader({ raft }: ShardReplica): boolean {
  return raft.role === 'leader';
}

function entriesSinceCheckpoint({ appliedIndex, checkpoints }: ShardReplica): number {
  return Math.max(0, appliedIndex - (checkpoints.pointers[0]?.index ?? 0));
}

/** The databases that have keys in these replicas. */
function databasesOf(replicas: readonly ShardReplica[]): DatabaseFacts[] {
  return sumOf(
    replicas.flatMap((replica) =>
      replica.kv.databaseStats().map(({ database, items, expiringItems, averageExpiryMs }) => ({
        database,
        keys: items,
        expires: expiringItems,
        averageTtlMs: Math.max(0, averageExpiryMs - replica.logTimeMs()),
      })),
    ),
  );
}

/**
 * In the Redis format: the hard limit, the soft limit, and how many seconds the soft limit may be exceeded. The limits
 * are the same for all clients.
 */
function outputLimits({ limits }: NodeSettings): string {
  const figures = `${limits.outputBytesMax} ${limits.outputSoftBytesMax} ${OUTPUT_SOFT_MS / 1000}`;
  return `normal ${figures} slave 0 0 0 pubsub ${figures}`;
}

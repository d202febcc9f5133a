/** Creates the components that load, check, repair and remove a cluster member's replicas. */
import { JANITOR_HELP, type VersionRange } from '../../foundation/base/index.js';
import { LeaderBalance, SuspectRepair } from '../coordinator/index.js';
import { reclaimFreedMemory } from '../../shard/store/index.js';
import type { createKv, KeyObservers, ScriptRunner, StreamOpener } from '../../shard/kv/index.js';
import {
  logLostHistory,
  type CallHandlers,
  type MemberContext,
  type NodeService,
} from '../membership/index.js';
import type { createRaft } from '../../replication/raft/index.js';
import { residentBytesBound } from '../../foundation/settings/index.js';
import type { CheckpointStore } from '../../replication/storage/index.js';
import { ClusterLoss, type ClusterLossDeps } from './cluster-loss.js';
import { HaltedReplicas } from './halted-replicas.js';
import { Lifecycle, type LifecycleDeps } from './lifecycle.js';
import { Memory, memoryLimits, type MemoryDeps } from './memory.js';
import { MemoryGuard } from './memory-guard.js';
import { FirstElections, MetaBootstrap } from './new-cluster.js';
import { PowerLoss } from './power-loss.js';
import { ReplicaChecks } from './replica-checks.js';
import { ReplicaLoader, type NodeColdTier } from './replica-loader.js';
import { ShardCheckpoints } from './shard-checkpoints.js';
import { ShardOwnership } from './shard-ownership.js';
import { PrefixRules, ShardSwitches, ShardVersions } from './shard-settings.js';
import { ShardVerifier } from './shard-verify.js';
import { UseExchange } from './use-exchange.js';
import { WorkMemory } from './work-memory.js';

/** A checkpoint is due once a group's newest one is this old, if anything has been applied since. */
const CHECKPOINT_INTERVAL_MS = 300_000;
/** Smaller deletions leave less on disk than the log takes anyway. */
const SHRUNK_BYTES_MIN = 32 * 1024 * 1024;
const MARK_MS = 3000;

/** What replicas are built from. */
export interface ReplicaOptions {
  readonly checkpointStore: CheckpointStore;
  readonly cold: NodeColdTier;
  readonly createRaft: typeof createRaft;
  /** Tests can replace this. */
  readonly createKv: typeof createKv;
  /** Runs the scripts of all replicas of this node. */
  readonly scripts: ScriptRunner;
  /** The cluster versions that this build supports. */
  readonly versions: VersionRange;
}

export interface ReplicasDeps
  extends
    Pick<MemoryDeps, 'askUsage' | 'isRestoring'>,
    Pick<LifecycleDeps, 'askGroup'>,
    Pick<ClusterLossDeps, 'served' | 'onClusterLost'> {
  readonly options: ReplicaOptions;
  readonly streams: StreamOpener;
  readonly observers: KeyObservers;
  readonly shutdown: () => ClusterLossDeps['shutdown'] & { readonly isInProgress: boolean };
  readonly isStopped: () => boolean;
  /** A shard accepted no writes for this long while its leadership was moved for balance. */
  readonly onPause: (pausedMs: number) => void;
}

export type ReplicaParts = ReturnType<typeof createReplicas>;

export function createReplicas(context: MemberContext, deps: ReplicasDeps) {
  const { host, view, meta, settings, ports, metrics } = context;
  const { checkpointStore, cold, createRaft, createKv, scripts, versions } = deps.options;
  const limits = memoryLimits(settings);
  const seed = context.entropy.u32();
  const memory = new Memory({
    ...context,
    limits,
    seed,
    askUsage: deps.askUsage,
    isRestoring: deps.isRestoring,
    proposeShares: (seen, shares, done) => meta.proposeShares(seen, shares, done),
  });
  const workMemory = new WorkMemory({ ...context, scripts });
  const uses = new UseExchange(context);
  const loader: ReplicaLoader = new ReplicaLoader({
    ...context,
    memory,
    seed,
    createRaft,
    versions,
    logger: ports.logger,
    checkpoints: checkpointStore,
    createKv: (shard) =>
      createKv({ ...shard, cold, scripts, streams: deps.streams, observers: deps.observers }),
    deleteRetired: (group) => lifecycle.delete(group),
    haltOf: (found) => halted.haltOf(found),
  });
  const lifecycle = new Lifecycle({
    ...context,
    checkpoints: checkpointStore,
    firstState: view.state,
    onCreated: (group) => firstElections.onShardCreated(group),
    knownVersionOf: (group) => view.configurationVersionOf(group),
    report: (group, members, done) =>
      meta.report(group, members, (_, result) => {
        if (deps.isStopped()) return;
        if (result !== null) view.update(result.state);
        done(result?.state ?? null);
      }),
    askGroup: deps.askGroup,
    recover: (recovered, done) => loader.load(recovered, done),
    onRemoving: (replica, state) => logLostHistory(replica, state, ports.logger),
    removed: metrics.counter('janitor_removed_total', JANITOR_HELP, { kind: 'replica' }),
  });
  const repair = new SuspectRepair(host, ports.logger);
  const powerLoss = new PowerLoss({ ...context, lifecycle });
  const firstElections = new FirstElections(context);
  const rules = new PrefixRules(context);
  const verifier = new ShardVerifier(context);
  const checks = new ReplicaChecks({ ...context, verifier });
  const halted = new HaltedReplicas({ ...context, fatal: ports.fatal, lifecycle, checks });
  const checkpoints = new ShardCheckpoints({
    ...context,
    intervalMs: CHECKPOINT_INTERVAL_MS,
    shrunkBytesMin: SHRUNK_BYTES_MIN,
    mark: ({ group, serves }, done) => {
      if (serves) return verifier.mark(group, done);
      context.calls.askLeader(
        { group, method: 'mark', request: { group }, deadlineMs: MARK_MS, here: null },
        done,
      );
    },
  });

  const handlers = {
    verify: (request, reply) => verifier.verify(request, reply),
    mark: ({ group }, reply) => verifier.mark(group, reply),
    audit: (request, reply) => verifier.audits.run(request, reply),
    fence: (request, reply) => checks.fence(request, reply),
    checkpoint: (request, reply) => checkpoints.checkpoint(request, reply),
    writeCheckpoint: (request, reply) => checkpoints.write(request, reply),
  } satisfies Partial<CallHandlers>;
  const services: NodeService[] = [
    new LeaderBalance({
      host,
      // While keys are copied between shards (a slot migration), those shards have no preferred leader, because a
      // leader change would restart the copy.
      preferredLeader: (group) => (host.shard(group)?.kv.ownership.next ? 0 : view.preferredLeader(group)),
      onPause: deps.onPause,
      isPaused: () => deps.shutdown().isInProgress,
    }),
    repair,
    lifecycle,
    powerLoss,
    checkpoints,
    memory,
    uses,
    new ShardVersions(host, view.state.clusterVersion),
    rules,
    new ShardOwnership(context),
    workMemory,
    new ShardSwitches({ ...context, workLimits: () => workMemory.limits }),
    new MetaBootstrap(host, view.state),
    new ClusterLoss({
      ...context,
      served: deps.served,
      onClusterLost: deps.onClusterLost,
      shutdown: { skipQuorumWait: () => deps.shutdown().skipQuorumWait() },
    }),
    verifier,
    checks,
    halted,
    loader,
    { poll: reclaimFreedMemory },
  ];
  if (ports.processMemory !== undefined) {
    const processes = settings.processes === 'auto' ? 1 : settings.processes;
    services.push(
      new MemoryGuard({
        ...context,
        memory: ports.processMemory,
        processes,
        boundBytes: (withScripts) =>
          residentBytesBound(settings.storage, memory.ownLimits.bytesMax, processes, withScripts),
        scriptBytes: () => {
          let sum = scripts.compiled.bytes;
          for (const { machine } of host.all()) sum += machine.requestMemoryBytes;
          return sum;
        },
        onPressure: (pressure) => host.setMemoryPressure(host.nodeId, pressure),
      }),
    );
  }
  return {
    handlers,
    services,
    limits,
    memory,
    uses,
    loader,
    lifecycle,
    repair,
    powerLoss,
    firstElections,
    rules,
    halted,
  };
}

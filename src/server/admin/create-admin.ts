/** Creates the components with which a cluster member coordinates the cluster and handles administrators' calls. */
import type { GroupId } from '../../foundation/base/index.js';
import type { MessageBus } from '../../cluster/bus/index.js';
import type { CommandGateway, Dispatcher } from '../gateway/index.js';
import type { CallHandlers, MemberContext, NodeService, Replied } from '../../cluster/membership/index.js';
import type { ShardUsage, SlotUsageResponse } from '../../foundation/ports/index.js';
import type { ReplicaParts } from '../../cluster/replicas/index.js';
import { handleStoreUsers, UserAdministration } from './access/user-administration.js';
import { Administration, type AdministrationDeps } from './administration.js';
import { AutomaticPlacements } from './automatic-placements.js';
import { BackupService, type BackupServiceDeps } from './backup/backup-service.js';
import { HoldService } from './backup/hold-service.js';
import { RestoreService, type RestoreServiceDeps } from './backup/restore-service.js';
import { handleConfig, handleUpgrade } from './cluster-config.js';
import { Coordination } from './coordination.js';
import { Eraser, type EraserDeps } from './erasure/eraser.js';
import { IneffectiveSettingsLog } from './ineffective-settings.js';
import { PlacementChanges } from './placement-changes.js';
import { RedisOperations, type RedisOperationsDeps } from './redis-operations.js';
import { SelfDrain, SelfRemoval } from './self-removal.js';
import { askSlotUsage } from './slot-migration-calls.js';
import { handleCanStop } from './stop-check.js';
import { handlePreferLeader, handleTransfer } from './transfer-call.js';

/** The statistics that server/monitor/ provides. */
type Statistics = ReturnType<RedisOperationsDeps['monitor']> & {
  readonly shards: { usage(): readonly ShardUsage[] };
  slotUsage(group: GroupId, reply: Replied<'slotUsage'>): void;
};

export interface AdminDeps
  extends
    Pick<BackupServiceDeps, 'checkpointStore' | 'hasRoomFor'>,
    Pick<EraserDeps, 'coldStore' | 'releaseReplies'>,
    Pick<RestoreServiceDeps, 'writeRejection' | 'mayCompressKey'>,
    Pick<AdministrationDeps, 'unserved'> {
  readonly replicas: Pick<ReplicaParts, 'memory' | 'lifecycle'>;
  readonly gateway: CommandGateway;
  readonly dispatcher: Dispatcher;
  readonly bus: MessageBus;
  readonly monitor: () => Statistics;
  /** Whether the node is reading its checkpoints. */
  readonly isLoading: () => boolean;
  /** Whether most commands would fail because this node or others are loading their data. */
  readonly waitsForLoading: () => boolean;
  /** If true, the node removes itself from its cluster. */
  readonly isLeaving: boolean;
}

export type AdminParts = ReturnType<typeof createAdmin>;

export function createAdmin(context: MemberContext, deps: AdminDeps) {
  const { calls, meta, ports } = context;
  const { memory, lifecycle } = deps.replicas;
  const { allocator } = memory;
  /** For the components that store a time which other nodes compare with theirs. */
  const clock = context.host.clusterClock.forValidity;
  const slotUsage: Statistics['slotUsage'] = (group, reply) => deps.monitor().slotUsage(group, reply);
  const whyCopyDoesNotFit: AdministrationDeps['whyCopyDoesNotFit'] = (...copy) =>
    allocator.slotMigration.whyDoesNotFit(...copy);
  const bytesOf = (group: GroupId): number => allocator.chargeOf(group);
  /** Asks a shard's leader how its keys are distributed. Null if there is no response. */
  const askUsage = (shard: GroupId, done: (usage: SlotUsageResponse | null) => void): void =>
    askSlotUsage({ calls, slotUsage }, shard, (_, usage) => done(usage));
  const placements = new PlacementChanges({
    ...context,
    ...deps,
    wakeCoordinator: () => coordination.wake(),
  });
  const placer = new AutomaticPlacements({
    ...context,
    ...deps,
    clock,
    placements,
    bytesOf,
    askUsage,
    memory: allocator.slotMigration,
    coordination: () => coordination,
  });
  const all = { ...context, ...deps, slotUsage, whyCopyDoesNotFit, placer };

  const coordination: Coordination = new Coordination({
    ...all,
    mayBecomeFull: (shard) => allocator.mayBecomeFull(shard),
    shardUsage: () => deps.monitor().shards.usage(),
    copyMemory: allocator.slotMigration,
    succeed: (replica, successor, done) => lifecycle.succeed(replica, successor, done),
  });
  const administration = new Administration({
    ...all,
    coordination,
    bytesOf,
  });
  const users = new UserAdministration({ ...context, clock, passwords: ports.passwords });
  const backups = new BackupService(all);
  const holds = new HoldService({ ...context, clock, state: () => coordination.state() });
  const restores = new RestoreService(all);
  const eraser = new Eraser(all);
  const isRestoring = (): boolean => restores.closesCluster;
  const redisOperations = new RedisOperations({
    ...all,
    memory,
    users,
    readProcess: ports.readProcess,
    isLoading: () => deps.waitsForLoading() || isRestoring(),
  });

  const handlers = {
    cluster: (request, reply) => administration.cluster(request, reply),
    manage: (request, reply) => administration.manage(request, reply),
    order: (request, reply) => coordination.orders.execute(request, reply),
    transfer: (request, reply) => handleTransfer(context, request, reply),
    preferLeader: (request, reply) => handlePreferLeader(context, request, reply),
    canStop: ({ node }, reply) => handleCanStop(context, node, reply),
    config: (request, reply) => handleConfig(context, request, reply),
    upgrade: (request, reply) => handleUpgrade(context, request, reply),
    place: (request, reply) => placements.handle(request, reply),
    erase: (request, reply) => eraser.handle(request, reply),
    users: (request, reply) => users.handle(request, reply),
    storeUsers: (request, reply) => handleStoreUsers(meta, request, reply),
    backupBegin: (_request, reply) => backups.begin(reply),
    backupCut: (request, reply) => backups.cut(request, reply),
    cutStep: (request, reply) => backups.pauses.handle(request, reply),
    backupCheckpoint: (request, reply) => backups.beginCheckpoint(request, reply),
    backupRead: (request, reply) => backups.checkpoints.read(request, reply),
    backupLog: (request, reply) => backups.readLog(request, reply),
    backupKeep: (request, reply) => backups.logs.keep(request, reply),
    archiveProgress: (request, reply) => backups.recordCut(request, reply),
    backupDone: (request, reply) => backups.record(request, reply),
    holdSlotMigrations: (request, reply) => holds.handle(request, reply),
    restoreState: (request, reply) => restores.handle(request, reply),
    restoreShard: (request, reply) => restores.handleShard(request, reply),
  } satisfies Partial<CallHandlers>;
  const services: NodeService[] = [
    coordination,
    backups,
    restores,
    holds,
    eraser,
    redisOperations,
    placements,
    placer,
    new IneffectiveSettingsLog(context),
    new SelfDrain({ ...context, administration }),
    new SelfRemoval({ ...all, administration }),
  ];
  return { handlers, services, coordination, redisOperations, isRestoring, askUsage, placer, eraser };
}

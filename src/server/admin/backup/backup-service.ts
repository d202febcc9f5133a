/**
 * Handles the calls from `quorate backup`, and exports metrics about the last backup and the archive
 * (docs/design/copies.md#backups-and-the-archive). The archive is the continuous backup that `quorate backup archive` writes.
 */
import {
  META_GROUP,
  type GroupId,
  type MetricsRegistry,
  type MonoMs,
} from '../../../foundation/base/index.js';
import type { Replica } from '../../../replication/group/index.js';
import {
  isOwnershipUnconfirmed,
  SETTING_VALUE_MAX,
  UNCONFIRMED,
  type MetaState,
} from '../../../cluster/meta/index.js';
import type {
  ArchivedCut,
  BackupDoneResponse,
  BackupStatus,
  ControlFailure,
  ControlMethods,
  LastBackup,
} from '../../../foundation/ports/index.js';
import { clusterSettingsOf } from '../../../foundation/settings/index.js';
import { leadingMetaReplica, noLeaderOf, type Replied } from '../../../cluster/membership/index.js';
import { CheckpointReads, type CheckpointReadsDeps } from './checkpoint-reads.js';
import { CutTaker, type CutTakerDeps } from './cut-taker.js';
import { LogReads, type LogReadsDeps } from './log-reads.js';
import {
  ARCHIVE_ENTRY,
  archivedCutOf,
  backupStatusOf,
  LAST_BACKUP_ENTRY,
  lastBackupOf,
  restoreOf,
} from './stored-state.js';
import { WritePauses } from './write-pauses.js';

export interface BackupServiceDeps extends CheckpointReadsDeps, LogReadsDeps, CutTakerDeps {
  readonly metrics: MetricsRegistry;
}

export class BackupService {
  readonly checkpoints: CheckpointReads;
  readonly logs: LogReads;
  readonly pauses: WritePauses;
  private readonly taker: CutTaker;

  constructor(private readonly deps: BackupServiceDeps) {
    const { metrics, view, host } = deps;
    this.checkpoints = new CheckpointReads(deps);
    this.logs = new LogReads(deps);
    this.pauses = new WritePauses(deps);
    this.taker = new CutTaker(deps, this.pauses);
    const status = (): BackupStatus => backupStatusOf(view.state, host.clusterClock.forValidity.wallMs());
    metrics.gaugeValue(
      'backup_last_success_timestamp_seconds',
      'Start time of the last completed backup, in Unix seconds (0 if there is none)',
      () => (status().last?.beganMs ?? 0) / 1000,
    );
    metrics.gaugeValue(
      'backup_age_limit_seconds',
      'Age at which the last backup is considered too old, from `backup.ageMsMax` (0 if no backup is expected)',
      () => status().ageMsMax / 1000,
    );
    metrics.gaugeValue(
      'archive_last_cut_timestamp_seconds',
      'Latest restorable point in time reported by `quorate backup archive`, in Unix seconds (0 if there is no archive)',
      () => (status().archive?.cutMs ?? 0) / 1000,
    );
    metrics.gaugeValue(
      'archive_lag_limit_seconds',
      'Lag at which the archive is considered behind, from `archive.lagMsMax` (0 if no archive is expected)',
      () => status().archiveLagMsMax / 1000,
    );
  }

  begin(reply: Replied<'backupBegin'>): void {
    const { host, view, meta } = this.deps;
    if (leadingMetaReplica(host, view) === null) return reply(noLeaderOf(META_GROUP), null);
    meta.read((failure, result) => {
      const rejection = result === null ? failure : rejectionWhileIncomplete(result.state);
      if (result === null || rejection !== null) reply(rejection, null);
      else
        reply(null, {
          clusterId: result.state.clusterId,
          nowMs: Math.floor(host.clusterClock.wallMs()),
        });
    });
  }

  cut(request: ControlMethods['backupCut']['request'], reply: Replied<'backupCut'>): void {
    const { host, view } = this.deps;
    const rejectionIn = (state: MetaState): ControlFailure | null =>
      isOwnershipUnconfirmed(state)
        ? { code: 'UNAVAILABLE', message: `${UNCONFIRMED}; see quorate doctor` }
        : rejectionWhileIncomplete(state);
    const rejection =
      this.clusterRejection(request.clusterId) ??
      (leadingMetaReplica(host, view) === null ? noLeaderOf(META_GROUP) : rejectionIn(view.state));
    if (rejection === null) this.taker.take(request, rejectionIn, reply);
    else reply(rejection, null);
  }

  beginCheckpoint(
    request: ControlMethods['backupCheckpoint']['request'],
    reply: Replied<'backupCheckpoint'>,
  ): void {
    const replica = this.replicaFor(request);
    if ('code' in replica) reply(replica, null);
    else reply(null, { handle: this.checkpoints.begin(replica) });
  }

  readLog(request: ControlMethods['backupLog']['request'], reply: Replied<'backupLog'>): void {
    const replica = this.replicaFor(request);
    if ('code' in replica) reply(replica, null);
    else this.logs.read(replica, request, reply);
  }

  record({ id, target, beganMs, everyMs }: LastBackup, reply: Replied<'backupDone'>): void {
    const isOlder = this.isBefore(beganMs, lastBackupOf(this.deps.view.state)?.beganMs);
    this.store(LAST_BACKUP_ENTRY, isOlder ? null : { id, target, beganMs, everyMs }, reply);
  }

  /**
   * Records an archive's progress. An empty `id` means that the archiver hasn't taken its first cut (a consistent
   * restore point across all shards). Such a report never replaces an existing record, because an archiver that keeps
   * restarting must not look up to date.
   */
  recordCut({ id, target, cutMs }: ArchivedCut, reply: Replied<'archiveProgress'>): void {
    const known = archivedCutOf(this.deps.view.state);
    const isOlder = known !== null && (id === '' || this.isBefore(cutMs, known.cutMs));
    this.store(ARCHIVE_ENTRY, isOlder ? null : { id, target, cutMs }, reply);
  }

  poll(nowMs: MonoMs): void {
    this.checkpoints.poll(nowMs);
    this.logs.poll(nowMs);
  }

  stop(): void {
    this.checkpoints.stop();
    this.pauses.resume();
  }

  /**
   * Whether `timeMs` is before `knownMs`, the time of the stored record. Returns false if `knownMs` is in the future,
   * because it then comes from a wrong clock and must not keep newer records from being stored.
   */
  private isBefore(timeMs: number, knownMs = 0): boolean {
    return timeMs < knownMs && knownMs <= this.deps.host.clusterClock.forValidity.wallMs();
  }

  /** A null record leaves the entry unchanged. */
  private store(
    entry: string,
    record: object | null,
    reply: (failure: ControlFailure | null, response: BackupDoneResponse | null) => void,
  ): void {
    const { host, view, meta } = this.deps;
    if (leadingMetaReplica(host, view) === null) return reply(noLeaderOf(META_GROUP), null);
    if (record === null) return reply(null, {});
    const value = JSON.stringify(record);
    if (value.length > SETTING_VALUE_MAX)
      return reply({ code: 'INVALID_ARGUMENT', message: "the target's name is too long" }, null);
    meta.set(entry, value, (failure, result) => {
      if (result !== null) view.update(result.state);
      reply(failure, result && {});
    });
  }

  private clusterRejection(clusterId: string): ControlFailure | null {
    const own = this.deps.view.state.clusterId;
    return clusterId === own
      ? null
      : { code: 'WRONG_CLUSTER', message: `this node belongs to cluster ${own}` };
  }

  private replicaFor({ clusterId, shard }: { clusterId: string; shard: GroupId }): Replica | ControlFailure {
    const { host } = this.deps;
    const replica = shard === META_GROUP ? null : host.replica(shard);
    const message = `node ${host.nodeId} does not serve shard ${shard}`;
    return (
      this.clusterRejection(clusterId) ??
      (replica?.servesAnyReads === true ? replica : { code: 'SHARD_NOT_LOCAL', message })
    );
  }
}

/**
 * Rejects backups while the cluster is still being restored or loaded. Such a backup would be missing keys, but would
 * look complete.
 */
function rejectionWhileIncomplete(state: MetaState): ControlFailure | null {
  if (restoreOf(state)?.closesCluster === true)
    return {
      code: 'REJECTED',
      message: "the cluster is being restored and doesn't have all of its keys yet",
    };
  const { readOnly, copiedUpToMs } = clusterSettingsOf(state);
  if (readOnly === null || readOnly.writer === 0 || copiedUpToMs > 0) return null;
  return {
    code: 'REJECTED',
    message: `the cluster is still being loaded and doesn't have all of its keys yet: ${readOnly.reason}`,
  };
}

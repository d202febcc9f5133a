/** Answers the calls of `quorate backup create`, and tells of the last backup in metrics (docs/decisions/0055-backups.md). */
import {
  EMPTY_BYTES,
  META_GROUP,
  type GroupId,
  type MetricsRegistry,
  type MonoMs,
} from '../../base/index.js';
import type { Replica } from '../../group/index.js';
import type { Host } from '../../host/index.js';
import { SETTING_VALUE_MAX, type MetaState } from '../../meta/index.js';
import type { BackupStatus, ControlFailure, ControlMethods, LastBackup } from '../../ports/index.js';
import { clusterSettingsOf } from '../../settings/index.js';
import type { ClusterView } from '../cluster/cluster-view.js';
import type { MetaClient } from '../cluster/meta-client.js';
import { leadingMetaReplica } from '../cluster/meta-history.js';
import { noLeaderOf, type Answered } from '../cluster/node-calls.js';
import { catchUp } from './replica-commands.js';
import { readChanges } from './shard-changes.js';
import { ShardCuts, type ShardCutsDeps } from './shard-cuts.js';
import { backupStatusOf, LAST_BACKUP_ENTRY, lastBackupOf, RESTORE_ENTRY, restoreOf } from './stored-state.js';

export interface BackupServiceDeps extends ShardCutsDeps {
  readonly host: Host;
  readonly view: ClusterView;
  readonly meta: MetaClient;
  readonly metrics: MetricsRegistry;
}

export class BackupService {
  readonly cuts: ShardCuts;

  constructor(private readonly deps: BackupServiceDeps) {
    const { metrics, view, clock } = deps;
    this.cuts = new ShardCuts(deps);
    const status = (): BackupStatus => backupStatusOf(view.state, clock.wallMs());
    metrics.gaugeValue(
      'backup_last_success_timestamp_seconds',
      'When the last whole backup of the cluster began, in seconds since 1970; 0: there was none',
      () => (status().last?.beganMs ?? 0) / 1000,
    );
    metrics.gaugeValue(
      'backup_age_limit_seconds',
      'The age from which the last backup counts as old (`backup.ageMsMax`); 0: no backup is expected',
      () => status().ageMsMax / 1000,
    );
  }

  poll(nowMs: MonoMs): void {
    this.cuts.poll(nowMs);
  }

  stop(): void {
    this.cuts.stop();
  }

  readMeta(reply: Answered<'backupMeta'>): void {
    const { host, view, meta, clock } = this.deps;
    const replica = leadingMetaReplica(host, view);
    if (replica === null) return reply(noLeaderOf(META_GROUP), null);
    meta.read((failure, result) => {
      const refusal = result === null ? failure : refusalWhileIncomplete(result.state);
      if (result === null || refusal !== null) return reply(refusal, null);
      const { clusterId, clusterVersion, settings, users } = result.state;
      const content = {
        settings: settings.filter(({ name }) => name !== LAST_BACKUP_ENTRY && name !== RESTORE_ENTRY),
        users: users?.table ?? EMPTY_BYTES,
      };
      reply(null, { clusterId, clusterVersion, index: replica.appliedIndex, nowMs: clock.wallMs(), content });
    });
  }

  cut(request: ControlMethods['backupCut']['request'], reply: Answered<'backupCut'>): void {
    const replica = this.replicaFor(request);
    if ('code' in replica) reply(replica, null);
    else reply(null, { cut: this.cuts.begin(replica) });
  }

  changes(request: ControlMethods['backupChanges']['request'], reply: Answered<'backupChanges'>): void {
    const { timers, clock } = this.deps;
    const replica = this.replicaFor(request);
    if ('code' in replica) return reply(replica, null);
    catchUp(replica, timers, (failure) => {
      if (failure !== null) reply(failure, null);
      else replica.betweenEntries(() => reply(null, readChanges(replica, request.after, clock.wallMs())));
    });
  }

  record({ id, target, beganMs, everyMs }: LastBackup, reply: Answered<'backupDone'>): void {
    const { host, view, meta, clock } = this.deps;
    if (leadingMetaReplica(host, view) === null) return reply(noLeaderOf(META_GROUP), null);
    const knownMs = lastBackupOf(view.state)?.beganMs ?? 0;
    // A time in the future comes from a wrong clock, and must not hide later backups.
    if (knownMs > beganMs && knownMs <= clock.wallMs()) return reply(null, {});
    const value = JSON.stringify({ id, target, beganMs, everyMs });
    if (value.length > SETTING_VALUE_MAX)
      return reply({ code: 'INVALID_ARGUMENT', message: 'the name of the target is too long' }, null);
    meta.set(LAST_BACKUP_ENTRY, value, (failure, result) => {
      if (result !== null) view.update(result.state);
      reply(failure, result && {});
    });
  }

  private replicaFor({ clusterId, shard }: { clusterId: string; shard: GroupId }): Replica | ControlFailure {
    const { host, view } = this.deps;
    if (clusterId !== view.state.clusterId)
      return { code: 'WRONG_CLUSTER', message: `this node belongs to cluster ${view.state.clusterId}` };
    const replica = shard === META_GROUP ? null : host.replica(shard);
    if (replica?.servesAnyReads === true) return refusalWhileIncomplete(view.state) ?? replica;
    return { code: 'SHARD_NOT_LOCAL', message: `node ${host.nodeId} does not serve shard ${shard}` };
  }
}

/** A backup of half of the keys would look like a whole one. */
function refusalWhileIncomplete(state: MetaState): ControlFailure | null {
  if (restoreOf(state)?.closesCluster === true)
    return { code: 'REFUSED', message: 'the cluster is being restored, and has only some of its keys' };
  const { readOnly, copiedUpToMs } = clusterSettingsOf(state);
  if (readOnly === null || readOnly.writer === 0 || copiedUpToMs > 0) return null;
  return {
    code: 'REFUSED',
    message: `the cluster is being filled, and has only some of its keys: ${readOnly.reason}`,
  };
}

/**
 * Keeps the record of a restore in the meta group, and says whether clients are refused because of it
 * (docs/decisions/0056-restores.md).
 */
import { USER_TABLE, type UserTable } from '../../access/index.js';
import { META_GROUP, type MetricsRegistry, type MonoMs } from '../../base/index.js';
import { SETTING_VALUE_MAX, USER_TABLE_BYTES_MAX, type MetaState } from '../../meta/index.js';
import type { ControlFailure, ControlMethods, RestoreState } from '../../ports/index.js';
import { isUserTable, tableOf } from '../access/user-administration.js';
import type { ClusterView } from '../cluster/cluster-view.js';
import type { MetaClient } from '../cluster/meta-client.js';
import { leadingMetaReplica } from '../cluster/meta-history.js';
import { noLeaderOf, type Answered } from '../cluster/node-calls.js';
import { ShardRestores, type ShardRestoresDeps } from './shard-restores.js';
import { RESTORE_ENTRY, restoreEntryOf, restoreOf, type EndedRestore } from './stored-state.js';

type Request = ControlMethods['restoreState']['request'];
type Done = (failure: ControlFailure | null) => void;

const TAKEN_OVER = 'another run of `quorate restore` has taken over';

export interface RestoreServiceDeps extends Omit<ShardRestoresDeps, 'restore'> {
  readonly view: ClusterView;
  readonly meta: MetaClient;
  readonly metrics: MetricsRegistry;
}

export class RestoreService {
  readonly shards: ShardRestores;
  /** Clients are refused. This is read for every command. */
  closesCluster = false;
  private restore: RestoreState | null = null;
  /** Changes take turns, so that each one sees the outcome of the one before. */
  private isChanging = false;

  constructor(private readonly deps: RestoreServiceDeps) {
    this.shards = new ShardRestores({ ...deps, restore: () => this.restore });
    this.onMap(deps.view.state);
    deps.metrics.gaugeValue('restore_unfinished', '1 while a restore runs, or was interrupted', () =>
      this.restore === null ? 0 : 1,
    );
  }

  onMap(state: MetaState): void {
    this.restore = restoreOf(state);
    this.closesCluster = this.restore?.closesCluster === true;
  }

  poll(nowMs: MonoMs): void {
    this.shards.poll(nowMs);
  }

  answer(request: Request, reply: Answered<'restoreState'>): void {
    const done: Done = (failure) =>
      reply(failure, failure === null ? { restore: this.restore, nowMs: this.deps.clock.wallMs() } : null);
    if (request.action === 'get') return done(null);
    if (this.isChanging)
      return done({ code: 'OVERLOADED', message: 'another change of the restore is under way' });
    this.isChanging = true;
    this.change(request, (failure) => {
      this.isChanging = false;
      done(failure);
    });
  }

  private change(request: Request, done: Done): void {
    const { expected, restore, users } = request;
    const { meta } = this.deps;
    const value = JSON.stringify(restore ?? ({ endedBy: expected } satisfies EndedRestore));
    if (value.length > SETTING_VALUE_MAX)
      return done({ code: 'INVALID_ARGUMENT', message: 'the target and the prefixes are too long together' });
    if (restore?.id === '') return done({ code: 'INVALID_ARGUMENT', message: 'the restore has no id' });
    this.atLeader(meta.read.bind(meta), done, (state) => {
      const message = conflictOf(restoreEntryOf(state), request);
      if (message !== '') return done({ code: 'REFUSED', message });
      // The write is conditional, because another leader may have changed the record since it was read.
      const seen = storedValue(state);
      const write: MetaClient['read'] = (written) => meta.set(RESTORE_ENTRY, value, written, seen);
      this.addUsers(state, users, done, () =>
        this.atLeader(write, done, (after) =>
          done(storedValue(after) === value ? null : { code: 'REFUSED', message: TAKEN_OVER }),
        ),
      );
    });
  }

  /** Users and roles that the cluster has stay as they are: so the administrator who restores keeps the own password. */
  private addUsers(state: MetaState, bytes: Uint8Array, failed: Done, next: () => void): void {
    if (bytes.length === 0) return next();
    if (!isUserTable(bytes)) return failed({ code: 'INVALID_ARGUMENT', message: 'malformed table of users' });
    const table = USER_TABLE.encode(merge(tableOf(state), USER_TABLE.decode(bytes)));
    if (table.length > USER_TABLE_BYTES_MAX)
      return failed({ code: 'REFUSED', message: 'the users of backup and cluster are too many together' });
    const { meta } = this.deps;
    this.atLeader(meta.storeUsers.bind(meta, { version: state.users?.version ?? 0, table }), failed, next);
  }

  /** Takes a step if this node still leads the meta group. Another leader would have to check the record again. */
  private atLeader(step: MetaClient['read'], failed: Done, next: (state: MetaState) => void): void {
    const { host, view } = this.deps;
    if (leadingMetaReplica(host, view) === null) return failed(noLeaderOf(META_GROUP));
    step((failure, result) => {
      if (result === null) return failed(failure ?? noLeaderOf(META_GROUP));
      view.update(result.state);
      next(result.state);
    });
  }
}

/** In a condition, `off` stands for an entry that was never set. */
function storedValue({ settings }: MetaState): string {
  return settings.find(({ name }) => name === RESTORE_ENTRY)?.value ?? 'off';
}

/** Why the record may not be changed like this; '' if it may. */
function conflictOf(present: RestoreState | EndedRestore | null, { expected, restore }: Request): string {
  if (present === null || 'endedBy' in present) {
    const isAllowed =
      restore === null ? present?.endedBy === expected : expected === '' && present?.endedBy !== restore.id;
    return isAllowed ? '' : 'another run of `quorate restore` has already finished or aborted the restore';
  }
  // The second id is that of a call that is repeated because its response was lost.
  if (present.id !== expected && present.id !== restore?.id) return TAKEN_OVER;
  return present.isFinishing && restore?.isFinishing === false
    ? 'the restore has written all keys, and can only be finished'
    : '';
}

function merge(own: UserTable, added: UserTable): UserTable {
  const union = <T extends { readonly name: string }>(first: readonly T[], second: readonly T[]): T[] => [
    ...first,
    ...second.filter(({ name }) => !first.some((known) => known.name === name)),
  ];
  return { users: union(own.users, added.users), roles: union(own.roles, added.roles) };
}

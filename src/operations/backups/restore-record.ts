/**
 * The cluster's record of an unfinished restore (docs/design/copies.md#restores). Only one run of `quorate restore`
 * owns the record at a time.
 */
import { QuorateError } from '../../foundation/base/errors/index.js';
import { EMPTY_BYTES, META_GROUP } from '../../foundation/base/index.js';
import type { RestoreState } from '../../foundation/ports/index.js';
import type { ClusterCalls } from './cluster-calls.js';

/**
 * How long to wait for all nodes to see a change to the record. A node that takes longer is partitioned. Skipping that
 * node is safe, because the leaders have seen the change and reject its commands.
 */
const SPREAD_MS_MAX = 10_000;
const POLL_MS = 20;
const GET = { action: 'get', expected: '', restore: null, users: EMPTY_BYTES } as const;

export class RestoreRecord {
  private constructor(
    private readonly calls: ClusterCalls,
    public state: RestoreState,
  ) {}

  /** Replaces `former` with a record that has a new id. From then on, an earlier run can no longer write. */
  static async take(
    calls: ClusterCalls,
    former: RestoreState | null,
    state: Omit<RestoreState, 'id'>,
  ): Promise<RestoreRecord> {
    const record = new RestoreRecord(calls, { ...state, id: calls.randomId() });
    await record.store(former?.id ?? '', record.state);
    await record.untilNodesSee((id) => id === record.state.id);
    return record;
  }

  async update(changes: Partial<RestoreState>): Promise<void> {
    const state = { ...this.state, ...changes };
    await this.store(state.id, state);
    this.state = state;
  }

  /**
   * Finishes the restore. The same call adds the backup's `users` to the cluster. A second call might be denied,
   * because restoring the users can take away this run's access.
   */
  async remove(users: Uint8Array = EMPTY_BYTES): Promise<void> {
    await this.store(this.state.id, null, users);
    await this.untilNodesSee((id) => id !== this.state.id);
  }

  private async store(
    expected: string,
    restore: RestoreState | null,
    users: Uint8Array = EMPTY_BYTES,
  ): Promise<void> {
    await this.calls.askLeader(META_GROUP, 'restoreState', { action: 'set', expected, restore, users });
  }

  /** Doesn't wait for nodes that don't respond or that deny this user access. */
  private async untilNodesSee(isRight: (id: string) => boolean): Promise<void> {
    const { calls } = this;
    const { ports } = calls.admin;
    const endMs = ports.monoMs() + SPREAD_MS_MAX;
    const untilItSees = async (address: string): Promise<void> => {
      try {
        while (
          !isRight((await calls.ask(address, 'restoreState', GET)).restore?.id ?? '') &&
          ports.monoMs() < endMs
        )
          await ports.sleep(POLL_MS);
      } catch (error) {
        if (!QuorateError.is(error)) throw error;
      }
    };
    const alive = calls.cluster.nodes.filter(({ isAlive }) => isAlive);
    await Promise.all(alive.map(({ addresses }) => untilItSees(addresses.grpc)));
  }
}

/** The cluster's time. */
export async function clusterTimeMs(calls: ClusterCalls): Promise<number> {
  return (await calls.askLeader(META_GROUP, 'restoreState', GET)).nowMs;
}

/**
 * Counts the keys in all shards. If `restore` has a restore's id, a shard's leader doesn't count until it knows about
 * that restore.
 */
export async function countKeys(
  calls: ClusterCalls,
  restore = '',
  action: 'count' | 'count_persistent' = 'count',
): Promise<number> {
  let sum = 0;
  for (const { id: shard } of calls.shards) {
    const request = { action, shard, restore, records: EMPTY_BYTES, piece: null } as const;
    sum += (await calls.askLeader(shard, 'restoreShard', request)).keys;
  }
  return sum;
}

export async function clearShards(calls: ClusterCalls, restore: string): Promise<void> {
  for (const { id: shard } of calls.shards)
    await calls.askLeader(shard, 'restoreShard', {
      action: 'clear',
      shard,
      restore,
      records: EMPTY_BYTES,
      piece: null,
    });
}

/** Makes every shard skip the versions of earlier clusters. `version` is the highest one that is known. */
export async function skipVersions(calls: ClusterCalls, restore: string, version: number): Promise<void> {
  for (const { id: shard } of calls.shards) {
    const request = { action: 'skip_versions', shard, restore, records: EMPTY_BYTES, piece: null } as const;
    await calls.askLeader(shard, 'restoreShard', { ...request, version });
  }
}

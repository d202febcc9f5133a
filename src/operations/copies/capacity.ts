/** Finds upper bounds for the data that a cluster can take. */
import { hasSlots, META_GROUP, QuorateError } from '../../foundation/base/index.js';
import type { NodeInfo } from '../../foundation/ports/index.js';
import {
  clusterSettingsOf,
  RULE_SETTING,
  rulesOf,
  type ClusterSettings,
  type PrefixRule,
} from '../../foundation/settings/index.js';
import { mapConcurrently, orFailure, type AdminClient } from '../cluster.js';
import { compressibleKeysOf, type MayCompressKey } from '../compression.js';

const NODE_MS_MAX = 5000;

/** The limits are for one replica of each shard. Infinity means that there is no limit, or that it is unknown. */
export interface Capacity {
  readonly bytesMax: number;
  readonly keysMax: number;
  readonly shards: number;
  readonly settings: Pick<ClusterSettings, 'evictionPolicy' | 'splitBytes'>;
  readonly rules: readonly PrefixRule[];
  readonly mayCompressKey: MayCompressKey;
}

export async function capacityOf(admin: AdminClient, note: (text: string) => void): Promise<Capacity> {
  const list = (name: string) => admin.call('config', { action: 'list', name, value: '' });
  const cluster = await admin.call('cluster', { forwarded: false });
  const settings = clusterSettingsOf(await list(''));
  const ruleSettings = (await list(RULE_SETTING)).settings;
  const nodes = cluster.nodes.filter(({ state }) => state !== 'removed');
  const limitOf = async ({ id, isAlive, addresses }: NodeInfo): Promise<number> => {
    const request = { samples: 0, withMetricsPage: false };
    const load = isAlive
      ? await orFailure(admin.at(addresses.grpc).call('nodeLoad', request, NODE_MS_MAX))
      : new QuorateError('UNAVAILABLE', 'it is down');
    if (!QuorateError.is(load)) return load.dataLimitBytes || Infinity;
    note(`the file may not fit, because the memory limit of node ${id} is unknown: ${load.message}`);
    return settings.memoryBytesMax || Infinity;
  };
  const limits = await mapConcurrently(nodes, limitOf);
  const shards = cluster.shards.filter((shard) => shard.id !== META_GROUP && hasSlots(shard));
  const voters = shards.map(({ replicas }) => replicas.filter(({ isLearner }) => !isLearner).length);
  const copies = Math.max(1, Math.min(cluster.replicas, ...voters));
  return {
    bytesMax: limits.reduce((sum, bytes) => sum + bytes, 0) / copies,
    keysMax: (nodes.length * (settings.memoryItemsMax || Infinity)) / copies,
    shards: shards.length,
    settings,
    rules: rulesOf(ruleSettings),
    mayCompressKey: compressibleKeysOf({ clusterVersion: cluster.clusterVersion, settings: ruleSettings }),
  };
}

/**
 * Finds the cluster settings that have no effect on this node. They aren't rejected, because they may apply to other
 * nodes, or after a restart (docs/design/cluster.md#settings).
 */
import { describeByteSize } from '../../foundation/base/units/index.js';
import type { MemberContext, NodeService } from '../../cluster/membership/index.js';
import type { MetaState } from '../../cluster/meta/index.js';
import { memoryLimits } from '../../cluster/replicas/index.js';
import {
  changingCommandOf,
  clusterSettingsOf,
  declaredSettings,
  declaredValueIn,
  declaringWordsOf,
  isOverrideName,
  type ClusterSettingName,
  type NodeSettings,
} from '../../foundation/settings/index.js';

/** The values that ask for nothing. */
const NEUTRAL = ['off', 'node', '0'];

/** Returns why the setting's stored value has no effect on a node that was started with `own`, or null. */
export function whyIneffective(name: string, state: MetaState, own: NodeSettings): string | null {
  const value = state.settings.find((setting) => setting.name === name)?.value;
  if (value === undefined || NEUTRAL.includes(value)) return null;
  if (own.auth.recovery && (isOverrideName(name) || name.startsWith('allow.')))
    return 'the node runs with --auth-recovery';
  const cluster = clusterSettingsOf(state);
  const { bytesMax, itemsMax } = memoryLimits(own);
  const lower = (limit: string, flag: string): string =>
    `the node's own limit of ${limit} is lower; to raise it, restart the node with ${flag}`;
  const withoutDisk = own.storage === 'memory' && 'the node runs with --storage memory';
  const withoutSamples = !cluster.samplesKeys && 'keys.sampling is off';
  const withoutSplits = !cluster.splitsAutomatically && 'shards.autoSplit is off';
  const reasons: Partial<Record<ClusterSettingName, string | false>> = {
    'memory.max':
      bytesMax > 0 && cluster.memoryBytesMax > bytesMax && lower(describeByteSize(bytesMax), '--memory-max'),
    'memory.maxItems':
      itemsMax > 0 && cluster.memoryItemsMax > itemsMax && lower(String(itemsMax), '--memory-max-items'),
    'disk.reserveBytes': withoutDisk,
    'disk.reserveRatio': withoutDisk,
    'tracing.sampleRatio': own.tracing.endpoint === '' && 'the node has no tracing.endpoint',
    'metrics.prefixes': withoutSamples,
    'balance.load': withoutSamples,
    'shards.splitLoad': withoutSamples || withoutSplits,
  };
  return reasons[name as ClusterSettingName] || null;
}

/** Logs each such setting once. A change may have come through another node, or from CONFIG SET, which can't warn. */
export class IneffectiveSettingsLog implements NodeService {
  private logged: readonly string[] = [];
  /** The cluster's last values of the settings that this node declares. */
  private readonly values = new Map<string, string>();

  constructor(private readonly deps: Pick<MemberContext, 'view' | 'logger' | 'ownSettings'>) {
    this.onMap(deps.view.state);
  }

  onMap(state: MetaState): void {
    const { logger, ownSettings } = this.deps;
    for (const declared of declaredSettings(ownSettings)) {
      const { name } = declared;
      const value = declaredValueIn(state, name);
      if (value !== declared.value && value !== this.values.get(name))
        logger.warn("a flag applies only to a new cluster, and differs from this cluster's setting", {
          flag: declaringWordsOf(declared).join(' '),
          value,
          next: `change the flag, or run \`${changingCommandOf(declared)}\``,
        });
      this.values.set(name, value);
    }
    this.logged = state.settings.flatMap(({ name, value }) => {
      const why = whyIneffective(name, state, ownSettings);
      if (why === null) return [];
      if (!this.logged.includes(`${name}=${value}`))
        logger.warn('a cluster setting has no effect on this node', { setting: name, value, why });
      return `${name}=${value}`;
    });
  }
}

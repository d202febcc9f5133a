/**
 * Brings the cluster setting `readOnly` into the logs of the shards that this node leads, and shows it in the metrics
 * (docs/decisions/0057-read-only-cluster.md).
 */
import { ByteWriter, type MetricsRegistry, type MonoMs } from '../../base/index.js';
import { CommandFlag, type CommandSink, type Replica } from '../../group/index.js';
import type { Host } from '../../host/index.js';
import { encodeSetReadOnly } from '../../kv/index.js';
import type { Clock } from '../../ports/index.js';
import { clusterSettingsOf, type ClusterSettings } from '../../settings/index.js';
import type { ClusterView } from '../cluster/cluster-view.js';

/** Time until the command is proposed again. */
const RETRY_MS = 1000;

export interface ReadOnlySwitchDeps {
  readonly host: Pick<Host, 'all'>;
  readonly view: ClusterView;
  readonly clock: Clock;
  readonly metrics: MetricsRegistry;
}

export class ReadOnlySwitch {
  private retryAtMs = new WeakMap<Replica, MonoMs>();

  constructor(private readonly deps: ReadOnlySwitchDeps) {
    const { metrics, clock } = deps;
    metrics.gauge('read_only', '1 while the cluster refuses the writes of clients', () => [
      { labels: {}, value: this.settings.readOnly === null ? 0 : 1 },
    ]);
    metrics.gauge(
      'follow_lag_seconds',
      'Age of the newest moment up to which this cluster has all writes of the source that it follows; 0 without a complete copy',
      () => {
        const { copiedUpToMs } = this.settings;
        return [
          { labels: {}, value: copiedUpToMs === 0 ? 0 : Math.max(0, clock.wallMs() - copiedUpToMs) / 1000 },
        ];
      },
    );
  }

  onMap(): void {
    this.retryAtMs = new WeakMap();
  }

  poll(nowMs: MonoMs): void {
    const { readOnly } = this.settings;
    const { mapVersion: version } = this.deps.view.state;
    const isOn = readOnly !== null;
    const writer = readOnly?.writer ?? 0;
    for (const replica of this.deps.host.all()) {
      const { memory } = replica.machine;
      const applied = memory?.readOnly;
      if (applied === undefined || (applied.isOn === isOn && applied.writer === writer)) continue;
      if (!replica.serves || applied.version >= version) continue;
      if (nowMs < (this.retryAtMs.get(replica) ?? -Infinity)) continue;
      this.retryAtMs.set(replica, nowMs + RETRY_MS);
      const w = new ByteWriter(32);
      encodeSetReadOnly(w, { version, isOn, writer });
      replica.submitWrite(w.buffer, 0, w.length, NO_ANSWER, 0, CommandFlag.alone);
    }
  }

  private get settings(): ClusterSettings {
    return clusterSettingsOf(this.deps.view.state);
  }
}

const NO_ANSWER: CommandSink = { onResult: () => undefined, onRefused: () => undefined };

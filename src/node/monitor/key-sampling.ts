/** Gives the node's sampler of keys to its replicas while the setting `keys.sampling` is on, and tells it the time. */
import type { Host } from '../../host/index.js';
import { KeySampler } from '../../kv/index.js';
import type { MetaState } from '../../meta/index.js';
import type { Clock } from '../../ports/index.js';
import { clusterSettingsOf } from '../../settings/index.js';
import type { ClusterView } from '../cluster/cluster-view.js';

/** The settings that decide which keys stay, and for how long. */
const RETENTION_SETTING = /^(memory\.|eviction\.|rule:)/;

export interface KeySamplingDeps {
  readonly host: Pick<Host, 'all'>;
  readonly view: Pick<ClusterView, 'state'>;
  readonly clock: Clock;
}

export class KeySampling {
  readonly sampler = new KeySampler();
  private retention: string;

  constructor(private readonly deps: KeySamplingDeps) {
    this.retention = retentionOf(deps.view.state);
  }

  get isOn(): boolean {
    return clusterSettingsOf(this.deps.view.state).samplesKeys;
  }

  onMap(state: MetaState): void {
    const retention = retentionOf(state);
    if (retention !== this.retention) this.sampler.restartPrefixes();
    this.retention = retention;
  }

  poll(): void {
    const { sampler, isOn } = this;
    let [items, charge] = [0, 0];
    for (const { machine } of this.deps.host.all()) {
      machine.setSampler?.(isOn ? sampler : null);
      items += machine.memory?.itemCount ?? 0;
      charge += machine.memory?.charge ?? 0;
    }
    if (!isOn) sampler.clear();
    sampler.advance(Math.floor(this.deps.clock.wallMs()), items, charge);
  }
}

function retentionOf({ settings }: MetaState): string {
  return JSON.stringify(settings.filter(({ name }) => RETENTION_SETTING.test(name)));
}

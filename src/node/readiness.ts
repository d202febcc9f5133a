/**
 * Decides whether clients should be sent to this node, and names what is missing if not
 * (docs/decisions/0031-ready-to-serve.md). Health checks ask several times a second.
 *
 * A node that starts becomes ready once every shard has a leader, except shards that have lost their majority. After that it
 * stays ready while most shards have a leader.
 *
 * It also decides whether the node is alive. Only what a restart may mend counts against that, so no loss of other nodes does.
 */
import { META_GROUP, type GroupId, type MetricsRegistry, type MonoMs } from '../base/index.js';
import type { MetaState } from '../meta/index.js';
import type { Clock } from '../ports/index.js';
import type { ServedGroups } from './cluster/served-groups.js';

/**
 * After a start, links to other nodes come up one after the other. Until then no shard counts as one that has lost its
 * majority.
 */
const FIRST_LOOK_MS = 10_000;
const NAMES_MAX = 16;
/** Far longer than any disk that works takes for a write. */
const LOG_WRITE_MS_MAX = 120_000;

export interface ReadinessDeps {
  /** Replicas are being loaded from disk. */
  readonly isLoading: boolean;
  readonly shutdown: { readonly isUnderWay: boolean };
  readonly host: { readonly logWriteMs: number };
  readonly view: { readonly state: MetaState };
  readonly served: Pick<ServedGroups, 'leaderless' | 'unserved' | 'hasMajority'>;
}

export class Readiness {
  private isStarting = true;
  private readonly startedAtMs: MonoMs;

  constructor(
    private readonly deps: ReadinessDeps,
    private readonly clock: Pick<Clock, 'monoMs'>,
    metrics: MetricsRegistry,
  ) {
    this.startedAtMs = clock.monoMs();
    metrics.gauge(
      'shard_unserved',
      '1 for each shard of which this node has reached no leader with a majority for some seconds; 0 is the meta group',
      () => this.unserved().map((group) => ({ labels: { shard: String(group) }, value: 1 })),
    );
  }

  /** Groups that this node can't serve. It may be ready all the same. */
  unserved(): readonly GroupId[] {
    return this.deps.isLoading ? [] : this.deps.served.unserved();
  }

  /** Why the node should be restarted; empty while it is alive. */
  whyDead(): string {
    const { logWriteMs } = this.deps.host;
    return logWriteMs < LOG_WRITE_MS_MAX
      ? ''
      : `a write to the log has not ended for ${Math.floor(logWriteMs / 1000)} s`;
  }

  /** One sentence for each reason; empty when the node is ready. */
  missing(): readonly string[] {
    const { shutdown, isLoading, view, served } = this.deps;
    if (shutdown.isUnderWay) return ['the node is stopping'];
    if (this.whyDead() !== '') return [this.whyDead()];
    if (isLoading) return ['replicas are being loaded from disk'];
    if (this.isStarting) {
      const isSure = this.clock.monoMs() - this.startedAtMs >= FIRST_LOOK_MS;
      const leaderless = served.leaderless().filter((group) => !isSure || served.hasMajority(group));
      if (leaderless.length > 0) return [describeMissing(leaderless)];
      this.isStarting = false;
    }
    const unserved = served.unserved();
    const shards = unserved.filter((group) => group !== META_GROUP).length;
    return shards > 0 && 2 * shards >= view.state.shards.length ? [describeMissing(unserved)] : [];
  }
}

function describeMissing(groups: readonly GroupId[]): string {
  return `no leader for ${nameGroups(groups).join(', ')}`;
}

/** Names a limited number of groups, since health checks ask often. */
export function nameGroups(groups: readonly GroupId[]): string[] {
  const names = groups
    .slice(0, NAMES_MAX)
    .map((group) => (group === META_GROUP ? 'the meta group' : `shard ${group}`));
  return groups.length > NAMES_MAX ? [...names, `${groups.length - NAMES_MAX} more`] : names;
}

/** The headline that `quorate status`, `quorate doctor` and the console lead with while clients are not served. Pure. */
import { count, rangesText } from './text.js';

/** What one node knows of the cluster. Its status has these fields, also while there is no coordinator. */
export interface KnownCluster {
  readonly nodes?: readonly { readonly id: number; readonly state: string }[];
  /** The meta group is ignored, since clients don't need it. */
  readonly shards?: readonly {
    readonly id: number;
    readonly replicas: readonly { readonly node: number; readonly isLearner: boolean }[];
  }[];
  /** Shards that have had no working leader for some seconds. */
  readonly unserved?: readonly number[];
}

export interface Outage {
  readonly headline: string;
  /** Which keys are affected. */
  readonly effect: string;
  readonly next: string;
}

/** Null while every shard serves. `down`: the nodes that don't answer. */
export function outageOf(known: KnownCluster, down: readonly number[]): Outage | null {
  const { nodes = [], unserved = [] } = known;
  const shards = (known.shards ?? []).filter(({ id }) => id !== 0);
  const lost = shards.filter(({ replicas }) => {
    const voters = replicas.filter(({ isLearner }) => !isLearner);
    return 2 * voters.filter(({ node }) => down.includes(node)).length >= voters.length;
  });
  const affected = shards.filter((shard) => lost.includes(shard) || unserved.includes(shard.id));
  if (affected.length === 0) return null;
  const isTotal = affected.length === shards.length;
  const state = isTotal ? 'Unavailable' : 'Partly unavailable';
  const named = `shard${affected.length === 1 ? '' : 's'} ${rangesText(affected.map(({ id }) => id))}`;
  const effect = `clients can't read or write ${isTotal ? 'any keys' : `the keys of ${named}`}`;
  if (lost.length === 0) {
    const headline = `${state}: no working leader for ${affected.length} of ${count(shards.length, 'shard')}`;
    return { headline, effect, next: 'an election takes a few seconds; if this lasts, run `quorate doctor`' };
  }
  const members = nodes.filter((node) => node.state !== 'removed').length;
  return {
    headline: `${state}: ${down.length} of ${count(members, 'node')} ${down.length === 1 ? 'is' : 'are'} down`,
    effect,
    next: `start node ${down.join(', ')} again, or restore the network to them. If they are gone for good, \`quorate doctor\` shows how to recover`,
  };
}

export function describeOutage({ headline, effect, next }: Outage): string[] {
  return [headline, `  ${effect}`, `  next: ${next}`];
}

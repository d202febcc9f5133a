/** Removes clients' keys from the responses that go into a support bundle, whose reader isn't the user who makes it. */
import { EMPTY_BYTES, encodeUtf8, HIDDEN_PREFIX, UNPLACE_NOTE } from '../foundation/base/index.js';
import type { ControlMethods } from '../foundation/ports/index.js';
import type { Facts } from './findings/facts.js';

type Cluster = ControlMethods['cluster']['response'];

export function clusterWithoutKeys(cluster: Cluster): Cluster {
  const plans = cluster.plans.map((plan) => ({
    ...plan,
    note: plan.note.replace(UNPLACE_NOTE, `$1${HIDDEN_PREFIX}`),
  }));
  return { ...cluster, plans };
}

/** Other advice names only the first segment of keys, which a bundle includes. */
export function factsWithoutKeys(facts: Facts): Facts {
  return {
    ...facts,
    cluster: facts.cluster && clusterWithoutKeys(facts.cluster),
    advice: facts.advice.map((advice) =>
      advice.kind === 'slot_filling' && advice.prefix.length > 0
        ? { ...advice, prefix: EMPTY_BYTES, subject: `the placement of ${HIDDEN_PREFIX}` }
        : advice,
    ),
    stuck: facts.stuck.map((part) => ({ ...part, keys: part.keys.map(() => encodeUtf8(HIDDEN_PREFIX)) })),
  };
}

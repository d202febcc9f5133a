/**
 * Checks that each slot has one owner in each version of the shard map. For a given version, the meta group and all
 * nodes must have the same map, including across restarts.
 *
 * Whole maps are compared as text whenever a node adopts one. The newest `VERSIONS` versions are kept.
 */
import { SLOT_COUNT, type MapVersion } from '../../../src/foundation/base/index.js';
import type { RoutingMap } from '../../../src/foundation/ports/index.js';

const VERSIONS = 2_000;

export class MapAgreement {
  private readonly known = new Map<MapVersion, { readonly text: string; readonly who: string }>();

  /** Describes the violation, or returns null if there is none. */
  take(who: string, map: RoutingMap): string | null {
    const wrong = whatIsUnowned(map);
    if (wrong !== null) return `map ${map.version} of ${who}: ${wrong}`;
    const text = describeShards(map);
    const first = this.known.get(map.version);
    if (first !== undefined) {
      if (first.text === text) return null;
      return `map ${map.version} of ${first.who} is ${first.text}, and of ${who} ${text}`;
    }
    this.known.set(map.version, { text, who });
    // Maps keep insertion order, so the first version is the oldest.
    for (const version of this.known.keys()) {
      if (this.known.size <= VERSIONS) break;
      this.known.delete(version);
    }
    return null;
  }
}

function whatIsUnowned({ shards }: RoutingMap): string | null {
  let next = 0;
  for (const { id, firstSlot, lastSlot } of [...shards].sort((a, b) => a.firstSlot - b.firstSlot)) {
    if (firstSlot < next) return `slot ${firstSlot} belongs to shard ${id} and to another one`;
    if (firstSlot > next) return `slot ${next} belongs to nobody`;
    next = lastSlot + 1;
  }
  return next === SLOT_COUNT ? null : `slot ${next} belongs to nobody`;
}

/** Replica order matters, because the first replica is the preferred leader. */
function describeShards({ shards }: RoutingMap): string {
  return shards
    .map(({ id, firstSlot, lastSlot, replicas }) => {
      const homes = replicas.map((replica) => `${replica.id} on ${replica.node}`).join(', ');
      return `shard ${id} (${firstSlot} to ${lastSlot}): ${homes}`;
    })
    .join('; ');
}

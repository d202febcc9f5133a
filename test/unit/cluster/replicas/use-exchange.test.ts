import { expect, test } from 'vitest';
import { UseExchange, type UseExchangeDeps } from '../../../../src/cluster/replicas/use-exchange.js';

const SELF = 2;

/** Returns the nodes to which a node without a loaded replica sends a near cache's hit. */
function recipientsOfHit(leader: number): number[] {
  const recipients: number[] = [];
  const map = { shardIdOfSlot: () => 1, placements: { slotOf: () => 0 } };
  const exchange = new UseExchange({
    nodeId: SELF,
    host: { shard: () => null },
    view: { map, state: { settings: [{ name: 'eviction.policy', value: 'lru' }] } },
    peers: { send: (node: number) => recipients.push(node) },
    leaderOf: () => leader,
  } as unknown as UseExchangeDeps);
  exchange.onNearHits(new Uint8Array(0), [Uint8Array.of(1)]);
  return recipients;
}

test("a near cache's hit goes to the leader, unless that is this node and its replica isn't loaded yet", () => {
  expect([recipientsOfHit(3), recipientsOfHit(SELF)]).toEqual([[3], []]);
});

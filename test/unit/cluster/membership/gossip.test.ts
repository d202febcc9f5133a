/** Gossip's requests for a newer map (docs/design/requests.md#fan-out). */
import { expect, test } from 'vitest';
import { Gossip, type GossipDeps } from '../../../../src/cluster/membership/gossip.js';

test('FO2 a node asks for a new map once in a period, however many frames name it', () => {
  const UNLINKED = 9;
  const asked: number[] = [];
  let endPeriod = (): void => undefined;
  const gossip = new Gossip({
    view: { state: { shards: [] }, version: 1, isNewer: (version: number) => version > 1 },
    peers: { send: (to: number) => to !== UNLINKED && asked.push(to) > 0 },
    book: { nodes: () => [] },
    timers: { after: (_ms: number, run: () => void) => void (endPeriod = run) },
  } as unknown as GossipDeps);
  gossip.start();
  for (const from of [UNLINKED, 2, 2, 3]) gossip.onMapVersion(from, 5);
  expect(asked).toEqual([2]);
  for (const from of [4, 5]) gossip.onMapVersion(from, 6);
  expect(asked).toEqual([2, 4]);
  endPeriod();
  gossip.onMapVersion(5, 6);
  expect(asked).toEqual([2, 4, 5]);
});

/** Leaders fail while clients send transactions. Each transaction is applied atomically and at most once. */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/base/index.js';
import { History } from '../../../chaos/history/history-record.js';
import { SimTransactionClient, TransactionCounts } from '../clients/transaction-client.js';
import { PlainWorld } from '../worlds/plain-world.js';

const CLIENTS = 4;
const KILLS = 8;

test('E180 after a leader failure, clients see no partial, lost or repeated EXEC', () => {
  const world = new PlainWorld(1, 17);
  const { loop, checkers, cluster, network } = world;
  const clientWorld = {
    loop,
    checkers,
    history: new History(),
    addresses: cluster.addresses,
    connect: network.connectStream.bind(network),
    wallMs: () => cluster.usualWallMs(),
    thinkMsMax: 5,
  };
  const counts = new TransactionCounts();
  const clients = Array.from(
    { length: CLIENTS },
    (_, i) => new SimTransactionClient(clientWorld, new Prng(i + 1), counts),
  );
  for (const client of clients) client.start();
  for (let kill = 0; kill < KILLS; kill++) {
    world.run(1_500);
    const [leader] = cluster.leaders(1);
    if (leader === undefined) throw new Error('nobody leads');
    cluster.crash(leader, kill % 2 === 0 ? 'kill' : 'power');
    world.run(1_500);
    cluster.start(leader);
    world.until('back', 20_000, () => (cluster.ready ? null : 'not ready'));
  }
  for (const client of clients) client.stop();
  world.until('last reads', 20_000, () =>
    clients.every((client) => client.idle) ? null : 'some are not answered',
  );
  const { pair, watched, aborted } = counts;
  expect(Math.min(pair.acknowledged, watched.acknowledged, aborted)).toBeGreaterThan(100);
  expect(cluster.failure).toBeNull();
});

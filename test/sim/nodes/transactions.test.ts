/** Leaders fail while clients send transactions. Each transaction is applied atomically and at most once. */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import { History } from '../../../chaos/history/history-record.js';
import { SimTransactionClient, TransactionCounts } from '../clients/transaction-client.js';
import { PlainWorld } from '../worlds/plain-world.js';

const CLIENTS = 4;
const KILLS = 8;
/** Clients are busy from shortly before a leader fails until shortly after the election. */
const THINK_MS_MAX = { busy: 5, calm: 100 };

test('after a leader failure, clients see no partial, lost or repeated EXEC', () => {
  const world = new PlainWorld(1, 17);
  const { loop, checkers, cluster, network } = world;
  const clientWorld = {
    loop,
    checkers,
    history: new History(),
    addresses: cluster.addresses,
    connect: network.connectStream.bind(network),
    wallMs: () => cluster.usualWallMs(),
    thinkMsMax: THINK_MS_MAX.calm,
  };
  const counts = new TransactionCounts();
  const clients = Array.from(
    { length: CLIENTS },
    (_, i) => new SimTransactionClient(clientWorld, new Prng(i + 1), counts),
  );
  for (const client of clients) client.start();
  for (let kill = 0; kill < KILLS; kill++) {
    world.run(1_250);
    clientWorld.thinkMsMax = THINK_MS_MAX.busy;
    world.run(250);
    const [leader] = cluster.leaders(1);
    if (leader === undefined) throw new Error('nobody leads');
    cluster.crash(leader, kill % 2 === 0 ? 'kill' : 'power');
    const restartAtMs = loop.now() + 1_500;
    world.until('elected', 20_000, () => (cluster.leaders(1).length > 0 ? null : 'nobody leads'));
    world.run(150);
    clientWorld.thinkMsMax = THINK_MS_MAX.calm;
    loop.runUntil(restartAtMs);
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

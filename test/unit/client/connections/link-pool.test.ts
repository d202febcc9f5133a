/** The choice of a stream for a call that has to avoid some nodes. */
import { expect, it } from 'vitest';
import { AddressBook, KnownAddress } from '../../../../src/foundation/base/index.js';
import { LinkPool } from '../../../../src/client/connections/link-pool.js';
import { RouteTable } from '../../../../src/client/connections/routing.js';
import { ClientWorld } from '../client-world.js';

it('waits for a node that failed long ago, instead of returning to an avoided one', () => {
  const { world, cluster } = new ClientWorld(1, 2);
  const { clock, entropy } = world;
  const book = new AddressBook([], (address) => new KnownAddress(address));
  const routes = new RouteTable(book);
  routes.apply(cluster.mapOf(1, 1, [1, 2]));
  const ignore = (): void => undefined;
  const owner = { clusterId: () => routes.clusterId, onRoom: ignore, onMessage: ignore, onLost: ignore };
  const pool = new LinkPool({ clock, entropy, transport: cluster.transport }, routes, book, owner);
  for (const { id } of routes.shards) pool.choose(id, null, clock.monoMs());
  world.run(20);
  cluster.node(2).breakStreams();
  world.run(60_000);

  const avoided = new Set([cluster.node(1).address]);
  const chosen = (): string | undefined => pool.chooseExcept(1, avoided, clock.monoMs())?.address;
  expect(chosen()).toBeUndefined();
  world.run(20);
  expect(chosen()).toBe(cluster.node(2).address);
});

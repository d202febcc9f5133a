/**
 * Scripts run `quorate init` right after starting the servers. The cluster must be created as soon as a server listens.
 */
import { expect, it } from 'vitest';

import { PlainWorld } from '../../../sim/worlds/plain-world.js';
import { WORLD } from '../../../sim/world/loop.js';

it('creates the cluster with the first call that reaches the server', () => {
  const world = new PlainWorld(2, 7, { skipsBootstrap: true });
  const { cluster, loop } = world;
  const [machine] = cluster.machines;
  if (machine === undefined) throw new Error('no machine');
  machine.disk.slowSyncFactor = 100;
  const request = { shards: 2, replicas: 3, waitMs: 5_000, allowFewer: false };
  const rejections: string[] = [];
  const init = (): void =>
    cluster.call(machine, 'init', request, (failure) => {
      if (failure === null) return;
      rejections.push(failure.message);
      loop.schedule(WORLD, 1, init);
    });
  init();
  world.until('founded', 60_000, () => (cluster.ready ? null : 'not ready'));
  expect(rejections.filter((rejection) => !rejection.endsWith(': refused'))).toEqual([]);
});

/** The `quorate doctor` finding for a node without the cluster secret, and whether the advice fixes it. */
import { expect, test } from 'vitest';
import { parseJoinToken } from '../../../src/replication/codec/index.js';
import { foundingToken } from '../../support/handshakes.js';
import { DoctorWorld } from '../worlds/doctor-world.js';
import { GuardedNetwork } from '../worlds/guarded-network.js';

test('finding secret_missing: a node whose secret file is corrupt cannot rejoin until it has a token', async () => {
  const network = new GuardedNetwork(foundingToken('a', 2 ** 50));
  const world = await DoctorWorld.settled(2, 1, { createNode: network.createNode });
  const [, , third] = world.three;
  world.cluster.crash(third, 'kill');
  third.disk.corruptFile('/data/cluster-secret');
  network.tokens.set(third.settings.peer, null);
  world.cluster.start(third);
  world.run(5_000);
  const { what } = await world.find('secret_missing');
  expect(what).toMatch(/n3:7650: .* neither the cluster secret nor a join token; .*`quorate join-token`/);

  const { out } = await world.type('quorate join-token --endpoint n1:7600');
  network.tokens.set(third.settings.peer, parseJoinToken(out));
  world.restart(third);
  await world.untilGone('secret_missing', 'node_down');
  expect(network.disagreement()).toBeNull();
});
